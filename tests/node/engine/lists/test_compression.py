"""list-compress-depth: a list takes less memory, and clients see no other difference."""

import json
import random
from typing import Any

import pytest

from encoded_keys import command_steps
from node.app.node import Node
from node.resp.request import RequestParser

JOBS = [
    json.dumps({"id": number, "queue": "mail", "state": "waiting " * 30}).encode() for number in range(2000)
]
JOBS_BYTES = sum(map(len, JOBS))
COMPRESSED_BYTES_MAX = JOBS_BYTES // 5
ROUNDING_BYTES = 48  # of the allocator


@pytest.fixture(autouse=True)
def _compressed_queue(client: Any) -> None:
    client.call("CONFIG", "SET", "list-compress-depth", 1)
    client.call("RPUSH", "{q}", *JOBS)


def usage(client: Any, name: str = "{q}") -> int:
    return int(client.call("MEMORY", "USAGE", name))


def test_the_depth_says_how_much_is_compressed(client: Any) -> None:
    sizes = []
    for depth in (1, 4, 2**31 - 1, 0):
        client.call("CONFIG", "SET", "list-compress-depth", depth)
        client.call("LPUSH", f"depth:{depth}", *JOBS)
        sizes.append(usage(client, f"depth:{depth}"))
    assert sizes[0] < COMPRESSED_BYTES_MAX < sizes[1] < JOBS_BYTES < min(sizes[2:])


def test_reading_does_not_expand_a_list(client: Any) -> None:
    before = usage(client)
    assert client.call("LRANGE", "{q}", 0, -1) == JOBS
    assert client.call("LINDEX", "{q}", 1000) == JOBS[1000]
    assert client.call("LPOS", "{q}", JOBS[3], "RANK", -1) == 3
    assert client.call("SORT", "{q}", "ALPHA") == sorted(JOBS)
    assert client.call("SORT", "{q}", "BY", "nosort", "DESC", "LIMIT", 500, 700) == JOBS[::-1][500:1200]
    assert client.call("SORT", "{q}", "BY", "nosort", "LIMIT", 2000, 1) == []
    assert client.call("LINSERT", "{q}", "BEFORE", "missing", "x") == -1
    assert client.call("LREM", "{q}", 0, "missing") == 0
    client.call("DUMP", "{q}")
    assert usage(client) == before


def test_changes_in_the_middle_leave_it_compressed(client: Any, node: Node) -> None:
    for index in range(0, len(JOBS), 20):
        client.call("LSET", "{q}", index, "done")
        client.call("LINSERT", "{q}", "AFTER", JOBS[index + 5], "done")
        client.call("LREM", "{q}", 0, "done")
        client.call("LINSERT", "{q}", "BEFORE", JOBS[index + 1], JOBS[index])
    node.databases[0].check()
    assert client.call("LRANGE", "{q}", 0, -1) == JOBS
    assert usage(client) < COMPRESSED_BYTES_MAX


def test_copies_are_compressed(client: Any, node: Node) -> None:
    client.call("COPY", "{q}", "{q}copied")
    client.call("RESTORE", "{q}restored", 0, client.call("DUMP", "{q}"))
    client.call("SORT", "{q}", "BY", "nosort", "STORE", "{q}stored")
    client.call("DEL", "{q}")
    node.databases[0].check()
    for name in ("{q}copied", "{q}restored", "{q}stored"):
        assert usage(client, name) < COMPRESSED_BYTES_MAX
        assert client.call("LPOP", name, 1500) + client.call("RPOP", name, 500)[::-1] == JOBS


@pytest.mark.parametrize(("depth", "size", "chunks"), [(1, -2, 8), (2, -2, 8), (1, -5, 3)])
@pytest.mark.parametrize("way", ["RESTORE", "commands"])
def test_a_copy_has_ends_as_short_as_its_original(
    client: Any, node: Node, depth: int, size: int, chunks: int, way: str
) -> None:
    client.call("FLUSHALL")
    client.call("CONFIG", "SET", "list-compress-depth", depth, "list-max-listpack-size", size)
    items = [b"%1000d" % number for number in range(16 * chunks + 1)]
    client.call("RPUSH", "{q}", *items)
    client.call("LPUSH", "{q}", items[0])
    before, payload = usage(client), client.call("DUMP", "{q}")
    encoding = client.call("OBJECT", "ENCODING", "{q}")
    commands = RequestParser().feed(b"".join(command_steps(node.databases)))
    client.call("DEL", "{q}")
    for command in commands if way == "commands" else [["RESTORE", "{q}", 0, payload]]:
        client.call(*command)
    node.databases[0].check()
    assert client.call("LRANGE", "{q}", 0, -1) == [items[0], *items]
    assert usage(client) <= before + 600
    assert client.call("OBJECT", "ENCODING", "{q}") == encoding
    client.call("RPUSH", "{q}", "x")
    assert usage(client) <= before + 600


