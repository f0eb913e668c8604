"""Streams and their groups against plain dicts, over long histories, with other limits on the way."""

import random
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node
from node.engine.streams.object import Stream, format_id
from seeded import slow_after

TEXTS = [b"", b"f", b"field", b"12", b"-70000", b"007", b"\xff", b"a\0b", b"v" * 64, b"w" * 5000]
STEPS = [1, 1, 1, 7, 1 << 24, 1 << 63, 1 << 64, 1 << 64, 5 << 64, (1 << 64) - 3, 1 << 100]
LAST = (1 << 128) - 1


class Model:
    """A node's stream `s`, and what it should hold."""

    def __init__(self, client: Any, node: Node, seed: int) -> None:
        self.rng = random.Random(seed)
        self.entries: dict[int, list[bytes]] = {}
        self.last_id = self.added = self.max_deleted = 0
        self._call = client.call
        self._node = node

    def _some(self) -> int:
        """An ID of an entry, or close to one."""
        id = self.rng.choice([*self.entries, self.last_id]) + self.rng.choice([0, 0, 0, 1, -1, 1 << 64])
        return min(max(id, 0), LAST)

    def _drop(self, ids: list[int]) -> None:
        for id in ids:
            del self.entries[id]

    def limit(self) -> None:
        entries, size = self.rng.choice([(0, 0), (1, 0), (3, 4096), (100, 90), (300, 0), (100, 4096)])
        self._call("CONFIG", "SET", "stream-node-max-entries", entries, "stream-node-max-bytes", size)

    def add(self) -> None:
        id = self.last_id + self.rng.choice(STEPS)
        if id > LAST - (1 << 101):
            return
        pairs = self.rng.choice([1, 1, 1, 2, 3])
        items = [arg for _ in range(pairs) for arg in (self.rng.choice(TEXTS[:3]), self.rng.choice(TEXTS))]
        assert self._call("XADD", "s", format_id(id), *items) == format_id(id)
        self.entries[id], self.last_id, self.added = items, id, self.added + 1

    def add_many(self) -> None:
        for _ in range(self.rng.randrange(200)):
            self.last_id += 1
            self._call("XADD", "s", format_id(self.last_id), "f", self.last_id % 1000)
            self.entries[self.last_id] = [b"f", b"%d" % (self.last_id % 1000)]
            self.added += 1

    def remove(self) -> None:
        ids = {self._some() for _ in range(self.rng.choice([1, 1, 40]))}
        gone = [id for id in ids if id in self.entries]
        assert self._call("XDEL", "s", *map(format_id, ids)) == len(gone)
        self._drop(gone)
        self.max_deleted = max([self.max_deleted, *gone])

    def trim(self) -> None:
        if self.rng.random() < 0.5:
            length = self.rng.randrange(len(self.entries) + 3)
            gone = sorted(self.entries)[: max(len(self.entries) - length, 0)]
            assert self._call("XTRIM", "s", "MAXLEN", length) == len(gone)
        else:
            bound = self._some()
            gone = [id for id in self.entries if id < bound]
            assert self._call("XTRIM", "s", "MINID", format_id(bound)) == len(gone)
        self._drop(gone)

    def trim_nodes(self) -> None:
        """What is left is no less than was asked for, and none of it comes before what went."""
        length = self.rng.randrange(len(self.entries) + 3)
        removed = self._call("XTRIM", "s", "MAXLEN", "~", length)
        assert len(self.entries) - removed >= min(length, len(self.entries))
        self._drop(sorted(self.entries)[:removed])

    def check_reads(self) -> None:
        low, high = self._some(), self._some()
        count = self.rng.choice([1, 2, 500])
        between = [[format_id(id), items] for id, items in sorted(self.entries.items()) if low <= id <= high]
        bounds = format_id(low), format_id(high)
        assert self._call("XRANGE", "s", *bounds, "COUNT", count) == between[:count]
        assert self._call("XREVRANGE", "s", *bounds[::-1], "COUNT", count) == between[::-1][:count]
        behind = [[format_id(id), items] for id, items in sorted(self.entries.items()) if id > low]
        read = self._call("XREAD", "COUNT", count, "STREAMS", "s", bounds[0])
        assert read == ([[b"s", behind[:count]]] if behind else None)

    def check(self) -> None:
        database = self._node.databases[0]
        database.check()
        stream = database.peek(b"s", key_slot(b"s"), 0)
        assert isinstance(stream, Stream)
        for each in (stream, stream.copy()):
            each.check()
            assert [tuple(entry) for entry in each.entries()] == sorted(self.entries.items())
            assert (each.last_id, each.max_deleted_id) == (self.last_id, self.max_deleted)
            assert (each.first_id, each.entries_added) == (min(self.entries, default=0), self.added)


