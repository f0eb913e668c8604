"""What an operator gets wrong with `import` and `restore`: each is named, with what to type instead."""

import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.commands import check
from ctl.sources.execute import files


@pytest.fixture
def saved(start: Callable[..., Any]) -> Path:
    """An RDB file, in a folder without an AOF."""
    source = start("shoal", "--cache", "yes")
    source.mset({f"key:{number}": number for number in range(100)})
    source.save()
    return Path(source.directory / "dump.rdb")


def keys_in(target: Any) -> int:
    return sum(node["keys"] for node in target.json("status")["nodes"])


def test_an_invalid_source_address_is_rejected(target: Any) -> None:
    said = target("import", "redis://:secret@127.0.0.1:x/0", status=2)
    assert "a URL needs" in said
    assert "secret" not in said
    assert "needs its port: localhost:6379" in target("import", "localhost", status=2)
    assert "from 1 to 65535" in target("import", "127.0.0.1:99999", status=2)
    assert "6379." not in target("import", "gone.rdb", status=2)


def test_hints_about_the_source_name_its_options(
    target: Any, start: Callable[..., Any], free_port: Callable[[], int]
) -> None:
    source = start("shoal")
    needless = target("import", source.address, "--source-password", "x", status=1)
    assert "leave --source-password out" in needless
    assert "leave --password out" in target("import", source.address, "--password", "x", status=3)
    source.config_set("requirepass", "secret")
    for more in ((), ("--reopen", "--yes")):
        assert "Give --source-password" in target("import", source.address, *more, status=1)
        wrong = target("import", source.address, "--source-password", "x", *more, status=1)
        assert "Check --source-user and --source-password" in wrong
        assert "Check the source's address" in target("import", str(free_port()), *more, status=3)


def test_truncated_too_new_or_empty_files_are_rejected(target: Any, saved: Path, tmp_path: Path) -> None:
    def said_of(data: bytes, status: int) -> str:
        (tmp_path / "copy.rdb").write_bytes(data)
        return str(target("import", str(tmp_path / "copy.rdb"), "--yes", status=status))

    intact = saved.read_bytes()
    assert "is truncated: it ends early, after 500 bytes" in said_of(intact[:500], 1)
    newer = said_of(b"REDIS0099" + intact[9:], 1)
    assert "A newer server" in newer
    assert "rdb-version-check" not in newer, "that is for nodes, not for ctl"
    assert "is truncated" in said_of(b"RED", 1)
    assert "cannot be read" in said_of(bytes(4096), 1)
    assert "has no commands" in said_of(b"\n", 1)
    assert "is empty" in said_of(b"", 1)
    assert "is empty" in target("verify", str(tmp_path / "copy.rdb"), status=1)
    assert keys_in(target) == 0
    (tmp_path / "appendonly.aof").touch()  # as Redis 6 leaves it before the first write
    target("verify", str(tmp_path / "appendonly.aof"))


def test_restore_rejects_an_incomplete_backup(target: Any, saved: Path, tmp_path: Path) -> None:
    good = tmp_path / "good"
    target("backup", str(good))
    assert f"`ctl cluster import {saved}`" in target("restore", str(saved), status=2)
    assert f"`ctl cluster import {saved}`" in target("restore", str(saved.parent), status=1)
    assert f"Give the whole backup: {good}" in target("restore", str(good / "shard-00.rdb"), status=2)
    (tmp_path / "good.tgz").touch()
    assert "Unpack it first" in target("restore", str(tmp_path / "good.tgz"), status=2)
    (tmp_path / ".killed.partial-0123abcd").mkdir()
    assert "is unfinished" in target("restore", str(tmp_path / "killed"), status=2)
    for name in ("manifest.json", "shard-01.rdb"):
        copy = shutil.copytree(good, tmp_path / f"cut-{name}")
        os.truncate(copy / name, 30)
        said = target("restore", str(copy), status=1)
        assert "truncated" in said
        assert "Copy the backup again" in said


def test_ctrl_c_while_files_are_checked_ends_it(
    target: Any, saved: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check runs in a thread, which reports its progress until it is stopped."""
    target("backup", str(tmp_path / "backup"))

    def endless(*arguments: Any) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        for _ in range(1_000_000):
            arguments[-1](1)
        pytest.fail("it was not stopped")

    monkeypatch.setattr(files, "read_files", endless)
    monkeypatch.setattr(check, "verify", endless)
    assert "interrupted" in target("import", str(saved), "--yes", status=130)
    assert "interrupted" in target("restore", str(tmp_path / "backup"), "--yes", status=130)
    assert keys_in(target) == 0


def test_a_pause_without_a_cutover_is_refused(target: Any, saved: Path) -> None:
    assert "--pause is for --cutover" in target("import", str(saved), "--yes", "--pause", "5", status=2)
