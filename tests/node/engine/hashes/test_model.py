"""Hashes against a plain dict, over long histories: small, big, with expiry times, under changing limits."""

import random
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node

FIELDS = [
    b"",
    b"a",
    b"ab",
    b"\xff",
    b"a\0",
    *(b"f%d" % number for number in range(300)),
    b"x" * 300,
]
VALUES = [b"", b"1", b"-7", b"f1", b"\xfe\xfd\xff", b"v" * 60, b"w" * 254, b"w" * 255, b"w" * 70_000]


class Model:
    """A node's hash `h`, and what it should hold: values, and expiry times where there are any."""

    def __init__(self, client: Any, node: Node, seed: int) -> None:
        self.rng = random.Random(seed)
        self.values: dict[bytes, bytes] = {}
        self.expiries: dict[bytes, int] = {}
        self._call = client.call
        self._node = node
        self._fields = FIELDS[: self.rng.choice([7, 40, len(FIELDS)])]
        self._values = VALUES[: self.rng.choice([5, 6, len(VALUES)])]
        self._call(b"CONFIG", b"SET", b"hash-max-listpack-entries", self.rng.choice([4, 32, 512]))

    def _some(self) -> list[bytes]:
        return self.rng.sample(self._fields, self.rng.randrange(1, min(6, len(self._fields))))

    def _forget(self, fields: list[bytes]) -> None:
        for field in fields:
            self.values.pop(field, None)
            self.expiries.pop(field, None)

    def set(self) -> None:
        given = {field: self.rng.choice(self._values) for field in self._some()}
        args = [arg for pair in given.items() for arg in pair]
        assert self._call(b"HSET", b"h", *args) == len(given.keys() - self.values.keys())
        self._forget(list(given))
        self.values |= given

    def count(self) -> None:
        field = self.rng.choice(self._fields)
        old = self.values.get(field, b"0")
        if old in (b"0", b"1", b"-7") or old.isdigit():
            total = int(old) + 1000
            assert self._call(b"HINCRBY", b"h", field, 1000) == total
            self.values[field] = b"%d" % total

    def remove(self) -> None:
        fields = self._some()
        assert self._call(b"HDEL", b"h", *fields) == len(self.values.keys() & set(fields))
        self._forget(fields)

    def take(self) -> None:
        fields = self._some()
        found = self._call(b"HGETDEL", b"h", b"FIELDS", len(fields), *fields)
        assert found == [self.values.get(field) for field in fields]
        self._forget(fields)

    def time(self) -> None:
        fields, ttl_ms = self._some(), self.rng.choice([1, 3, 10, 10, 1000])
        replies = self._call(b"HPEXPIRE", b"h", ttl_ms, b"FIELDS", len(fields), *fields)
        assert replies == [1 if field in self.values else -2 for field in fields]
        at = self._node.clock.now_ms + ttl_ms
        self.expiries |= {field: at for field in fields if field in self.values}

    def persist(self) -> None:
        fields = self._some()
        self._call(b"HPERSIST", b"h", b"FIELDS", len(fields), *fields)
        for field in fields:
            self.expiries.pop(field, None)

    def wait(self) -> None:
        self._node.clock.now_ms += self.rng.randrange(5)
        if self.rng.random() < 0.5:
            self._node.cron.expire(1.0)
        self._forget([field for field, at in self.expiries.items() if at <= self._node.clock.now_ms])

    def check_reads(self) -> None:
        """All that reads."""
        fields = self._some()
        assert self._call(b"HMGET", b"h", *fields) == [self.values.get(field) for field in fields]
        assert self._call(b"HGET", b"h", fields[0]) == self.values.get(fields[0])
        assert self._call(b"HLEN", b"h") == len(self.values)
        assert set(self._call(b"HKEYS", b"h")) == set(self.values)
        assert sorted(self._call(b"HVALS", b"h")) == sorted(self.values.values())
        for count in (3, 50):
            drawn = self._call(b"HRANDFIELD", b"h", count)
            assert len(set(drawn)) == min(count, len(self.values))
            assert set(drawn) <= set(self.values)
        assert set(self._call(b"HRANDFIELD", b"h", -9)) <= set(self.values)
        left = self._call(b"HPEXPIRETIME", b"h", b"FIELDS", len(fields), *fields)
        assert left == [self.expiries.get(field, -1 if field in self.values else -2) for field in fields]

    def scan(self) -> None:
        found, cursor = {}, b"0"
        while True:
            cursor, some = self._call(b"HSCAN", b"h", cursor, b"COUNT", 7)
            found |= dict(zip(some[::2], some[1::2], strict=True))
            if cursor == b"0":
                break
        assert found == self.values

    def restore(self) -> None:
        payload = self._call(b"DUMP", b"h")
        if payload is not None:
            self._call(b"RESTORE", b"h", 0, payload, b"REPLACE")
            self._call(b"COPY", b"h", b"other", b"REPLACE")
            self._call(b"RENAME", b"other", b"h")

    def check(self) -> None:
        database = self._node.databases[0]
        database.check()
        value = database.peek(b"h", key_slot(b"h"), self._node.clock.now_ms)
        fields = {} if value is None else {name: (text, at) for name, text, at in value.fields()}
        assert fields == {field: (text, self.expiries.get(field, 0)) for field, text in self.values.items()}


@pytest.mark.parametrize("seed", range(16))
def test_random_histories(client: Any, node: Node, seed: int) -> None:
    node.clock.is_stopped = True
    model = Model(client, node, seed)
    steps = [
        model.set,
        model.set,
        model.set,
        model.count,
        model.remove,
        model.take,
        model.check_reads,
        model.scan,
    ]
    if seed % 2:
        steps += [model.time, model.persist, model.wait]
    steps.append(model.restore)
    for _ in range(300):
        model.rng.choice(steps)()
    model.check_reads()  # nothing is left whose time is over
    model.check()


def test_a_command_removes_what_it_names_of_very_many_expired_fields(client: Any, node: Node) -> None:
    """And a thousand others; the rest is hidden, and removed in the background."""
    fields = [b"f%d" % number for number in range(5000)]
    client.call(b"HSET", b"h", b"stays", b"1", *(arg for field in fields for arg in (field, b"5")))
    client.call(b"HPEXPIRE", b"h", 10, b"FIELDS", len(fields), *fields)
    node.clock.now_ms += 10
    assert client.call(b"HINCRBY", b"h", fields[-1], 1) == 1
    assert client.call(b"HPEXPIRETIME", b"h", b"FIELDS", 2, fields[-1], fields[-2]) == [-1, -2]
    assert client.call(b"HSETNX", b"h", fields[-2], b"new") == 1
    assert client.call(b"HLEN", b"h") == 3
    assert len(node.databases[0].peek(b"h", key_slot(b"h"), 0)) > 1000
    assert client.call(b"HRANDFIELD", b"h") in (b"stays", fields[-1], fields[-2])
    assert set(client.call(b"HKEYS", b"h")) == {b"stays", fields[-1], fields[-2]}
    node.databases[0].check()
