"""ctl in a container: a user ID without a name, and no home directory that it can write to."""

import os
import pwd
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

NO_HOME = dict.fromkeys(("HOME", "XDG_STATE_HOME", "USER", "LOGNAME", "LNAME", "USERNAME"))


@pytest.fixture(scope="module")
def addr(shared_ctl: Any, free_port: Callable[[], int]) -> tuple[str, str]:
    port = str(free_port())
    shared_ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", port)
    return "--addr", port


@pytest.fixture(autouse=True)
def _nameless(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(uid: int) -> None:
        raise KeyError(uid)

    monkeypatch.setattr(pwd, "getpwuid", unknown)


@pytest.mark.parametrize("home", [None, "/dev/null"])
def test_verbs_work_and_journals_go_to_a_private_temporary_directory(
    ctl: Any, addr: tuple[str, str], tmp_path: Path, home: str | None
) -> None:
    environment = {**NO_HOME, "HOME": home, "TMPDIR": str(tmp_path)}
    assert "has no live replica" in ctl("check", *addr, status=1, **environment)
    assert "1 primary" in ctl("status", *addr, **environment)
    assert "nothing is unfinished" in ctl("resume", *addr, **environment)
    assert "set maxmemory 1gb" in ctl("set-config", "maxmemory", "1gb", "--yes", *addr, **environment)
    assert (tmp_path / f"shoal-{os.getuid()}").stat().st_mode & 0o777 == 0o700


def test_a_temporary_directory_that_others_can_write_to_is_not_used(
    ctl: Any, addr: tuple[str, str], tmp_path: Path
) -> None:
    """A journal may hold a password, and commands that `resume` runs."""
    shared = tmp_path / f"shoal-{os.getuid()}"
    shared.mkdir()
    shared.chmod(0o777)
    (shared / "planted.journal").write_text("damaged\n")
    environment = {**NO_HOME, "HOME": "/dev/null", "TMPDIR": str(tmp_path)}
    assert "nothing is unfinished" in ctl("resume", *addr, **environment)
    assert "XDG_STATE_HOME" in ctl("set-config", "maxmemory", "2gb", "--yes", *addr, status=1, **environment)