@pytest.mark.parametrize("seed", slow_after(4, range(15)))
def test_random_histories(client: Any, node: Node, seed: int) -> None:
    model = Model(client, node, seed)
    model.add()
    steps = [model.add] * 6 + [model.remove, model.remove, model.check_reads, model.check_reads, model.trim]
    steps += [model.trim_nodes, model.add_many, model.limit]
    for number in range(500):
        model.rng.choice(steps)()
        if number % 50 == 0:
            model.check()
    model.check()


# Groups


Owner = tuple[bytes, int, int]
"""Consumer, time, and how often the entry was delivered."""


class Deliveries:
    """The group `g` of a stream, and who should have which entries."""

    def __init__(self, client: Any, node: Node, advance: Any, seed: int) -> None:
        self.rng = random.Random(seed)
        self.owners: dict[int, Owner] = {}
        self.ids: list[int] = []
        self.gone: set[int] = set()
        self.read = 0
        self._call = client.call
        self._node = node
        self._advance = advance

    @property
    def _now_ms(self) -> int:
        now_ms: int = self._node.clock.now_ms
        return now_ms

    def _consumer(self) -> bytes:
        return self.rng.choice([b"a", b"b", b"c", b"d" * 300])

    def _some(self) -> list[int]:
        return self.rng.sample(self.ids, min(len(self.ids), self.rng.randrange(1, 30)))

    def add(self) -> None:
        for _ in range(self.rng.randrange(1, 60)):
            self.ids.append((len(self.ids) + 1) << 64)
            self._call("XADD", "s", format_id(self.ids[-1]), "f", "v")

    def deliver(self) -> None:
        consumer, count = self._consumer(), self.rng.randrange(1, 50)
        found = self._call("XREADGROUP", "GROUP", "g", consumer, "COUNT", count, "STREAMS", "s", ">")
        news = [id for id in self.ids[self.read :] if id not in self.gone][:count]
        assert [id for id, _ in (found[0][1] if found else [])] == list(map(format_id, news))
        self.owners |= dict.fromkeys(news, (consumer, self._now_ms, 1))
        if news:
            self.read = self.ids.index(news[-1]) + 1

    def acknowledge(self) -> None:
        ids = self._some()
        assert self._call("XACK", "s", "g", *map(format_id, ids)) == sum(id in self.owners for id in ids)
        for id in ids:
            self.owners.pop(id, None)

    def claim(self) -> None:
        consumer, ids = self._consumer(), self._some()
        found = self._call("XCLAIM", "s", "g", consumer, 5, *map(format_id, ids))
        claimed = [
            id
            for id in ids
            if id in self.owners and id not in self.gone and self._now_ms - self.owners[id][1] >= 5
        ]
        assert [id for id, _ in found] == list(map(format_id, claimed))
        self.owners |= {id: (consumer, self._now_ms, self.owners[id][2] + 1) for id in claimed}
        for id in self.gone.intersection(ids):
            self.owners.pop(id, None)

    def claim_all(self) -> None:
        consumer, count = self._consumer(), self.rng.choice([1, 7, 1000])
        following, claimed, gone = self._call(
            "XAUTOCLAIM", "s", "g", consumer, 0, 0, "COUNT", count, "JUSTID"
        )
        pending = sorted(self.owners)
        assert gone == [format_id(id) for id in pending[:count] if id in self.gone]
        assert claimed == [format_id(id) for id in pending[:count] if id not in self.gone]
        assert following == (format_id(pending[count]) if len(pending) > count else b"0-0")
        for id in pending[:count]:
            _, _, times = self.owners.pop(id)
            if id not in self.gone:
                self.owners[id] = (consumer, self._now_ms, times)

    def delete(self) -> None:
        ids = self._some()[:3]
        self._call("XDEL", "s", *map(format_id, ids))
        self.gone.update(ids)

    def forget(self) -> None:
        consumer = self._consumer()
        lost = [id for id, owner in self.owners.items() if owner[0] == consumer]
        assert self._call("XGROUP", "DELCONSUMER", "s", "g", consumer) == len(lost)
        for id in lost:
            del self.owners[id]

    def check_reads(self) -> None:
        low, high = sorted(self.rng.choices(self.ids, k=2))
        consumer = self._consumer()
        reported = [
            [format_id(id), name, self._now_ms - time_ms, times]
            for id, (name, time_ms, times) in sorted(self.owners.items())
            if low <= id <= high
        ]
        bounds = format_id(low), format_id(high), 1000
        assert self._call("XPENDING", "s", "g", *bounds) == reported
        own = [each for each in reported if each[1] == consumer]
        assert self._call("XPENDING", "s", "g", *bounds, consumer) == own

    def check(self) -> None:
        stream = self._node.databases[0].peek(b"s", key_slot(b"s"), 0)
        assert isinstance(stream, Stream)
        for each in (stream, stream.copy()):
            each.check()
            assert each.groups[b"g"].pending == dict(sorted(self.owners.items()))


