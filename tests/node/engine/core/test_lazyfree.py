"""Large values go in slices, whatever takes them away; small ones at once."""

from collections.abc import Callable
from typing import Any

import pytest

from node.engine.core import lazyfree, memory

MEMBERS = 20_000

pytestmark = pytest.mark.usefixtures("nothing_waits")


def _args(kind: str, start: int) -> list[str | int]:
    """A command that adds a thousand elements from `start` on to the key `k`."""
    members = [f"member:{number}" for number in range(start, start + 1000)]
    if kind == "set":
        return ["SADD", "k", *members]
    if kind == "hash":
        fields = [arg for name in members for arg in (name, "v" * 9)]
        return ["HSETEX", "k", "EX", 1000, "FIELDS", 1000, *fields]
    if kind == "zset":
        return ["ZADD", "k", *(arg for at, name in enumerate(members, start) for arg in (at, name))]
    if kind == "list":
        return ["RPUSH", "k", *(name * 20 for name in members)]
    return ["ARMSET", "k", *(arg for at, name in enumerate(members, start) for arg in (at, name))]


def fill(client: Any, kind: str) -> None:
    for start in range(0, MEMBERS, 1000):
        if kind == "stream":
            for _ in range(1000):
                client.call("XADD", "k", "*", "field", "x" * 100)
        elif kind == "vectorset":
            for number in range(start // 4, start // 4 + 250):
                client.call("VADD", "k", "VALUES", 2, number, 1, f"member:{number}")
        else:
            client.call(*_args(kind, start))


def pieces() -> int:
    """Frees all that waits; how many pieces it was."""
    count = 1
    while lazyfree.free_for(0):
        count += 1
    return count


@pytest.mark.costly
@pytest.mark.parametrize("kind", ["set", "hash", "zset", "list", "array", "stream", "vectorset"])
def test_every_type_goes_in_slices_and_entirely(client: Any, kind: str) -> None:
    client.call("SET", "{k}small", "x")  # the slot's table stays
    before = memory.in_use()[0]
    fill(client, kind)
    assert client.call("TYPE", "k").decode() == kind
    assert client.call("UNLINK", "k") == 1
    assert lazyfree.pending() == 1
    assert pieces() > 1
    assert (lazyfree.pending(), lazyfree.freed()) == (0, 1)
    assert memory.in_use()[0] == before


@pytest.mark.costly
@pytest.mark.parametrize(
    "args",
    [
        ["DEL", "k"],
        ["SET", "k", "x"],
        ["RENAME", "other", "k"],
        ["SINTERSTORE", "k", "other", "other"],
        ["COPY", "other", "k", "REPLACE"],
        ["PEXPIREAT", "k", "1"],
        ["SDIFFSTORE", "k", "other", "other"],
        ["FLUSHALL"],
        ["FLUSHDB", "ASYNC"],
    ],
)
def test_nobody_waits_whatever_takes_a_value_away(client: Any, node: Any, args: list[str]) -> None:
    fill(client, "set")
    client.call("SADD", "other", "a")
    client.call(*args)
    assert node.lazyfree.pending >= 1
    rounds = 1
    while node.lazyfree.work(0):
        rounds += 1
    assert rounds > 3


def test_an_expired_value_too(client: Any, node: Any, advance: Callable[[int], None]) -> None:
    fill(client, "set")
    client.call("PEXPIRE", "k", 10)
    advance(20)
    assert node.databases[0].expire_due(node.clock.now_ms, 10) == 1
    assert lazyfree.pending() == 1


def test_a_string_is_given_back_a_megabyte_at_a_time(client: Any) -> None:
    client.call("SETRANGE", "k", 20 << 20, "x")
    client.call("DEL", "k")
    assert pieces() > 15


def test_all_keys_of_a_slot_go_in_slices(client: Any, node: Any) -> None:
    for number in range(5000):
        client.call("SET", f"{{slot}}{number}", "x")
    client.call("FLUSHALL", "ASYNC")
    rounds = 1
    while node.lazyfree.work(0):
        assert node.lazyfree.pending == 5000
        rounds += 1
    assert rounds > 4
    assert (node.lazyfree.pending, node.lazyfree.freed) == (0, 5000)


def test_a_command_frees_little_of_many_values(client: Any) -> None:
    members = [f"member:{number}" for number in range(800)]
    for key in range(100):
        client.call("SADD", key, *members)
    client.call("UNLINK", *range(100))
    assert 80 <= lazyfree.pending() < 100


@pytest.mark.parametrize(
    ("directive", "args"),
    [
        ("lazyfree-lazy-user-del", ["DEL", "k"]),
        ("lazyfree-lazy-server-del", ["SET", "k", "x"]),
        ("lazyfree-lazy-user-flush", ["FLUSHALL"]),
        ("lazyfree-lazy-expire", ["GET", "k"]),
    ],
)
def test_directives_have_it_freed_at_once(
    client: Any, node: Any, advance: Callable[[int], None], directive: str, args: list[str]
) -> None:
    client.call("CONFIG", "SET", directive, "no")
    fill(client, "set")
    if args[0] == "GET":
        client.call("PEXPIRE", "k", 10)
        advance(20)
    client.call(*args)
    assert node.lazyfree.is_idle
    client.call("CONFIG", "SET", directive, "yes")


def test_unlink_waits_for_nothing_whatever_del_does(client: Any) -> None:
    client.call("CONFIG", "SET", "lazyfree-lazy-user-del", "no")
    fill(client, "set")
    client.call("UNLINK", "k")
    assert lazyfree.pending() == 1
    client.call("CONFIG", "SET", "lazyfree-lazy-user-del", "yes")
