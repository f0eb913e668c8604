"""When a replica's snapshot starts, how it is framed, and how it fails."""

import random
import threading
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from full_syncs import syncs_finished
from held_snapshots import HELD_US
from node.app.node import Node
from node.config import table as directives
from node.persistence.spill_file import SpillFile
from node.replication import transfer
from node.replication.transfer import SHORT_BYTES
from node.resp.encode import command
from waiting import wait_until_async


@pytest.fixture
async def running(node: Node, client: Any, nursery: trio.Nursery, tmp_path: Path) -> None:
    node.config.store(directives.DIR, str(tmp_path))
    node.config.store(directives.REPL_DISKLESS_SYNC_DELAY, 0)
    for task in (node.snapshots.run, node.replication.run, node.saving.run, node.aof.run):
        nursery.start_soon(task)
    client.call("SET", "k", "v")
    await trio.testing.wait_all_tasks_blocked()


async def hold_sync(node: Node, replica: Any) -> None:
    node.snapshots.key_delay_us = int(HELD_US)
    replica.ask_for_snapshot()
    await wait_until_async(lambda: node.snapshots.kind == "sync")


async def test_writes_during_the_snapshot_follow_it(
    running: None, node: Node, client: Any, replica: Any
) -> None:
    await hold_sync(node, replica)
    client.call("APPEND", "k", "w")
    node.snapshots.key_delay_us = 0
    await syncs_finished(node)
    stream = command([b"SELECT", b"0"]) + command([b"APPEND", b"k", b"w"])
    assert replica.take_snapshot()[1:] == (0, {(0, b"k"): b"v"}, stream)


async def test_a_sync_that_waits_is_kept_alive_and_goes_next(
    running: None, node: Node, client: Any, new_replica: Any, nursery: trio.Nursery, advance: Any
) -> None:
    snapshots, kinds = node.snapshots, []

    async def export() -> None:
        await snapshots.idle()
        snapshots.start("export", snapshots.rdb()).close()

    first = snapshots.start("export", snapshots.rdb())
    snapshots.on_running.append(lambda _is_running: kinds.append(snapshots.kind))
    replicas = [new_replica(), new_replica()]
    for replica in replicas:
        replica.ask_for_snapshot()
        await trio.testing.wait_all_tasks_blocked()
        advance(100_000)
        node.replication.primary.every_second()
        assert replica.take() == b"\n"
    for _ in range(5):
        nursery.start_soon(export)
    await trio.testing.wait_all_tasks_blocked()
    first.close()
    assert "scheduled" in str(client.call("BGSAVE"))
    assert "scheduled" in str(client.call("BGREWRITEAOF"))
    await export()
    assert list(filter(None, kinds)) == ["sync", *["export"] * 6]
    await syncs_finished(node)
    assert [replica.take_snapshot()[2] for replica in replicas] == [{(0, b"k"): b"v"}] * 2


async def test_a_sync_refuses_no_save(
    running: None, node: Node, client: Any, replica: Any, tmp_path: Path
) -> None:
    def is_saving() -> bool:
        return b"rdb_bgsave_in_progress:1" in client.call("INFO", "persistence")

    await hold_sync(node, replica)
    assert client.call("SAVE") == b"OK"
    client.call("SET", "k", "later")
    assert client.call("BGSAVE") == b"Background saving scheduled"
    node.snapshots.key_delay_us = 0
    await syncs_finished(node)
    assert replica.take_snapshot()[2] == {(0, b"k"): b"v"}
    assert is_saving()
    node.saving.tick()
    await wait_until_async(lambda: not is_saving())
    node.saving.close()
    assert b"later" in (tmp_path / "dump.rdb").read_bytes()


async def test_the_last_replica_to_leave_ends_the_snapshot(
    running: None, node: Node, new_replica: Any
) -> None:
    await hold_sync(node, replica := new_replica())
    replica.server_side.close()
    await node.snapshots.idle()
    node.snapshots.key_delay_us = 0
    assert (await new_replica().synced())[2] == {(0, b"k"): b"v"}


async def test_a_failed_snapshot_is_reported_to_the_replica(running: None, node: Node, replica: Any) -> None:
    await hold_sync(node, replica)
    node.snapshots.current.close()
    await syncs_finished(node)
    assert replica.take().endswith(b"\r\n-ERR SYNC failed: the snapshot was cancelled\r\n")
    assert replica.transport.closed


async def test_only_a_long_snapshot_needs_a_file(
    running: None, node: Node, client: Any, new_replica: Any, tmp_path: Path
) -> None:
    node.config.store(directives.REPL_DISKLESS_SYNC, False)
    tmp_path.rmdir()
    await new_replica().synced()
    client.call("SET", "k", value := random.randbytes(2 * SHORT_BYTES))
    (refused := new_replica()).ask_for_snapshot()
    await syncs_finished(node)
    assert f"-ERR SYNC failed: cannot use a temporary file in {tmp_path}: No such" in refused.take().decode()
    tmp_path.mkdir()
    assert (await new_replica().synced())[2] == {(0, b"k"): value}


async def test_a_stuck_disk_ends_the_sync_and_its_snapshot(
    running: None, node: Node, client: Any, replica: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = threading.Event()
    monkeypatch.setattr(SpillFile, "_write", lambda *_: disk.wait())
    monkeypatch.setattr(transfer, "STUCK_S", 0.01)
    node.config.store(directives.REPL_DISKLESS_SYNC, False)
    client.call("SET", "k", random.randbytes(2 * SHORT_BYTES))
    replica.ask_for_snapshot()
    try:
        await syncs_finished(node)
    finally:
        disk.set()
    assert b"-ERR SYNC failed: the disk has not responded" in replica.take()
    assert not node.snapshots.is_busy


async def test_a_slow_reader_of_a_file_holds_up_no_other_replica(
    running: None, node: Node, client: Any, new_replica: Any
) -> None:
    def count_online() -> int:
        return client.call("INFO", "replication").count(b"state=online")

    client.call("CONFIG", "SET", "repl-diskless-sync", "no", "repl-timeout", 3600)
    client.call("SET", "k", value := random.randbytes(2 * SHORT_BYTES))
    slow, beside, later = new_replica(), new_replica(), new_replica()
    for replica in (slow, beside):
        replica.ask_for_snapshot()
    slow.transport.full = True
    await wait_until_async(lambda: count_online() == 1)
    assert beside.take_snapshot()[2] == {(0, b"k"): value}
    client.call("APPEND", "k", "more")
    later.ask_for_snapshot()
    await wait_until_async(lambda: count_online() == 2)
    assert later.take_snapshot()[2] == {(0, b"k"): value + b"more"}
    assert not slow.transport.closed


async def test_a_stuck_replica_is_dropped_and_the_other_goes_on(
    running: None, node: Node, client: Any, new_replica: Any, autojump_clock: trio.testing.MockClock
) -> None:
    client.call("SET", "k", value := random.randbytes(SHORT_BYTES))
    stuck, other = new_replica(), new_replica()
    for replica in (stuck, other):
        replica.ask_for_snapshot()
    stuck.transport.full = True
    node.config.store(directives.REPL_TIMEOUT, 1)
    await wait_until_async(lambda: stuck.transport.closed)
    await syncs_finished(node)
    assert value in other.take()
