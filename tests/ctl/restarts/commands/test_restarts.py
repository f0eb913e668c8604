"""Every verb that starts a local node starts it from its own files, and overwrites no later data."""

import os
import shutil
import signal
import socket
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.restarts.execute import upgrade
from gossip.slots import key_slot
from programs import program
from small_clusters import Create, send
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.guarantee


def end(ctl: Any, index: int, number: int = signal.SIGKILL) -> None:
    os.kill(ctl.cluster.nodes[index].process.pid, number)
    wait_until(lambda: not ctl.cluster.nodes[index].running, "it has ended")


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def fail(*_: object) -> None:
    raise CtlError("interrupted")


def test_a_resumed_upgrade_keeps_what_a_crashed_primary_has_lost(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 1, "--server", program("redis-server"))
    with monkeypatch.context() as patch:
        patch.setattr("ctl.restarts.execute.rolling.promote", fail)
        ctl("upgrade", str(port), "--yes", status=1)
    send(port, "SET b unsaved", "WAIT 1 0")
    end(ctl, 0)
    assert "is kept as" in " ".join(ctl("rollback", "--yes", status=None).split())
    assert b"unsaved" in (ctl.directory / str(port + 1) / "kept-dump.rdb").read_bytes()


def test_an_upgrade_reverts_no_node_that_has_taken_over(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(2, 1, "--server", program("redis-server"), "--node-option=save=")
    wait = upgrade._NodeUpgrade._until_believed

    async def lose_primary(*arguments: Any) -> None:
        monkeypatch.setattr(upgrade._NodeUpgrade, "_until_believed", wait)
        await wait(*arguments)
        end(ctl, 0)
        send(port + 1, "CLUSTER FAILOVER TAKEOVER", "SET b later")
        fail()  # as when the wait for a hung primary times out

    monkeypatch.setattr(upgrade._NodeUpgrade, "_until_believed", lose_primary)
    said = ctl("upgrade", str(port + 1), "--server=shoal", "--yes", status=1)
    assert send(port + 1, "KEYS b") == ["b"]
    assert "may have the only copy" in said


def test_an_upgrade_brings_back_no_files_of_an_earlier_one(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, wait = create(1, 0, "--server", program("redis-server")), upgrade._NodeUpgrade._until_believed
    send(port, "SAVE", "SET b later")
    (aside := ctl.directory / str(port) / "set-aside").mkdir()  # left by a ctl that was killed
    shutil.copy(aside.with_name("dump.rdb"), aside)

    def fail_once(*_: object) -> None:
        monkeypatch.setattr(upgrade._NodeUpgrade, "_until_believed", wait)
        fail()

    monkeypatch.setattr(upgrade._NodeUpgrade, "_until_believed", fail_once)
    ctl("upgrade", "--server=shoal", "--allow-outage", "--yes", status=1)
    assert send(port, "KEYS b") == ["b"]


def test_a_primary_starts_after_a_signal_whose_handover_failed(ctl: Any, create: Create) -> None:
    port = create(2, 1, "--node-option=shutdown-on-sigterm=failover")
    send(port, "SET a kept", "WAIT 1 0")
    end(ctl, 0, signal.SIGTERM)
    ctl("stop")
    ctl("start")
    assert send(port, "KEYS a") == ["a"]


def test_a_copy_from_a_folder_with_an_accent_has_its_own_files(
    ctl: Any, free_run: Any, tmp_path: Path
) -> None:
    original, port = replace(ctl, directory=tmp_path / "données"), free_run(2)
    try:
        original("create", "--nodes=1", "--replicas=0", f"--base-port={port}")
        original("stop")  # the node rewrites its file, with escapes
        shutil.copytree(original.directory, ctl.directory)
        ctl("adopt-copy", f"--base-port={port + 1}", "--yes")
        ctl("start")
        with Redis(port=port + 1) as client:
            assert client.config_get("dir") == {"dir": str(ctl.directory / str(port + 1))}
    finally:
        original("destroy", "--yes")


def test_a_moved_cluster_does_not_start_from_its_successors_files(
    ctl: Any, create: Create, tmp_path: Path
) -> None:
    port = create(1, 0)
    moved = replace(ctl, directory=ctl.directory.rename(tmp_path / "old"))
    try:
        assert "1 node stopped" in moved("stop")
        assert b"kept" in (moved.directory / str(port) / "dump.rdb").read_bytes()
        ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}")
        ctl("stop")
        assert "adopt-copy" in moved("start", status=1)
    finally:
        moved("destroy", "--yes")


def test_sentinels_keep_a_crashed_replica_that_is_ahead(watched: Any, free_run: Any) -> None:
    port = free_run(3)
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000")
    send(port, "SET a kept", "WAIT 1 0")
    send(port + 1, "SAVE")
    end(watched, 1)
    end(watched, 0)
    (watched.directory / str(port) / "dump.rdb").unlink(missing_ok=True)
    local.launch(watched.cluster, watched.cluster.servers[:1])
    removal = ("remove", str(port + 1), "--yes")
    wait_until(lambda: "answer" not in watched(*removal, status=None), "the primary is back")
    assert any(b"kept" in file.read_bytes() for file in watched.directory.glob("kept-*/dump.rdb"))


@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_a_crashed_replica_that_may_be_ahead_leaves_a_copy(ctl: Any, create: Create, appendonly: str) -> None:
    port = create(2, 1, "--server", program("redis-server"), f"--node-option=appendonly={appendonly}")
    send(port, "SET a kept", "WAIT 1 0")
    states = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "aof_buffer_length")
    wait_until(lambda: not any(map(send(port + 1, "INFO").get, states)), "its AOF is written")
    send(port + 1, "SAVE")
    end(ctl, 1)
    end(ctl, 0)
    shutil.rmtree(ctl.directory / str(port) / "appendonlydir", ignore_errors=True)
    local.launch(ctl.cluster, ctl.cluster.nodes[:1])
    wait_until(lambda: "OK" in ctl("call", f"--node={port}", "SET", "b", "new", status=None), "it serves")
    notes = ctl.json("remove-node", str(port + 1), "--yes")["notes"]
    [kept] = ctl.directory.glob("kept-*")
    assert str(kept) in " ".join(notes)
    for name in ("dump.rdb", "appendonlydir")[: 1 + (appendonly == "yes")]:
        ctl("import", str(kept / name), "--skip-existing", "--yes")
        assert send(port, "GETDEL a") == "kept"


