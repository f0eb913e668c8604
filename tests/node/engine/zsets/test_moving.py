"""ZMOVE, BZMOVE and ZMOVEMEMBER, which no peer has yet, against a model."""

import random
from typing import Any

import pytest

from transcripts import parsed

Scores = dict[bytes, int]


def ordered(scores: Scores) -> list[bytes]:
    return sorted(scores, key=lambda member: (scores[member], member))


def selection(rng: random.Random, source: Scores, target: Scores, size: int) -> tuple[str, list, list[bytes]]:
    """A command, its arguments after the keys, and the members that it moves."""
    count, low = rng.randint(1, size), rng.randint(0, 9)
    limit = rng.choice([[], ["COUNT", count]])
    kind = rng.choice(["MIN", "MAX", "BYSCORE", "NX", "XX", ""])
    if kind in ("MIN", "MAX"):
        return (
            "ZMOVE",
            [kind, *limit],
            ordered(source)[:: 1 if kind == "MIN" else -1][: count if limit else 1],
        )
    if kind == "BYSCORE":
        within = [member for member in ordered(source) if low < source[member] <= low + 4]
        return "ZMOVE", [kind, f"({low}", low + 4, *limit], within[: count if limit else None]
    named = [b"%d" % rng.randrange(size) for _ in range(count)]
    moved = [m for m in dict.fromkeys(named) if m in source and kind != ("NX" if m in target else "XX")]
    return "ZMOVEMEMBER", [*kind.split(), "MEMBERS", count, *named], moved


@pytest.mark.parametrize("size", [6, 200])
def test_a_primary_and_its_replica_follow_the_model(client: Any, replica: Any, size: int) -> None:
    rng = random.Random(size)
    sets: dict[str, Scores] = {"a": {}, "b": {}}
    for _ in range(100):
        source, target = rng.choices("ab", k=2)
        added = {b"%d" % rng.randrange(size): rng.randint(0, 9) for _ in range(size // 2)}
        client.call("ZADD", source, *(each for member in added for each in (added[member], member)))
        sets[source] |= added
        command, arguments, moved = selection(rng, sets[source], sets[target], size)
        scores = {member: sets[source].pop(member) for member in moved if source != target}
        sets[target] |= scores
        expected = [[member, b"%d" % score] for member, score in scores.items()]
        assert client.call(command, source, target, *arguments) == (expected or None)
        for each in (client, replica):
            assert each.call("DBSIZE") == sum(map(bool, sets.values()))
            for key, members in sets.items():
                listed = [part for member in ordered(members) for part in (member, b"%d" % members[member])]
                assert each.call("ZRANGE", key, 0, -1, "WITHSCORES") == listed


def test_a_blocked_move_wakes_the_next(client: Any, new_client: Any, replica: Any) -> None:
    first, second = new_client(), new_client()
    assert second.raw("BZMOVE", "b", "c", "MIN", 0) is None
    assert first.raw("BZMOVE", "a", "b", "MAX", 0, "COUNT", 5) is None
    client.call("ZADD", "a", 1, "x", "inf", "y")
    assert parsed(first.transport.sent) == [[b"y", b"inf"], [b"x", b"1"]]
    assert parsed(second.transport.sent) == [[b"x", b"1"]]
    assert [replica.call("ZRANGE", key, 0, -1) for key in "abc"] == [[], [b"y"], [b"x"]]


def test_the_type_of_the_destination_matters_only_with_a_source(client: Any, new_client: Any) -> None:
    client.call("SET", "text", "v")
    assert client.raw("ZMOVE", "a", "text", "MIN") == b"*-1\r\n"
    assert client.raw("ZMOVEMEMBER", "a", "text", "MEMBERS", 1, "x") == b"*-1\r\n"
    waiter = new_client()
    assert waiter.raw("BZMOVE", "a", "text", "MIN", 0) is None
    client.call("ZADD", "a", 1, "x")
    assert waiter.transport.sent.startswith(b"-WRONGTYPE")
    assert client.call("ZCARD", "a") == 1


def test_a_move_that_cannot_succeed_does_not_block(client: Any) -> None:
    assert client.raw("BZMOVE", "a", "a", "MIN", 0) == b"*-1\r\n"
    client.call("MULTI")
    client.call("BZMOVE", "a", "b", "MIN", 0)
    assert client.raw("EXEC") == b"*1\r\n*-1\r\n"


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ("ZMOVE k to LEFT", "ERR syntax"),
        ("ZMOVE k to MIN COUNT", "ERR syntax"),
        ("ZMOVE k to MIN COUNT 0", "ERR count should be greater than 0"),
        ("ZMOVE k to BYSCORE 1", "ERR syntax"),
        ("ZMOVE k to BYSCORE nan 2", "ERR min or max is not a float"),
        ("ZMOVE k text MIN", "WRONGTYPE"),
        ("ZMOVE text k MIN", "WRONGTYPE"),
        ("BZMOVE k to BYSCORE 0 9", "ERR syntax"),
        ("BZMOVE k to MIN -1", "ERR timeout is negative"),
        ("ZMOVEMEMBER k to NX XX MEMBERS 1 a", "ERR XX and NX"),
        ("ZMOVEMEMBER k to NX MEMBERS 0", "ERR Number of members must be a positive"),
        ("ZMOVEMEMBER k to NX NX NX", "ERR syntax"),
        ("ZMOVEMEMBER k to MEMBERS 2 a", "ERR The `nummembers`"),
        ("ZMOVEMEMBER k text MEMBERS 1 a", "WRONGTYPE"),
    ],
)
def test_a_refused_request_moves_nothing(client: Any, request_: str, error: str) -> None:
    client.call("ZADD", "k", 1, "a")
    client.call("SET", "text", "v")
    assert client.error(*request_.split()).startswith(error)
    assert (client.call("ZRANGE", "k", 0, -1), client.call("EXISTS", "to")) == ([b"a"], 0)
