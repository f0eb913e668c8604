"""The buffer that replicas share, and its spill to disk during a full sync."""

import errno
import os
import random
import threading
from pathlib import Path
from typing import Any

import pytest
import trio

from full_syncs import syncs_finished
from node.app.node import Node
from node.base.state import StateFlag
from node.config import table as directives
from node.engine.core.memory import heap_bytes
from node.persistence.spill_file import SpillFile
from node.replication import spill
from node.replication.sender import SPILL_BYTES
from node.resp.encode import command
from waiting import TIMEOUT_S, wait_until_async

MB = 1 << 20
SELECT_0 = command([b"SELECT", b"0"])


def write(client: Any, size_bytes: int, value_bytes: int = 50_000) -> bytes:
    """Returns the stream of these writes."""
    count = max(1, size_bytes // value_bytes)
    requests = [command([b"SET", b"k", random.randbytes(value_bytes)]) for _ in range(count)]
    for request in requests:
        assert client.feed(request) == b"+OK\r\n"
    return b"".join(requests)


def field(client: Any, name: str) -> int:
    client.node.clock.now_ms += 100  # INFO keeps its survey of the clients that long
    return int(client.call("INFO").decode().split(f"\n{name}:")[1].split()[0])


def waiting_bytes(client: Any) -> list[int]:
    lines = client.call("CLIENT", "LIST", "TYPE", "replica").decode().splitlines()
    return [int(line.split(" omem=")[1].split()[0]) for line in lines]


@pytest.mark.usefixtures("no_collections")
def test_slow_replicas_cost_the_memory_of_the_slowest(client: Any, new_replica: Any) -> None:
    client.call("CONFIG", "SET", "repl-backlog-size", "16kb")
    fast, *slow = replicas = [new_replica() for _ in range(4)]
    for replica in replicas:
        replica.full_sync()
        replica.say("REPLCONF", "ACK", 0)
        replica.transport.full = replica is not fast
    stream = SELECT_0 + write(client, 3 * MB)
    assert fast.take() == stream
    assert waiting_bytes(client) == [0, *[len(stream)] * 3]
    assert field(client, "client_recent_max_output_buffer") == len(stream)
    assert len(stream) <= field(client, "mem_clients_slaves") < len(stream) + MB
    exempt_bytes = field(client, "mem_not_counted_for_evict")  # with buffers that the whole process shares
    slow[0].transport.full = False
    assert slow[0].take() == stream
    before = heap_bytes()
    for replica in slow[1:]:
        replica.server_side.close()
    assert field(client, "mem_clients_slaves") == 0
    assert heap_bytes() < before - 2 * MB
    freed_bytes = exempt_bytes - field(client, "mem_not_counted_for_evict")
    assert len(stream) <= freed_bytes < len(stream) + len(slow) * MB // 2  # their own chunks, as allocated


def test_replicas_that_continue_share_one_copy_of_the_backlog(client: Any, new_replica: Any) -> None:
    client.call("CONFIG", "SET", "repl-backlog-size", "4mb")
    client.node.replication.primary.open_backlog()
    stream, replid = SELECT_0 + write(client, 3 * MB), client.node.replication.stream.replid
    replicas = {offset: new_replica() for offset in (MB, 0, 7)}
    for offset, replica in replicas.items():
        replica.transport.full = True
        replica.say("PSYNC", replid, offset + 1)
    assert field(client, "mem_clients_slaves") < len(stream) + MB
    for offset, replica in replicas.items():
        replica.transport.full = False
        assert replica.take() == b"+CONTINUE\r\n" + stream[offset:]


@pytest.fixture
async def running(node: Node, nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Runs the node's tasks; in the end, nothing of the stream may be left."""
    monkeypatch.setattr(spill, "HOLD_BYTES", 1000 * MB)
    node.config.store(directives.DIR, str(tmp_path))
    nursery.start_soon(node.snapshots.run)
    nursery.start_soon(node.replication.run)
    yield
    with trio.CancelScope(shield=True):
        node.replication.primary.drop_replicas()
        await settle(node)
    assert node.replication.primary.spill.size_bytes() == 0
    assert node.replication.stream.unsent_bytes() == (0, 0)


async def turn(node: Node) -> None:
    node.loop.end_turn()
    node.timers.run_due(node.clock.steady_ms)
    await trio.lowlevel.checkpoint()


async def settle(node: Node) -> None:
    await turn(node)
    with trio.fail_after(TIMEOUT_S):
        while node.replication.primary.spill._is_running:
            await turn(node)


async def loading(replica: Any) -> Any:
    """Leaves the replica as one that has its snapshot, and reads nothing while it loads."""
    await replica.synced()
    replica.transport.full = True
    return replica


async def read(replica: Any, size_bytes: int) -> bytes:
    replica.transport.full, data = False, b""
    replica.server_side.send(b"")  # as an event of its socket would
    with trio.fail_after(TIMEOUT_S):
        while len(data := data + replica.take()) < size_bytes and not replica.transport.closed:
            await turn(replica.node)
    return data


class TestSpill:
    async def test_the_stream_waits_on_disk_once(
        self, running: None, node: Node, client: Any, new_replica: Any
    ) -> None:
        replicas = [await loading(new_replica()) for _ in range(2)]
        stream = SELECT_0 + write(client, 3 * MB) + write(client, 0, 3 * MB)
        await settle(node)
        assert node.replication.stream.unsent_bytes()[0] < SPILL_BYTES
        assert 0 < field(client, "repl_spilled_bytes") < len(stream)
        assert waiting_bytes(client) == [len(stream)] * 2
        for replica in replicas:
            assert await read(replica, len(stream)) == stream
        await settle(node)
        assert field(client, "repl_spilled_bytes") == 0

    async def test_a_replica_that_has_caught_up_needs_no_disk(
        self, running: None, client: Any, replica: Any
    ) -> None:
        await loading(replica)
        replica.say("REPLCONF", "ACK", 0)
        write(client, 2 * MB)
        await settle(client.node)
        assert field(client, "repl_spilled_bytes") == 0

    @pytest.mark.parametrize("limit", ["3mb 0 0", "0 1mb 10"])
    async def test_the_output_limit_counts_the_disk(
        self, running: None, node: Node, client: Any, replica: Any, advance: Any, limit: str
    ) -> None:
        client.call("CONFIG", "SET", "repl-backlog-size", "16kb")
        client.call("CONFIG", "SET", "client-output-buffer-limit", f"replica {limit}")
        client.call("SET", "long", random.randbytes(2 * MB))  # so the stream waits for an acknowledgement
        replica.ask_for_snapshot()
        await syncs_finished(node)
        for _ in range(3):
            write(client, 9 * MB // 10)
            await settle(node)
            advance(4000)
        assert field(client, "repl_spilled_bytes") > 2 * MB
        assert not replica.transport.closed
        advance(4000)
        write(client, MB // 2)
        assert replica.transport.closed
        assert field(client, "client_output_buffer_limit_disconnections") == 1

    @pytest.mark.parametrize("end", ["the disk catches up", "the disk stalls", "the replica leaves"])
    async def test_writes_wait_for_a_slow_disk(
        self, running: None, client: Any, replica: Any, monkeypatch: pytest.MonkeyPatch, end: str
    ) -> None:
        disk, append, node = threading.Event(), SpillFile._write, client.node
        monkeypatch.setattr(SpillFile, "_write", lambda *args: disk.wait() and append(*args))
        for name, value in (("HOLD_BYTES", MB), ("HOLD_SHARE", 0), ("STALLED_S", 3600)):
            monkeypatch.setattr(spill, name, value)
        await loading(replica)
        write(client, 2 * MB)
        try:
            await turn(node)
            await wait_until_async(lambda: StateFlag.SNAPSHOTTING in node.server_state)
            assert client.call("EXISTS", "k") == 1
            assert client.raw("DEL", "k") is None
            if end == "the disk catches up":
                disk.set()
            elif end == "the disk stalls":
                monkeypatch.setattr(spill, "STALLED_S", 0)
            else:
                replica.server_side.close()
            assert await wait_until_async(lambda: client.transport.sent) == b":1\r\n"
        finally:
            disk.set()

    async def test_a_stuck_write_keeps_only_its_own_bytes_in_memory(
        self, running: None, node: Node, client: Any, new_replica: Any, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        disk, pinned = threading.Event(), []
        monkeypatch.setattr(SpillFile, "_write", lambda *args: pinned.extend(args[2]) or disk.wait())
        await (online := new_replica()).synced()
        online.say("REPLCONF", "ACK", 0)
        syncing = await loading(new_replica())
        stream = SELECT_0 + write(client, 2 * MB)
        try:
            await turn(node)
            await wait_until_async(lambda: pinned)
            syncing.server_side.close()
            stream += write(client, 2 * MB)
            assert await read(online, len(stream)) == stream
            assert node.replication.stream.unsent_bytes() == (0, 0)
            assert b"".join(pinned) in stream
        finally:
            disk.set()

    @pytest.mark.parametrize("method", ["_descriptor", "_write", "_read"])
    async def test_a_disk_error(
        self,
        running: None,
        node: Node,
        client: Any,
        replica: Any,
        monkeypatch: pytest.MonkeyPatch,
        method: str,
    ) -> None:
        def fail(*_args: object) -> None:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

        warnings: list[str] = []
        monkeypatch.setattr(node.log, "warning", warnings.append)
        await loading(replica)
        stream = SELECT_0
        monkeypatch.setattr(SpillFile, method, fail)
        for _ in range(2):
            stream += write(client, MB)
            await settle(node)
        received = await read(replica, len(stream))
        assert (
            replica.transport.closed and stream.startswith(received)
            if method == "_read"
            else received == stream
        )
        assert len(warnings) == 1
        assert os.strerror(errno.EIO) in warnings[0]

    @pytest.mark.costly
    @pytest.mark.parametrize("seed", range(3))
    async def test_each_replica_gets_the_stream_at_any_pace(
        self,
        running: None,
        node: Node,
        client: Any,
        new_replica: Any,
        monkeypatch: pytest.MonkeyPatch,
        seed: int,
    ) -> None:
        """Replicas come, stall, acknowledge and go at random. The backlog has what they must receive."""
        monkeypatch.setattr(spill, "SEGMENT_BYTES", MB)
        client.call("CONFIG", "SET", "repl-backlog-size", "200mb")
        stream, offsets, rng = node.replication.stream, {}, random.Random(seed)

        def check(replica: Any, data: bytes) -> None:
            assert not data or stream.backlog.since(offsets[replica] + 1).startswith(data)
            offsets[replica] += len(data)

        for _ in range(100):
            action = rng.choice(["sync", "continue", "ack", "read", "read", "close"]) if offsets else "sync"
            replica = new_replica() if action in ("sync", "continue") else rng.choice(list(offsets))
            if action == "sync":
                client.call("DEL", "k")
                offsets[await loading(replica)] = stream.offset
            elif action == "continue":
                offsets[replica], replica.transport.full = rng.randint(0, stream.offset), True
                replica.say("PSYNC", stream.replid, offsets[replica] + 1)
                await turn(node)
                replica.transport.full = False
                check(replica, replica.take().removeprefix(b"+CONTINUE\r\n"))
            elif action == "ack":
                replica.say("REPLCONF", "ACK", offsets[replica])
            elif action == "read":
                check(replica, await read(replica, rng.randint(0, stream.offset - offsets[replica])))
            replica.transport.full = True
            if action in ("close", "continue"):
                replica.server_side.close()
                del offsets[replica]
            [value_bytes] = rng.choices([3000, 70_000, MB + 1], [10, 30, 1])
            write(client, value_bytes * rng.randrange(3), value_bytes)
            await rng.choice([turn, settle])(node)
        for replica, offset in offsets.items():
            check(replica, await read(replica, stream.offset - offset))
            assert offsets[replica] == stream.offset