@pytest.mark.parametrize("kind", ["kill --duration=0.1", "restart-rolling"])
def test_a_drill_restarts_no_node_from_other_files(ctl: Any, create: Create, kind: str) -> None:
    port = create(1, 0, "--server", program("redis-server"))
    with (ctl.directory / str(port) / "node.conf").open("a") as conf:
        conf.write("appendonly yes\n")
    said = replace(ctl, group="drill")(*kind.split(), "--warm-up=0", "--keys=1", "--yes", status=None)
    assert send(port, "KEYS a") == ["a"]
    assert "would load" in said


def test_a_server_with_sentinels_that_was_started_by_hand_is_not_destroyed(
    watched: Any, free_run: Any
) -> None:
    port = free_run(3)
    shape = f"--replicas 1 --sentinels 1 --quorum 1 --base-port {port} --sentinel-port {port + 2}"
    watched("create", *shape.split(), "--down-after=120000")
    watched("stop")
    conf = watched.directory / str(port) / "node.conf"
    with begun(replace(watched, group="node"), "start", str(conf)):
        wait_until(lambda: is_listening(port), "it listens")
        for verb in ("stop", "destroy"):
            assert "did not start it" in watched(verb, "--yes", status=1)


@pytest.mark.parametrize(("verb", "has_journal"), [("resume", False), ("rollback", True)])
def test_stale_keys_of_a_restarted_node_are_no_move(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch, verb: str, has_journal: bool
) -> None:
    port = create(2, 0, "--server", program("redis-server"))
    send(port + 1, "SAVE")
    with monkeypatch.context() as patch:
        if has_journal:
            patch.setattr("ctl.changes.execute.change.agreed", fail)
        ctl(
            *f"reshard --from {port + 1} --to {port} --slot {key_slot(b'a')} --yes".split(),
            status=int(has_journal),
        )
    send(port, "DEL a")
    end(ctl, 1)
    ctl("start")
    said = ctl(verb, "--yes", status=None)
    assert "kept" not in ctl("call", "GET", "a", status=None)
    assert "may be stale" in said
    assert "they come back" in ctl("fix", "--dry-run", "--json", "--patience=0", status=None)


@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_only_a_first_aof_delays_a_stop(ctl: Any, create: Create, server: str) -> None:
    server = server if server == "shoal" else program(server)
    port = create(1, 0, "--server", server, "--node-option=appendonly=yes", "--node-option=save=")
    send(port, *(f"SET {number} x" for number in range(3000)))
    slowly = "CONFIG SET rdb-key-save-delay 50000"
    send(port, slowly, "BGREWRITEAOF")
    ctl("set-config", "timeout", "77", "--yes")
    assert send(port, "ACL SETUSER bob", "INFO")["aof_rewrite_in_progress"]
    assert "writing its AOF" not in ctl("stop")
    ctl("start")
    assert send(port, "ACL GETUSER bob")
    assert len(send(port, "KEYS [0-9]*")) == 3000
    send(port, slowly, "CONFIG SET appendonly no", "CONFIG SET appendonly yes")
    assert "is still writing its AOF" in ctl("stop", "--timeout=0.1", status=1)
    assert not any(node.is_stopped for node in ctl.cluster.nodes)
    send(port, "CONFIG SET appendonly no")
