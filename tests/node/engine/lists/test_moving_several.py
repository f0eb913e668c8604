"""LMOVEM and BLMOVEM, which no peer has yet, against a model."""

import random
from typing import Any

import pytest

from transcripts import parsed


def move(
    source: list[bytes], target: list[bytes], sides: list[str], count: int, ordering: str
) -> list[bytes]:
    popped = [source.pop(0 if sides[0] == "LEFT" else -1) for _ in range(min(count, len(source)))]
    backwards = sides[1] == "LEFT" if ordering == "OBO" else sides[0] == "RIGHT"
    moved = popped[::-1] if backwards else popped
    target[:] = moved + target if sides[1] == "LEFT" else target + moved
    return moved


@pytest.mark.parametrize("length", [6, 700])
def test_a_primary_and_its_replica_follow_the_model(client: Any, replica: Any, length: int) -> None:
    rng = random.Random(length)
    client.call("CONFIG", "SET", "list-max-listpack-size", 20, "list-compress-depth", 1)
    lists = {"a": [b"%d" % n * rng.choice((0, 1, 1, 90)) for n in range(length)], "b": []}
    client.call("RPUSH", "a", *lists["a"])
    for _ in range(300):
        source, target = rng.choices("ab", k=2)
        sides = rng.choices(["LEFT", "RIGHT"], k=2)
        mode, count = rng.choice(["COUNT", "EXACTLY"]), rng.randint(1, length)
        ordering = rng.choice(["OBO", "BULK"])
        is_refused = mode == "EXACTLY" and count > len(lists[source])
        moved = move(lists[source], lists[target], sides, 0 if is_refused else count, ordering)
        assert client.call("LMOVEM", source, target, *sides, mode, count, ordering) == (moved or None)
        for each in (client, replica):
            assert {key: each.call("LRANGE", key, 0, -1) for key in lists} == lists
            assert each.call("DBSIZE") == sum(map(bool, lists.values()))


def test_a_list_that_is_moved_onto_itself_keeps_its_expiry_time(client: Any, replica: Any) -> None:
    client.call("RPUSH", "k", "a", "b", "c")
    client.call("EXPIRE", "k", 100)
    assert client.call("LMOVEM", "k", "k", "LEFT", "LEFT", "COUNT", 5, "OBO") == [b"c", b"b", b"a"]
    assert client.call("LMOVEM", "k", "k", "LEFT", "RIGHT") == [b"c"]
    for each in (client, replica):
        assert (each.call("LRANGE", "k", 0, -1), each.call("TTL", "k")) == ([b"b", b"a", b"c"], 100)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("k to UP LEFT", "ERR syntax"),
        ("k to LEFT LEFT COUNT 1", "ERR syntax"),
        ("k to LEFT LEFT SOME 1 OBO", "ERR syntax"),
        ("k to LEFT LEFT COUNT 1 ANY", "ERR syntax"),
        ("k to LEFT LEFT EXACTLY 0 OBO", "ERR count"),
        ("k text LEFT LEFT", "WRONGTYPE"),
        ("text k LEFT LEFT", "WRONGTYPE"),
    ],
)
def test_a_refused_request_moves_nothing(client: Any, arguments: str, error: str) -> None:
    client.call("RPUSH", "k", "a")
    client.call("SET", "text", "v")
    assert client.error("LMOVEM", *arguments.split()).startswith(error)
    assert client.call("LRANGE", "k", 0, -1) == [b"a"]


def test_a_blocked_move_takes_what_there_is(client: Any, new_client: Any, replica: Any) -> None:
    mover = new_client()
    assert mover.raw("BLMOVEM", "k", "to", "LEFT", "LEFT", 0, "COUNT", 5, "OBO") is None
    client.call("RPUSH", "k", "a", "b")
    assert parsed(mover.transport.sent) == [b"b", b"a"]
    for each in (client, replica):
        assert (each.call("EXISTS", "k"), each.call("LRANGE", "to", 0, -1)) == (0, [b"b", b"a"])


def test_a_waiter_for_an_exact_number_keeps_its_place_and_delays_nobody(client: Any, new_client: Any) -> None:
    three, two, one, last = waiters = [new_client() for _ in range(4)]
    three.raw("BLMOVEM", "k", "to", "LEFT", "RIGHT", 0, "EXACTLY", 3, "BULK")
    two.raw("BLMOVEM", "k", "to", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK")
    one.raw("BLPOP", "k", 0)
    last.raw("BLPOP", "k", 0)
    served = []
    for elements in ("a", "bc", "def"):
        client.call("RPUSH", "k", *elements)
        served.append([bool(each.transport.sent) for each in waiters].count(True))
    assert served == [1, 2, 3]
    assert parsed(one.transport.sent) == [b"k", b"a"]
    assert parsed(two.transport.sent) == [b"b", b"c"]
    assert parsed(three.transport.sent) == [b"d", b"e", b"f"]


def test_a_transaction_does_not_wait_for_more_elements(client: Any) -> None:
    client.call("RPUSH", "k", "a")
    client.call("MULTI")
    client.call("BLMOVEM", "k", "to", "LEFT", "LEFT", 0, "EXACTLY", 2, "OBO")
    assert client.raw("EXEC") == b"*1\r\n*-1\r\n"
    assert "negative" in client.error("BLMOVEM", "k", "to", "LEFT", "LEFT", -1)
    assert client.call("LRANGE", "k", 0, -1) == [b"a"]
