"""Sets against plain ones, over long histories: in every encoding, while the limits of encodings change."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node
from node.base.integers import parse_integer

KEYS = [b"a", b"b", b"c", b"d"]
INTEGERS = [b"%d" % number for number in (*range(-40, 90), 2**15, -(2**15) - 1, 2**31, 2**63 - 1, -(2**63))]
ARGS = [b"", b"a", b"ab", b"\xff", b"\xfe\xfd", b"a\0", b"007", b"+1", b"-0", b"9223372036854775808"]
MEMBERS = [*INTEGERS[:60], *ARGS, *(b"member:%d" % number for number in range(250)), b"x" * 64, b"x" * 300]
LIMITS = {
    b"set-max-intset-entries": [0, 5, 40, 512],
    b"set-max-listpack-entries": [0, 5, 40, 128],
    b"set-max-listpack-value": [0, 2, 64],
}


class Model:
    """A node's sets, and what they should hold."""

    def __init__(self, client: Any, node: Node, advance: Callable[[int], None], seed: int) -> None:
        self.rng = random.Random(seed)
        self.sets: dict[bytes, set[bytes]] = {}
        self._call = client.call
        self._node = node
        self._advance = advance
        self._members = self.rng.choice([INTEGERS, MEMBERS[:12], MEMBERS[:90], MEMBERS])

    def _key(self) -> bytes:
        return self.rng.choice(KEYS)

    def _some(self, most: int = 6) -> list[bytes]:
        return self.rng.choices(self._members, k=self.rng.randint(1, most))

    def _now(self, key: bytes, members: set[bytes]) -> None:
        if members:
            self.sets[key] = members
        else:
            self.sets.pop(key, None)

    def add(self) -> None:
        key, members = self._key(), self._some(self.rng.choice([1, 6, 40]))
        old = self.sets.get(key, set())
        assert self._call(b"SADD", key, *members) == len(set(members) - old)
        self._now(key, old | set(members))

    def remove(self) -> None:
        key, members = self._key(), self._some(self.rng.choice([1, 6, 40]))
        old = self.sets.get(key, set())
        assert self._call(b"SREM", key, *members) == len(set(members) & old)
        self._now(key, old - set(members))

    def move(self) -> None:
        source, target = self._key(), self._key()
        member = self._some()[0]
        is_there = member in self.sets.get(source, ())
        assert self._call(b"SMOVE", source, target, member) == is_there
        if is_there:
            self._now(source, self.sets[source] - {member})
            self._now(target, self.sets.get(target, set()) | {member})

    def pop(self) -> None:
        key, count = self._key(), self.rng.choice([1, 2, 5, 50, 100])
        old = self.sets.get(key, set())
        popped = self._call(b"SPOP", key, count)
        assert len(popped) == len(set(popped)) == min(count, len(old))
        assert set(popped) <= old
        self._now(key, old - set(popped))

    def pop_one(self) -> None:
        key = self._key()
        old = self.sets.get(key, set())
        popped = self._call(b"SPOP", key)
        assert popped in old if old else popped is None
        self._now(key, old - {popped})

    def choose(self) -> None:
        key, count = self._key(), self.rng.choice([1, 2, 5, 50, 100])
        members = self.sets.get(key, set())
        chosen = self._call(b"SRANDMEMBER", key, count)
        assert len(chosen) == len(set(chosen)) == min(count, len(members))
        repeated = self._call(b"SRANDMEMBER", key, -count)
        assert len(repeated) == (count if members else 0)
        assert {*chosen, *repeated} <= members

    def check_reads(self) -> None:
        key, members = self._key(), self._some(40)
        there = self.sets.get(key, set())
        assert self._call(b"SMISMEMBER", key, *members) == [member in there for member in members]
        assert self._call(b"SISMEMBER", key, members[0]) == (members[0] in there)
        assert self._call(b"SCARD", key) == len(there)

    def combine(self) -> None:
        keys = self.rng.choices(KEYS, k=self.rng.randint(1, 4))
        first, *others = (self.sets.get(key, set()) for key in keys)
        name, expected = self.rng.choice(
            [
                (b"SINTER", first.intersection(*others)),
                (b"SUNION", first.union(*others)),
                (b"SDIFF", first.difference(*others)),
            ]
        )
        found = self._call(name, *keys)
        assert len(found) == len(expected)
        assert set(found) == expected
        if name == b"SINTER":
            limit = self.rng.randrange(9)
            count = self._call(b"SINTERCARD", len(keys), *keys, b"LIMIT", limit)
            assert count == min(len(expected), limit or len(expected))
        if self.rng.random() < 0.3:
            target = self._key()
            assert self._call(name + b"STORE", target, *keys) == len(expected)
            self._now(target, set(expected))

    def let_expire(self) -> None:
        key = self._key()
        assert self._call(b"PEXPIRE", key, 5) == (key in self.sets)
        self._advance(9)
        self.sets.pop(key, None)

    def change_limits(self) -> None:
        name = self.rng.choice(list(LIMITS))
        self._call(b"CONFIG", b"SET", name, self.rng.choice(LIMITS[name]))

    def check(self) -> None:
        database = self._node.databases[0]
        database.check()
        for key in KEYS:
            assert set(self._call(b"SMEMBERS", key)) == self.sets.get(key, set())
        assert database.count == len(self.sets)
        for key, members in self.sets.items():
            value = database.peek(key, key_slot(key), 0)
            assert set(value) == set(value.copy()) == members
            if value.encoding() == b"intset":
                assert value.members() == sorted(members, key=int)
                assert all(parse_integer(member) is not None for member in members)


@pytest.mark.parametrize("seed", range(16))
def test_random_histories(client: Any, node: Node, advance: Callable[[int], None], seed: int) -> None:
    model = Model(client, node, advance, seed)
    often = [
        model.add,
        model.remove,
        model.move,
        model.pop_one,
        model.choose,
        model.check_reads,
        model.combine,
    ]
    for _ in range(600):
        model.rng.choice([*often, *often, model.add, model.pop, model.let_expire, model.change_limits])()
        if model.rng.random() < 0.05:
            model.check()
    model.check()


def test_members_of_any_length(client: Any, node: Node) -> None:
    """A record stores lengths in other ways from 255 and 65,536 bytes on."""
    client.call(b"CONFIG", b"SET", b"set-max-listpack-value", 1 << 20)
    sizes = [0, 1, 254, 255, 256, 65_535, 65_536, 200_000]
    for encoding in (b"listpack", b"hashtable"):
        for size in sizes:
            assert client.call(b"SADD", b"s", b"x" * size) == 1
            assert client.call(b"SADD", b"s", b"x" * size) == 0
        assert client.call(b"OBJECT", b"ENCODING", b"s") == encoding
        assert sorted(map(len, client.call(b"SMEMBERS", b"s"))) == sizes
        assert client.call(b"SINTERCARD", 2, b"s", b"s") == len(sizes)
        for size in sizes:
            assert client.call(b"SREM", b"s", b"x" * size) == 1
        client.call(b"CONFIG", b"SET", b"set-max-listpack-entries", 0)
    node.databases[0].check()
