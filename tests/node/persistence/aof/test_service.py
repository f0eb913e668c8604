"""What is written when, what is synced when, and what happens when the disk refuses."""

import os
import resource
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from held_snapshots import occupy
from node.app.node import Node
from node.app.run import load_data
from node.housekeeping.shutdown import ShutdownError
from node.persistence.aof import writer
from node.persistence.aof.errors import AofError
from node.persistence.aof.rewrites import BackOff
from node.resp.encode import command

Written = Callable[[], list[list[bytes]]]


class Disk:
    """Stands between the node and the disk, and makes writes fail."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @contextmanager
    def replaced(self, other: int) -> Iterator[None]:
        """Writes go to another descriptor, which is closed afterwards."""
        fd = self._node.aof.writer.appender.fd
        kept = os.dup(fd)
        os.dup2(other, fd)
        try:
            yield
        finally:
            os.dup2(kept, fd)
            os.close(kept)
            os.close(other)

    def full(self) -> AbstractContextManager[None]:
        return self.replaced(os.open("/dev/full", os.O_WRONLY))

    @contextmanager
    def with_room(self, room_bytes: int) -> Iterator[None]:
        """The limit applies to all files of this process, so the node's must be the largest."""
        before = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(
            resource.RLIMIT_FSIZE, (self._node.aof.writer.appender.size + room_bytes, before[1])
        )
        try:
            yield
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)


@pytest.fixture
def disk(node: Node) -> Disk:
    return Disk(node)


@pytest.fixture
def increment(node: Node, tmp_path: Path) -> Path:
    return tmp_path / "appendonlydir" / "appendonly.aof.1.incr.aof"


def _config(client: Any, name: str, value: str) -> None:
    assert client.call("CONFIG", "SET", name, value) == b"OK"


# What is written


def test_changes_are_written_at_the_turns_end_with_their_database(client: Any, written: Written) -> None:
    client.node.clock.is_stopped = True
    client.feed(b"SET a 1\r\nGET a\r\nSELECT 2\r\nSETEX b 100 x\r\nDEL nothing\r\n")
    due = client.node.clock.now_ms + 100_000
    assert written() == [
        [b"SELECT", b"0"],
        [b"SET", b"a", b"1"],
        [b"SELECT", b"2"],
        [b"SET", b"b", b"x", b"PXAT", b"%d" % due],
    ]


def test_a_transaction_is_written_in_full(client: Any, written: Written) -> None:
    for args in (("MULTI",), ("SET", "a", "1"), ("GET", "a"), ("INCR", "a"), ("EXEC",)):
        client.call(*args)
    assert written() == [[b"MULTI"], [b"SELECT", b"0"], [b"SET", b"a", b"1"], [b"INCR", b"a"], [b"EXEC"]]


def test_expired_keys_are_written_as_deleted(client: Any, written: Written) -> None:
    node = client.node
    node.clock.is_stopped = True
    _config(client, "appendfsync", "no")
    client.call("PSETEX", "a", 10, "x")
    node.clock.now_ms += 20
    client.call("GET", "a")
    assert written()[-1] == [b"UNLINK", b"a"]


def test_times_are_annotated_once_a_second(client: Any, increment: Path) -> None:
    node = client.node
    node.clock.is_stopped = True
    _config(client, "appendfsync", "no")
    _config(client, "aof-timestamp-enabled", "yes")
    for _ in range(3):
        for _ in range(3):
            client.call("INCR", "a")
            node.loop.end_turn()
        node.clock.now_ms += 1000
    stamps = [line for line in increment.read_bytes().splitlines() if line.startswith(b"#")]
    first_s = node.clock.now_ms // 1000 - 3
    assert stamps == [b"#TS:%d" % (first_s + n) for n in range(3)]