@pytest.mark.parametrize("seed", slow_after(4, range(10)))
def test_groups_have_what_was_delivered(client: Any, node: Node, advance: Any, seed: int) -> None:
    model = Deliveries(client, node, advance, seed)
    model.add()
    client.call("XGROUP", "CREATE", "s", "g", 0)
    steps = [
        model.add,
        model.deliver,
        model.deliver,
        model.deliver,
        model.acknowledge,
        model.claim,
        model.check_reads,
    ]
    steps += [model.claim_all, model.delete]
    for number in range(400):
        model.rng.choice(steps)()
        advance(model.rng.randrange(4))
        if number % 40 == 0:
            model.check()
            model.forget()
    model.check()


def test_thousands_are_acknowledged_in_any_order(client: Any, node: Node) -> None:
    """Many enough for chunks of pending entries to be split, joined and dropped."""
    rng = random.Random(5)
    ids = list(range(1, 5001))
    for id in ids:
        client.call("XADD", "s", f"{id}-0", "f", "v")
    client.call("XGROUP", "CREATE", "s", "g", 0)
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    for order in (ids[:700], ids[-700:][::-1], rng.sample(ids[700:-700], 3000)):
        for id in order:
            assert client.call("XACK", "s", "g", f"{id}-0") == 1
            ids.remove(id)
    assert [id for id, *_ in client.call("XPENDING", "s", "g", "-", "+", 9999)] == [
        b"%d-0" % id for id in ids
    ]
    assert client.call("XCLAIM", "s", "g", "d", 0, *[f"{id}-0" for id in range(1, 5001)], "FORCE", "JUSTID")
    stream = node.databases[0].peek(b"s", key_slot(b"s"), 0)
    stream.check()
    assert list(stream.groups[b"g"].pending) == [id << 64 for id in range(1, 5001)]


