"""Sorted sets against a plain dict, over long histories: small, big, and growing from one to the other."""

import random
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node

Entry = tuple[float, bytes]

MEMBERS = [
    b"",
    b"a",
    b"ab",
    b"b",
    b"\xff",
    b"\xfe\xfd",
    b"a\0",
    *(b"m%d" % number for number in range(300)),
    b"x" * 300,
]
SCORES = [0, 1, 1, 2, -3, 0.5, 40_000, -3e9, float("inf"), float("-inf")]


class Model:
    """A node's sorted set `z`, and what it should hold."""

    def __init__(self, client: Any, node: Node, seed: int) -> None:
        self.rng = random.Random(seed)
        self.scores: dict[bytes, float] = {}
        self._call = client.call
        self._node = node
        self._members = MEMBERS[: self.rng.choice([8, 40, len(MEMBERS)])]

    @property
    def entries(self) -> list[Entry]:
        return sorted((score, member) for member, score in self.scores.items())

    def _some(self) -> list[bytes]:
        return self.rng.sample(self._members, self.rng.randrange(1, min(6, len(self._members))))

    def _as_reply(self, entries: list[Entry]) -> list[bytes]:
        return [member for _, member in entries]

    def add(self) -> None:
        given = {member: self.rng.choice(SCORES) for member in self._some()}
        args = [arg for member, score in given.items() for arg in (repr(float(score)).encode(), member)]
        new = sum(member not in self.scores for member in given)
        assert self._call(b"ZADD", b"z", *args) == new
        self.scores |= {member: float(score) for member, score in given.items()}

    def add_greater(self) -> None:
        member, score = self.rng.choice(self._members), float(self.rng.choice(SCORES))
        old = self.scores.get(member)
        changes = old is None or score > old
        assert self._call(b"ZADD", b"z", b"GT", b"CH", repr(score).encode(), member) == changes
        if changes:
            self.scores[member] = score

    def increment(self) -> None:
        member = self.rng.choice(self._members)
        total = self.scores.get(member, 0.0) + 1.5
        assert float(self._call(b"ZINCRBY", b"z", b"1.5", member)) == total
        self.scores[member] = total

    def remove(self) -> None:
        members = self._some()
        there = [member for member in members if member in self.scores]
        assert self._call(b"ZREM", b"z", *members) == len(there)
        for member in there:
            del self.scores[member]

    def remove_range(self) -> None:
        size = len(self.scores)
        start = self.rng.randrange(size + 1)
        stop = self.rng.randrange(start, min(size, start + 5) + 1)
        gone = self.entries[start:stop]
        assert self._call(b"ZREMRANGEBYRANK", b"z", start, stop - 1 if stop else -size - 1) == len(gone)
        for _, member in gone:
            del self.scores[member]

    def pop(self) -> None:
        least = self.rng.random() < 0.5
        expected = (self.entries if least else self.entries[::-1])[:2]
        found = self._call(b"ZPOPMIN" if least else b"ZPOPMAX", b"z", b"2")
        assert found[::2] == self._as_reply(expected)
        for _, member in expected:
            del self.scores[member]

    def check_reads(self) -> None:
        """All that reads, of a few members and a range."""
        entries, scores = self.entries, self.scores
        for member in self._some():
            rank = self._call(b"ZRANK", b"z", member)
            assert rank == (entries.index((scores[member], member)) if member in scores else None)
        low, high = sorted((float(self.rng.choice(SCORES)), float(self.rng.choice(SCORES))))
        between = [entry for entry in entries if low < entry[0] <= high]
        bounds = b"(" + repr(low).encode(), repr(high).encode()
        assert self._call(b"ZCOUNT", b"z", *bounds) == len(between)
        assert self._call(b"ZRANGE", b"z", *bounds, b"BYSCORE") == self._as_reply(between)
        assert self._call(b"ZREVRANGEBYSCORE", b"z", *bounds[::-1], b"LIMIT", 1, 3) == self._as_reply(
            between[::-1][1:4]
        )
        assert self._call(b"ZREVRANGE", b"z", 0, 4) == self._as_reply(entries[::-1][:5])
        sample = self._call(b"ZRANDMEMBER", b"z", 7)
        assert len(set(sample)) == min(7, len(entries))
        assert set(sample) <= set(scores)

    def check(self) -> None:
        database = self._node.databases[0]
        assert database.count == bool(self.scores)
        database.check()
        if self.scores:
            value = database.peek(b"z", key_slot(b"z"), 0)
            assert value.entries() == self.entries
            assert value.copy().entries() == self.entries


@pytest.mark.parametrize("seed", range(12))
def test_random_histories(client: Any, node: Node, seed: int) -> None:
    model = Model(client, node, seed)
    steps = [
        model.add,
        model.add,
        model.add_greater,
        model.increment,
        model.remove,
        model.remove_range,
        model.pop,
        model.check_reads,
    ]
    for _ in range(400):
        model.rng.choice(steps)()
    model.check()


def test_thousands_of_members_in_any_order(client: Any, node: Node) -> None:
    """Many enough for chunks to be split and joined, and their ranks to be counted from either end."""
    rng = random.Random(5)
    scores = {b"%d" % number: float(rng.randrange(500)) for number in range(6000)}
    for member, score in scores.items():
        client.call(b"ZADD", b"z", score, member)
    for member in rng.sample(list(scores), 4500):
        client.call(b"ZREM", b"z", member)
        del scores[member]
    entries = sorted((score, member) for member, score in scores.items())
    assert client.call(b"ZRANGE", b"z", 0, -1) == [member for _, member in entries]
    assert [client.call(b"ZRANK", b"z", member) for _, member in entries] == list(range(len(entries)))
    assert client.call(b"ZREMRANGEBYRANK", b"z", 100, -101) == len(entries) - 200
    assert client.call(b"ZCARD", b"z") == 200
    node.databases[0].check()