def test_unwritten_data_do_not_cost_the_next_command_its_time(client: Any, increment: Path) -> None:
    node = client.node
    node.clock.is_stopped = True
    _config(client, "aof-timestamp-enabled", "yes")
    client.call("SET", "a", "1")
    node.loop.end_turn()
    node.clock.now_ms += 2000
    node.aof.writer.annotate(b"#mark\r\n")
    client.call("DEL", "a")
    node.loop.end_turn()
    node.aof.writer.write_out()
    assert b"#mark\r\n#TS:%d\r\n*2" % (node.clock.now_ms // 1000) in increment.read_bytes()


@pytest.mark.cache_mode
def test_without_an_aof_nothing_is_propagated(make_node: Callable[..., Node]) -> None:
    """The hook costs nothing when it is not used."""
    node = make_node()
    trio.run(load_data, node)
    assert node.aof.writer not in node.propagation.sinks
    assert node.aof.writer not in node.loop.writers
    assert not Path(node.aof.directory.path).exists()


# What is synced


def test_only_always_holds_replies(client: Any) -> None:
    for policy in ("no", "everysec"):
        _config(client, "appendfsync", policy)
        assert client.call("SET", "a", policy) == b"OK"
    _config(client, "appendfsync", "always")
    assert client.feed(b"SET a 1\r\nCONFIG SET appendfsync always\r\n") == b""
    client.node.aof.settle()
    client.node.loop.end_turn()
    assert client.transport.sent == b"+OK\r\n" * 2


@pytest.mark.cache_mode
def test_everysec_syncs_once_a_second(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer.time, "monotonic", lambda: 0.5)
    file = client.node.aof.writer
    client.call("SET", "a", "1")
    assert file.syncing
    file.settle()
    assert client.call("WAITAOF", 1, 0, 0) == [1, 0]
    client.call("SET", "a", "2")
    assert not file.syncing, "the second is not over"
    assert file.due_in_s() == 1


@pytest.mark.cache_mode
def test_a_write_waits_for_a_sync_for_two_seconds(
    client: Any, increment: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = client.node
    now_s = [1000.0]
    monkeypatch.setattr(writer.time, "monotonic", lambda: now_s[0])
    client.call("SET", "a", "1")
    node.loop.end_turn()
    assert node.aof.writer.syncing, "the thread has been asked, and never answers here"
    size = increment.stat().st_size
    client.call("SET", "b", "1")
    for step_s in (0.0, 1.0, 0.9):
        now_s[0] += step_s
        node.loop.end_turn()
        assert increment.stat().st_size == size
    assert node.aof.writer.delayed_fsync == 0
    now_s[0] += 0.2
    node.aof.tick()
    assert increment.stat().st_size > size
    assert node.aof.writer.delayed_fsync == 1


def test_a_snapshot_may_have_the_disk(client: Any) -> None:
    _config(client, "appendfsync", "always")
    _config(client, "no-appendfsync-on-rewrite", "yes")
    node = client.node
    occupy(node.snapshots, "rdb")
    assert client.call("SET", "a", "1") == b"OK"
    assert not node.aof.writer.syncing
    node.snapshots.current.close()
    assert client.raw("SET", "a", "1") is None
    node.aof.settle()
    node.loop.end_turn()
    assert client.transport.sent == b"+OK\r\n"


# When the disk refuses


def test_half_a_command_is_taken_back_and_writes_are_refused_until_there_is_space(
    client: Any, disk: Disk, increment: Path, written: Written
) -> None:
    node = client.node
    _config(client, "appendfsync", "no")
    client.call("SET", "a", "x" * (4 << 20))
    before = increment.read_bytes()
    with disk.with_room(10):
        client.call("SET", "b", "1")
        assert increment.read_bytes() == before
        assert client.error("SET", "c", "1") == "MISCONF Errors writing to the AOF file: File too large"
        assert client.error("PING").startswith("MISCONF")
        assert client.call("GET", "b") == b"1"
        with pytest.raises(AofError):
            node.aof.rewrite()
    node.aof.tick()
    assert client.call("SET", "c", "1") == b"OK"
    assert written()[-2:] == [[b"SET", b"b", b"1"], [b"SET", b"c", b"1"]]


@pytest.mark.cache_mode
def test_what_cannot_be_taken_back_is_gone_on_from(client: Any, disk: Disk, increment: Path) -> None:
    """A pipe accepts a part of a long write, and cannot be truncated."""
    value = b"x" * (4 << 20)
    reading, writing = os.pipe2(os.O_NONBLOCK)
    with disk.replaced(writing), open(reading, "rb", buffering=0) as pipe:
        client.call("SET", "a", value)
        first_part = pipe.read(len(value))
    assert 0 < len(first_part) < len(value)
    client.node.aof.tick()
    assert first_part + increment.read_bytes() == command([b"SELECT", b"0"]) + command([b"SET", b"a", value])


# Rewrites


def test_a_rewrite_waits_for_another_snapshot(client: Any) -> None:
    occupy(client.node.snapshots, "rdb")
    assert client.call("BGREWRITEAOF") == b"Background append only file rewriting scheduled"
    assert client.node.aof.scheduled
    client.node.snapshots.current.close()


def test_shutdown_waits_for_a_first_base_that_is_due_after_the_drain(client: Any) -> None:
    node = client.node

    async def drain() -> None:
        node.aof.start_anew()  # a full sync ends

    async def shut_down() -> None:
        node.lifecycle.request_shutdown("for a test")
        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(node.lifecycle.wait)
                await trio.testing.wait_all_tasks_blocked()
                assert node.lifecycle.is_ending, "the shutdown was abandoned"
                assert nursery.child_tasks, "the shutdown did not wait"
                _config(client, "appendonly", "no")

    assert not node.aof.is_starting
    node.lifecycle.proxy = SimpleNamespace(drain=drain, resume=lambda: None)
    trio.run(shut_down)


def test_shutdown_is_refused_while_the_first_base_is_written(client: Any) -> None:
    node = client.node
    _config(client, "appendonly", "no")
    occupy(node.snapshots, "rdb")
    _config(client, "appendonly", "yes")
    with pytest.raises(ShutdownError, match="Writing initial AOF"):
        node.lifecycle.save_last(None)
    node.snapshots.current.close()


def test_automatic_rewrites_wait_longer_after_each_failure() -> None:
    now_s = [0.0]
    said: list[str] = []
    back_off = BackOff(said.append, lambda: now_s[0])
    for _ in range(2):
        back_off.failed()
        assert not back_off.holds()
    for minutes in (1, 2, 4, 8, 16, 32, 60, 60):
        back_off.failed()
        assert back_off.holds()
        assert said[-1].endswith(f"will retry in {minutes} minutes")
        now_s[0] += minutes * 60 - 1
        assert back_off.holds()
        now_s[0] += 1
        assert not back_off.holds()
    back_off.reset()
    assert not back_off.holds()
    for _ in range(3):
        back_off.failed()
    assert back_off.holds()
    assert said[-1].endswith("will retry in 1 minutes")
