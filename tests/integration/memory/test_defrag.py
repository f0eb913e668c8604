"""Active defragmentation gives a real node's memory back to the system, and changes no data."""

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
import redis

import every_type
from held_snapshots import HELD_US
from waiting import wait_until

MB = 1 << 20
Words = tuple[object, ...]
measures_pages = pytest.mark.skipif("PYTHONMALLOC" in os.environ, reason="a sanitizer has its own allocator")


class Node:
    def __init__(self, process: Any) -> None:
        self.process = process
        self.client: Any = redis.Redis("127.0.0.1", process.port)
        self.call = self.client.execute_command
        self._empty_bytes = 0
        self._empty_bytes = self.private_bytes()

    def private_bytes(self) -> int:
        """Above the empty process."""
        _, resident, shared, *_ = Path(f"/proc/{self.process.process.pid}/statm").read_text().split()
        return (int(resident) - int(shared)) * os.sysconf("SC_PAGE_SIZE") - self._empty_bytes

    def run(self, requests: Iterable[Words]) -> None:
        pipeline = self.client.pipeline(transaction=False)
        for request in requests:
            pipeline.execute_command(*request)
        pipeline.execute()

    def field(self, name: str) -> Any:
        return self.client.info()[name]

    def thin_out(self, count: int, size: int) -> None:
        """Creates strings, and deletes four of every five."""
        self.call("DEBUG", "POPULATE", count, "key", size)
        self.call("DEL", *(f"key:{number}" for number in range(count) if number % 5))


@pytest.fixture
def node(ready_node: Callable[..., Any]) -> Node:
    """Defragmentation is off until the test has made its holes."""
    arguments = ("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")
    return Node(ready_node(*arguments, "--activedefrag", "no"))


def check_shrinks(node: Node, start: Words = ("CONFIG", "SET", "activedefrag", "yes")) -> None:
    before_bytes, digest = node.private_bytes(), node.call("DEBUG", "DIGEST")
    assert before_bytes > 20 * MB
    node.call(*start)
    wait_until(lambda: node.private_bytes() < before_bytes / 2, "half of the memory is returned")
    assert node.call("DEBUG", "DIGEST") == digest


@measures_pages
@pytest.mark.parametrize(
    ("count", "size"), [(100_000, 300), (15_000, 2000), (300, 100_000)], ids=["pages", "arena", "heap"]
)
def test_memory_of_deleted_strings_is_returned(node: Node, count: int, size: int) -> None:
    node.thin_out(count, size)
    check_shrinks(node)


@pytest.mark.slow
@measures_pages
@pytest.mark.parametrize(
    "write",
    [
        lambda key, number, text: ("HSET", key, number, text),
        lambda key, number, text: ("HSETEX", key, "EX", 9000 + number, "FIELDS", 1, number, text),
        lambda key, _number, text: ("RPUSH", key, text),
        lambda key, number, text: ("SADD", key, f"{number}{text}"),
        lambda key, number, text: ("ZADD", key, number % 7, f"{number}{text}"),
        lambda key, number, text: ("XADD", key, number + 1, "field", text),
        lambda key, number, text: ("ARSET", key, number * 3, text),
        lambda key, number, text: ("VADD", key, "VALUES", 2, 1, number, f"{number}{text}", "EF", 4),
    ],
    ids=["hash", "hash with expiry", "list", "set", "sorted set", "stream", "array", "vector set"],
)
def test_memory_between_the_parts_of_a_value_is_returned(node: Node, write: Callable[..., Words]) -> None:
    node.run(write(f"key:{key}", number, "x" * 10_000) for number in range(600) for key in range(5))
    node.call("DEL", "key:1", "key:2", "key:3", "key:4")
    wait_until(lambda: node.field("lazyfree_pending_objects") == 0, "the values are freed")
    check_shrinks(node)


