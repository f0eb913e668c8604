"""Saves and rewrites in a node: a slow or stuck disk, cancellation, and data that is dropped meanwhile."""

import os
import random
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from held_snapshots import HELD_US
from node.app.node import Node
from node.config import table as directives
from node.config.config import Config
from node.persistence import background, file_writer, files
from node.persistence.spill_file import SpillFile
from waiting import wait_until_async

pytestmark = pytest.mark.cache_mode  # the node has no AOF until a test turns it on

MB = 1 << 20


class Stall:
    """Holds the threads that call a function, until `end`."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._ended = threading.Event()
        self.end = self._ended.set
        self.threads: list[threading.Thread] = []

    def __call__(self, *args: object) -> Any:
        if threading.current_thread().name == "snapshot file" and not self._ended.is_set():
            self.threads.append(threading.current_thread())
            self._ended.wait()
        return self._function(*args)

    async def finish(self) -> None:
        self.end()
        await wait_until_async(lambda: not any(thread.is_alive() for thread in self.threads))


@pytest.fixture
def stall(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[object, str], Stall]]:
    made: list[Stall] = []

    def make(owner: object, name: str) -> Stall:
        made.append(Stall(getattr(owner, name)))
        monkeypatch.setattr(owner, name, made[-1])
        return made[-1]

    yield make
    for each in made:
        each.end()


@pytest.fixture
def node(tmp_path: Path) -> Node:
    config = Config()
    config.store(directives.SAVE, ())
    config.store(directives.DIR, str(tmp_path))
    config.store(directives.ENABLE_DEBUG_COMMAND, "yes")
    node = Node(config)
    node.clock.is_stopped = True
    return node


@pytest.fixture
async def running(node: Any, client: Any, nursery: trio.Nursery) -> AsyncIterator[None]:
    """The node has saved one key."""
    for service in (node.snapshots, node.saving, node.aof):
        nursery.start_soon(service.run)
    await trio.testing.wait_all_tasks_blocked()
    client.call("SET", "k", "first")
    client.call("SAVE")
    yield
    node.aof.close()
    node.saving.close()


def field(client: Any, name: str) -> str:
    return client.call("INFO").decode().partition(f"\n{name}:")[2].split()[0]


def saved_value(client: Any) -> bytes:
    assert client.call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
    return client.call("GET", "k")


def fill(client: Any, count: int) -> None:
    value = random.Random(1).randbytes(50_000)
    for number in range(count):
        assert client.call("SET", number, value) == b"OK"


async def test_a_stuck_disk_fails_the_save_and_keeps_the_old_file(
    running, node, client, stall, tmp_path, monkeypatch, capfd
):
    disk = stall(os, "open")
    client.call("SET", "k", "second")
    with monkeypatch.context() as patch:
        patch.setattr(file_writer, "STUCK_S", 0)
        client.call("BGSAVE")
        await node.snapshots.idle()
    assert field(client, "rdb_last_bgsave_status") == "err"
    assert "Background saving error: the disk has not responded" in capfd.readouterr().out
    for request in ("BGSAVE", "SAVE"):
        assert client.error(request) == "ERR the disk has not responded since the last attempt"
    (tmp_path / "other").mkdir()
    node.config.store(directives.DIR, str(tmp_path / "other"))
    assert client.call("SAVE") == b"OK"
    node.config.store(directives.DIR, str(tmp_path))
    await wait_until_async(lambda: disk.threads)
    await disk.finish()
    assert not list(tmp_path.glob("temp-*"))
    assert saved_value(client) == b"first"
    assert client.call("SAVE") == b"OK"


@pytest.mark.parametrize("start", ["BGSAVE", "BGREWRITEAOF", "CONFIG SET appendonly yes"])
async def test_a_stalled_snapshot_gives_way_to_writes_and_is_tried_again(
    running, node, client, new_client, stall, monkeypatch, start
):
    def has_ended() -> bool:
        node.saving.tick()
        node.aof.tick()
        return not (node.saving.in_progress or node.aof.rewriting or node.aof.scheduled)

    monkeypatch.setattr(SpillFile, "write", lambda *_: trio.sleep_forever())
    monkeypatch.setattr(background, "FULL_SHARE", 0)
    monkeypatch.setattr(background, "FULL_TIMEOUT_S", 3600)
    client.call("CONFIG", "SET", "save", "3600 1")
    fill(client, 300)
    disk = stall(os, "open")
    client.call(*start.split())
    client.feed(b"".join(b"DEL %d\r\n" % number for number in range(300)))
    await wait_until_async(lambda: node.loop.end_turn() or node.snapshots.key_count == 1)
    client = new_client()
    assert client.call("SET", "k", "second") == b"OK"
    assert not has_ended()
    disk.end()
    await wait_until_async(has_ended)
    assert field(client, "rdb_last_bgsave_status") == field(client, "aof_last_bgrewrite_status") == "ok"
    if start == "BGSAVE":
        assert saved_value(client) == b"second"
    else:
        assert field(client, "aof_rewrites") == "2"


@pytest.mark.usefixtures("no_collections")
async def test_maxmemory_does_not_count_what_an_ended_snapshot_leaves_with_a_stalled_disk(
    running, node, client, new_client, stall, monkeypatch
):
    def write(_file, _offset, parts) -> None:
        sizes.append(sum(map(len, parts)))
        released.wait()

    def not_counted_bytes() -> int:
        return int(field(admin, "mem_not_counted_for_evict"))

    sizes, released, admin = [], threading.Event(), new_client()
    monkeypatch.setattr(SpillFile, "_write", write)
    fill(client, 200)
    disk = stall(os, "open")
    client.call("BGSAVE")
    client.feed(b"".join(b"DEL %d\r\n" % number for number in range(200)))
    try:
        await wait_until_async(lambda: node.loop.end_turn() or sizes)
        admin.call("BGSAVE", "CANCEL")
        stalled_bytes = not_counted_bytes()
        assert stalled_bytes >= sizes[0]
    finally:
        released.set()
        disk.end()
    await wait_until_async(lambda: not_counted_bytes() <= stalled_bytes - sizes[0])


@pytest.mark.usefixtures("no_collections")
async def test_a_slow_disk_holds_the_walk_back_and_evicts_nothing(running, node, client, stall):
    fill(client, 400)
    disk = stall(files, "_write")
    limit_bytes = node.memory.measure().used_bytes + MB
    client.call("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
    client.call("BGSAVE")
    await wait_until_async(lambda: int(field(client, "current_cow_size")) > 3 * MB)
    await trio.testing.wait_all_tasks_blocked()
    for number in range(20):
        client.call("SET", number, random.randbytes(50_000))
        await wait_until_async(lambda: client.server_side.blocked is None)
    assert int(field(client, "current_save_keys_processed")) < 200
    assert int(field(client, "mem_not_counted_for_evict")) > 3 * MB
    disk.end()
    await wait_until_async(lambda: node.eviction.relieve() or not node.snapshots.kind)
    assert (field(client, "rdb_last_bgsave_status"), field(client, "evicted_keys")) == ("ok", "0")


async def test_a_save_keeps_pace_beside_the_slow_scripts_of_four_clients(
    running, node, client, new_client, nursery, monkeypatch
):
    """Without catching up, each step would wait for at least one script."""
    keys_done = []

    def busy_client() -> SimpleNamespace:
        def run_script() -> None:
            keys_done.append(int(field(own, "current_save_keys_processed")))
            own.call("EVAL", "for _ = 1, 1e7 do end", 0)

        own = new_client()
        return SimpleNamespace(readable=run_script)

    monkeypatch.setattr(background, "PIECE_BYTES", 1)  # one key for each step
    client.call("CONFIG", "SET", "busy-reply-threshold", 600_000)
    client.call("MSET", *range(600))
    nursery.start_soon(node.loop.run)
    with ExitStack() as stack:
        for _ in range(4):
            ours, theirs = map(stack.enter_context, socket.socketpair())
            theirs.send(b"always ready")
            node.loop.add(ours.fileno(), busy_client())
            stack.callback(node.loop.remove, ours.fileno())
        client.call("BGSAVE")
        await wait_until_async(lambda: not node.saving.in_progress)
    assert field(client, "rdb_last_bgsave_status") == "ok"
    assert keys_done
    assert sum(0 < done < 300 for done in keys_done) < 150


@pytest.mark.parametrize("step", ["open", "fsync"])
async def test_a_cancelled_save_does_not_replace_a_later_one(running, client, stall, tmp_path, step):
    disk = stall(os, step)
    client.call("BGSAVE")
    await wait_until_async(lambda: disk.threads)
    assert client.call("BGSAVE", "CANCEL") == b"Background saving cancelled"
    client.call("SET", "k", "second")
    assert client.call("SAVE") == b"OK"
    await disk.finish()
    assert saved_value(client) == b"second"
    assert not list(tmp_path.glob("temp-*"))


async def test_no_save_overtakes_a_rename_that_has_begun(running, client, stall, monkeypatch):
    monkeypatch.setattr(file_writer, "BLOCKING_WAIT_S", 0.01)
    disk = stall(os, "rename")
    client.call("BGSAVE")
    await wait_until_async(lambda: disk.threads)
    client.call("BGSAVE", "CANCEL")
    assert "the disk has not responded" in client.error("SAVE")
    await disk.finish()
    assert client.call("SAVE") == b"OK"


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("step", ["fsync", "rename"])
async def test_a_rewrite_can_be_restarted_at_any_step(running, node, client, stall, tmp_path, step, is_first):
    client.call("CONFIG", "SET", "appendonly", "yes")
    if not is_first:
        await node.snapshots.idle()
        client.call("BGREWRITEAOF")
    disk = stall(os, step)
    await wait_until_async(lambda: disk.threads)
    client.call("INCR", "n")
    node.aof.restart_rewrite()
    client.call("INCR", "n")
    await disk.finish()
    node.aof.tick()
    client.call("INCR", "n")
    await node.snapshots.idle()
    assert client.call("DEBUG", "LOADAOF") == b"OK"
    assert client.call("MGET", "k", "n") == [b"first", b"3"]
    assert len(os.listdir(tmp_path / "appendonlydir")) == 3


@pytest.mark.parametrize("flush", ["FLUSHALL", "FLUSHDB"])
async def test_a_rewrite_starts_again_after_a_flush(running, node, client, flush):
    client.call("CONFIG", "SET", "rdb-key-save-delay", HELD_US, "appendonly", "yes")
    node.aof.tick()
    assert field(client, "aof_rewrites") == "1"
    client.call(flush)
    node.aof.tick()
    assert (field(client, "aof_rewrites"), field(client, "current_save_keys_total")) == ("2", "0")
    await node.snapshots.idle()
    assert node.aof.holds_all


@pytest.mark.parametrize("start", ["BGSAVE", "BGREWRITEAOF", "CONFIG SET appendonly yes"])
async def test_a_load_cancels_the_snapshot_and_lets_none_start(running, node, client, start):
    client.call(*start.split())
    assert node.snapshots.kind
    node.loading.begin(0)
    node.aof.scheduled = node.saving.scheduled = True
    node.aof.tick()
    node.saving.tick()
    assert not node.snapshots.kind
    assert field(client, "rdb_last_bgsave_status") == field(client, "aof_last_bgrewrite_status") == "ok"
