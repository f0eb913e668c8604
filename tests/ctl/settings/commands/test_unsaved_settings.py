"""set-config, resume and rollback when a node cannot save its configuration."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


@contextmanager
def unwritable(conf: Path) -> Iterator[None]:
    """Neither node.conf nor the cluster's settings can be saved, even by root."""
    files = [conf, conf.with_name("nodes.conf.settings")]
    kept = {file.rename(file.with_suffix(".kept")): file for file in files if file.exists()}
    for file in files:
        file.mkdir()
    yield
    for file in files:
        file.rmdir()
    for aside, file in kept.items():
        aside.rename(file)


@pytest.mark.slow
@pytest.mark.parametrize("more", [pytest.param((), marks=pytest.mark.slow), ("requirepass", "secret")])
def test_a_node_that_cannot_save_a_setting_stops_no_rollback(
    ctl: Any, create: Create, more: tuple[str, ...]
) -> None:
    port = create(2, 0)
    files = [ctl.directory / str(each) / "node.conf" for each in (port, port + 1)]
    where = (f"--addr=127.0.0.1:{port}", "--yes")
    for file in files:
        with unwritable(file):
            assert "--no-rewrite" in ctl("set-config", "timeout", "5000", *more, *where, status=1)
            login = [f"--password={each}" for each in more[1:]]
            assert "Check that its file" in " ".join(ctl("rollback", *where, *login).split())
        assert [send(each, "CONFIG GET timeout") for each in (port, port + 1)] == [["timeout", "0"]] * 2
        assert not [each for each in files if "timeout 5000" in each.read_text()]
    ctl("stop")
    ctl("start")
    assert send(port + 1, "GET a") == "kept"


@pytest.mark.slow
def test_a_setting_that_one_node_cannot_save_stays_in_effect_until_resume(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    files = [ctl.directory / str(each) / "node.conf" for each in (port, port + 1)]
    where = (f"--addr=127.0.0.1:{port}", "--yes")
    for value, (broken, other) in enumerate((files, files[::-1]), 5000):
        with unwritable(broken):
            ctl("set-config", "timeout", str(value), *where, status=1)
        assert {send(each, "CONFIG GET timeout")[1] for each in (port, port + 1)} == {str(value)}
        assert f"timeout {value}" in other.read_text()
        ctl("resume", *where)
        assert f'"{value}"' in broken.with_name("nodes.conf.settings").read_text()


def test_more_memory_that_cannot_be_saved_is_kept_without_a_rewrite(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=maxmemory=10mb", "--node-option=maxmemory-policy=allkeys-lru")
    where, file = f"--addr=127.0.0.1:{port}", ctl.directory / str(port) / "node.conf"
    with unwritable(file):
        ctl("set-config", "maxmemory", "100mb", where, "--yes", status=1)
        send(port, "SETRANGE big 20000000 x")
        assert "evict keys at once" in " ".join(ctl("rollback", where, status=2).split())
        ctl("resume", "--no-rewrite", where)
    assert send(port, "DBSIZE") == 2
    assert "100mb" not in file.read_text()
    ctl("set-config", "hz", "20", where, "--yes")


@pytest.mark.slow
def test_a_rollback_reports_evictions_at_a_node_that_has_joined_since(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=maxmemory=10mb", "--node-option=maxmemory-policy=allkeys-lru")
    with unwritable(ctl.directory / str(port) / "node.conf"):
        ctl("set-config", "maxmemory", "100mb", f"--addr=127.0.0.1:{port}", "--yes", status=1)
    ctl("add-node", "--replica", "--yes")
    send(port + 1, "CONFIG SET maxmemory 100mb")
    send(port, "SETRANGE big 20000000 x")
    wait_until(lambda: send(port + 1, "DBSIZE") == 2)
    assert "evict" in ctl("rollback", "--json", status=2)
    assert "evict" in ctl.json("rollback", "--dry-run")["risks"][0]
    risks = ctl.json("rollback", "--yes")["risks"]
    assert {risk.split()[3] for risk in risks} == {f"127.0.0.1:{each}" for each in (port, port + 1)}


def test_resume_asks_before_it_evicts(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=maxmemory-policy=allkeys-lru")
    with unwritable(ctl.directory / str(port) / "node.conf"):
        ctl("set-config", "maxmemory", "10mb", f"--addr=127.0.0.1:{port}", "--yes", status=1)
    send(port, "CONFIG SET maxmemory 0", "SETRANGE big 20000000 x")  # as after a restart
    assert "evict keys at once" in " ".join(ctl("resume", status=2).split())
    assert send(port, "DBSIZE") == 2


@pytest.mark.slow
def test_a_refusal_in_a_resumed_change_sets_no_value_back(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    where = (f"--addr=127.0.0.1:{port}", "--yes")
    with unwritable(ctl.directory / str(port) / "node.conf"):
        ctl("set-config", "maxmemory", "100mb", *where, status=1)
    for refusing in (port, port + 1):
        send(refusing, "ACL SETUSER default -config|set")
        assert "Nothing was changed" not in ctl("resume", *where, status=1)
        assert {send(each, "CONFIG GET maxmemory")[1] for each in (port, port + 1)} == {str(100 << 20)}
        send(refusing, "ACL SETUSER default +@all")
    ctl("resume", *where)


def test_a_replica_is_added_while_a_setting_is_not_saved(ctl: Any, create: Create) -> None:
    """It may replace the node whose disk has failed."""
    port = create(1, 0)
    with unwritable(ctl.directory / str(port) / "node.conf"):
        ctl("set-config", "timeout", "5000", f"--addr=127.0.0.1:{port}", "--yes", status=1)
    ctl("add-node", "--replica", "--yes")
    ctl("resume")
    assert [send(each, "CONFIG GET timeout")[1] for each in (port, port + 1)] == ["5000"] * 2