def test_lag_is_known_where_the_position_of_a_group_is_certain(client: Any) -> None:
    """As in Redis 7.4: what was deleted or trimmed unread does not count for ever."""

    def reported() -> tuple[int | None, int | None]:
        group = client.call("XINFO", "GROUPS", "s")[0]
        return group[9], group[11]

    for ms in range(1, 7):
        client.call("XADD", "s", f"{ms}-0", "f", "v")
    client.call("XGROUP", "CREATE", "s", "g", 0, "ENTRIESREAD", 0)
    read = "XREADGROUP", "GROUP", "g", "c", "NOACK", "COUNT", 1, "STREAMS", "s", ">"
    assert reported() == (0, 6)
    client.call(*read)
    assert reported() == (1, 5)
    client.call("XDEL", "s", "3-0")
    assert reported() == (1, None)  # does it count, or is it before?
    client.call(*read)
    assert reported() == (None, None)
    for _ in range(3):
        client.call(*read)
    assert reported() == (6, 0)
    client.call("XADD", "s", "7-0", "f", "v")
    client.call("XADD", "s", "8-0", "f", "v")
    assert reported() == (6, 2)
    client.call("XTRIM", "s", "MAXLEN", 1)
    assert reported() == (6, 1)


# IDs and nodes


@pytest.mark.parametrize(
    ("text", "id"),
    [
        (b"5", b"5-0"),
        (b"18446744073709551615-18446744073709551615", b"18446744073709551615-18446744073709551615"),
        (b"007-03", b"7-3"),
        (b"+7- +3", b"7-3"),
        (b"5--02", b"5-18446744073709551614"),
        (b"5-3\0rest", b"5-3"),
    ],
)
def test_ids_are_read_as_redis_does(client: Any, text: bytes, id: bytes) -> None:
    assert client.call("XADD", "s", text, "f", "v") == id


@pytest.mark.parametrize(
    "text",
    [
        b"", b"-", b"+", b"x", b"5-", b"-5", b"5--5", b"5-x", b"1-2-3", b"1.5", b"5 ", b"5-5-*",
        b"18446744073709551616", b"5-18446744073709551616", b"0" * 128, b"\xb2", b"5-1_0",
    ],
)  # fmt: skip
def test_what_is_no_id_is_refused(client: Any, text: bytes) -> None:
    assert client.error("XADD", "s", text, "f", "v").startswith("ERR Invalid stream ID")


def test_the_next_id_is_of_now_but_never_before_the_last(client: Any, node: Node) -> None:
    now_ms = node.clock.now_ms
    client.call("XADD", "s", "5-9", "f", "v")
    assert client.call("XADD", "s", "5-*", "f", "v") == b"5-10"
    assert client.call("XADD", "s", "*", "f", "v") == b"%d-0" % now_ms
    client.call("XADD", "s", f"{now_ms + 9}-{(1 << 64) - 1}", "f", "v")
    assert client.call("XADD", "s", "*", "f", "v") == b"%d-0" % (now_ms + 10)


@pytest.mark.parametrize(
    ("bases", "nodes"), [([], 1), ([5], 2), ([5, 6], 4), ([5, 1 << 127], 5), ([1, 256, 257], 7)]
)
def test_nodes_of_the_radix_tree(client: Any, bases: list[int], nodes: int) -> None:
    """Worked out by hand: stretches, forks and leaves. tests/compat compares more with redis-server."""
    client.call("CONFIG", "SET", "stream-node-max-entries", 1)
    client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    for base in bases:
        client.call("XADD", "s", format_id(base), "f", "v")
    assert client.call("XINFO", "STREAM", "s")[5] == nodes


def test_a_stream_is_small_in_memory(client: Any, node: Node) -> None:
    for number in range(20_000):
        client.call("XADD", "s", f"{1_700_000_000_000 + number}-0", "temperature", number % 50)
    stream = node.databases[0].peek(b"s", key_slot(b"s"), 0)
    assert stream.memory_bytes(0) < 20_000 * 16
    assert 0.8 < stream.memory_bytes() / stream.memory_bytes(0) < 1.5