@measures_pages
def test_memory_between_the_parts_of_a_json_document_is_returned(node: Node) -> None:
    """The strings lie deeper than the levels that the walk can resume in."""
    keys, text = [f"key:{key}" for key in range(5)], f'"{"x" * 10_000}"'
    node.run(("JSON.SET", key, "$", "[" * 7 + "[],[]" + "]" * 7) for key in keys)
    node.run(("JSON.ARRAPPEND", key, f"${'[0]' * 6}[{n % 2}]", text) for n in range(600) for key in keys)
    node.call("DEL", *keys[1:])
    wait_until(lambda: node.field("lazyfree_pending_objects") == 0, "the values are freed")
    check_shrinks(node)


@pytest.mark.slow
@measures_pages
def test_memory_purge_defragments_though_activedefrag_is_off(node: Node) -> None:
    node.thin_out(100_000, 300)
    assert node.field("active_defrag_hits") == 0
    check_shrinks(node, ("MEMORY", "PURGE"))
    wait_until(lambda: node.field("active_defrag_running") == 0, "it ends")
    stats = node.client.info("stats")
    assert stats["active_defrag_hits"] >= stats["active_defrag_key_hits"] > 10_000
    assert stats["total_active_defrag_time"] > stats["current_active_defrag_time"] == 0
    node.call("CONFIG", "RESETSTAT")
    assert node.field("active_defrag_hits") == node.field("total_active_defrag_time") == 0


def test_moving_everything_changes_no_value(node: Node) -> None:
    every_type.fill(node.client, newest=True)
    before, keys = every_type.contents(node.client), node.client.dbsize()
    node.call("DEBUG", "FORCE-DEFRAG", 1)
    wait_until(lambda: node.field("active_defrag_key_hits") > 3 * keys, "every key has moved three times")
    assert every_type.contents(node.client) == before
    assert node.field("active_defrag_misses") == 0


def test_a_large_value_is_moved_in_slices_while_it_changes(node: Node) -> None:
    node.call("ZADD", "k", *(arg for number in range(20_000) for arg in (number, number)))
    node.call("CONFIG", "SET", "active-defrag-cycle-us", 0)
    node.call("DEBUG", "FORCE-DEFRAG", 1)
    wait_until(lambda: node.field("active_defrag_hits") > 20, "the walk is inside the value")
    stats = node.client.info("stats")
    assert stats["active_defrag_key_hits"] == 0 or stats["active_defrag_hits"] > 20_000
    node.call("ZREMRANGEBYRANK", "k", 3, -1)
    wait_until(lambda: node.field("active_defrag_key_hits") > 1, "the walk has ended")
    assert node.call("ZRANGE", "k", 0, -1) == [b"0", b"1", b"2"]


def hold_a_save(node: Node) -> None:
    node.call("CONFIG", "SET", "rdb-key-save-delay", HELD_US)
    node.call("BGSAVE")


@measures_pages
def test_keys_are_moved_during_a_save(node: Node) -> None:
    node.thin_out(20_000, 300)
    digest = node.call("DEBUG", "DIGEST")
    hold_a_save(node)
    node.call("MEMORY", "PURGE")
    wait_until(lambda: node.field("active_defrag_hits") > 1000, "keys are moved")
    node.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    node.process.wait_for_log("Background saving terminated with success")
    node.call("DEBUG", "RELOAD", "NOSAVE")
    assert node.call("DEBUG", "DIGEST") == digest


def test_reads_during_a_save_are_recorded_and_copy_nothing(node: Node) -> None:
    node.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0, "lfu-decay-time", 0)
    node.call("SET", "k", "v" * 20_000)
    hold_a_save(node)
    node.call("GET", "k")
    assert (node.call("OBJECT", "FREQ", "k"), node.field("current_save_keys_processed")) == (6, 0)
    node.call("APPEND", "k", "v")
    assert (node.call("OBJECT", "FREQ", "k"), node.field("current_save_keys_processed")) == (7, 1)