@pytest.mark.parametrize(
    "removal",
    ["LPOP", "RPOP", "RPOP 21", "LTRIM 1 -2", "LTRIM 20 21", "LTRIM 20 22", "LREM 1 @", "LREM -3 @"],
)
def test_neither_a_removal_nor_a_copy_after_it_takes_more_memory(
    client: Any, node: Node, removal: str
) -> None:
    same = b"%1000d" % 0
    items = [same if number % 8 else b"%1000d" % number for number in range(16 * 5 + 1)]
    for name, depth in (("plain", 0), ("list", 1)):
        client.call("CONFIG", "SET", "list-compress-depth", depth)
        client.call("RPUSH", name, *items)
        client.call("LPUSH", name, same)
    command, *arguments = [same if each == "@" else each for each in removal.split()]
    for _ in items:
        before = usage(client, "list")
        assert client.call(command, "list", *arguments) == client.call(command, "plain", *arguments)
        if not (left := client.call("LRANGE", "plain", 0, -1)):
            break
        assert usage(client, "list") <= before + ROUNDING_BYTES
        client.call("RESTORE", "copy", 0, client.call("DUMP", "list"), "REPLACE")
        assert usage(client, "copy") <= usage(client, "list") + 100
        client.call("COPY", "list", "twin", "REPLACE")
        for name in ("copy", "twin"):
            client.call("RPUSH", name, "last")
            assert client.call("LRANGE", name, 0, -1) == [*left, b"last"]
    node.databases[0].check()


@pytest.mark.parametrize("count", [1, 3, 12])
@pytest.mark.parametrize("change", [("RPUSH",), ("LPUSH",), ("LSET", 0), ("LINSERT", "AFTER", JOBS[0])])
def test_a_short_copy_stays_as_small_as_its_original(client: Any, count: int, change: tuple) -> None:
    client.call("RPUSH", "list", *JOBS[:count])
    client.call("RESTORE", "copy", 0, client.call("DUMP", "list"))
    for name in ("list", "copy"):
        client.call(change[0], name, *change[1:], JOBS[9])
    assert client.call("LRANGE", "copy", 0, -1) == client.call("LRANGE", "list", 0, -1)
    assert usage(client, "copy") <= usage(client, "list") + ROUNDING_BYTES


def test_many_lists_are_drained_in_turn(client: Any) -> None:
    for queue in range(40):
        client.call("RPUSH", queue, *JOBS[queue : queue + 130])
    for at in range(0, 130, 10):
        for queue in range(40):
            assert client.call("LPOP", queue, 10) == JOBS[queue + at : queue + at + 10]


def test_a_long_list_is_written_as_commands(client: Any, node: Node) -> None:
    client.call("FLUSHALL")
    items = [b"%9000d" % number for number in range(1100)]
    client.call("RPUSH", "{q}", *items)
    _, *commands = RequestParser().feed(b"".join(command_steps(node.databases)))
    assert [item for command in commands for item in command[2:]] == items


def test_elements_that_do_not_compress_or_are_very_long(client: Any, node: Node) -> None:
    rng = random.Random(1)
    items = [rng.randbytes(size) for size in (10, 9000, 9000, 20_000)]
    items += [b"x" * ((1 << 20) + more) for more in (-6, -5, -4, 1)] + [b"", b"y" * 20_000]
    client.call("RPUSH", "mixed", *items, *items)
    client.call("RESTORE", "restored", 0, client.call("DUMP", "mixed"))
    node.databases[0].check()
    assert client.call("LRANGE", "restored", 0, -1) == items * 2
    assert [client.call("LPOP", "mixed") for _ in items * 2] == items * 2
