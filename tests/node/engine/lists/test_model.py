"""Lists against plain lists, over long histories: small, big, and growing from one to the other."""

import random
from bisect import bisect
from typing import Any

import pytest

import listpacks
from gossip.slots import key_slot
from node.app.node import Node
from node.base.size_limits import DEFAULT, Limits
from node.engine.lists.object import List

ITEMS = [b"a", b"b", b"", b"\xff", b"\xfe\xfd", b"7", b"-4096", b"x" * 254, b"x" * 255, b"y" * 300]
LONG_ITEMS = [*ITEMS, b"z" * 3000, b"z" * 5000, b"z" * 20_000]
NUMBERS = [b"%d" % number for number in range(60)]


class Model:
    """A node's list `l`, and what it should hold. Steps are large enough to make and empty many chunks."""

    def __init__(self, client: Any, node: Node, seed: int) -> None:
        self.rng = random.Random(seed)
        self.items: list[bytes] = []
        self._call = client.call
        self._node = node
        self._choice = self.rng.choice([ITEMS, LONG_ITEMS, NUMBERS])

    def _some(self) -> list[bytes]:
        return self.rng.choices(self._choice, k=self.rng.choice([1, 1, 2, 5, 5, 300]))

    def _one(self) -> bytes:
        return self.rng.choice(self._choice)

    def _count(self) -> int:
        return self.rng.choice([1, 1, 2, 5, 40, 400])

    def _index(self) -> int:
        return self.rng.randrange(-len(self.items) - 2, len(self.items) + 2)

    def push(self) -> None:
        items = self._some()
        if self.rng.random() < 0.5:
            self.items += items
            assert self._call(b"RPUSH", b"l", *items) == len(self.items)
        else:
            self.items[:0] = items[::-1]
            assert self._call(b"LPUSH", b"l", *items) == len(self.items)

    def pop(self) -> None:
        left, count = self.rng.random() < 0.5, self._count()
        name = b"LPOP" if left else b"RPOP"
        if count == 1:
            expected = self.items[0 if left else -1] if self.items else None
            assert self._call(name, b"l") == expected
        else:
            many = self.items[:count] if left else self.items[::-1][:count]
            assert self._call(name, b"l", count) == (many or None)
        self.items = self.items[count:] if left else self.items[: max(len(self.items) - count, 0)]

    def trim(self) -> None:
        size = len(self.items)
        first = self.rng.choice([0, 0, self.rng.randrange(size + 1) // 3])
        last = self.rng.choice([size - 1, size - 2, size - 1 - self.rng.randrange(size + 1) // 3])
        if last >= 0:
            assert self._call(b"LTRIM", b"l", first, last) == b"OK"
            self.items = self.items[first : last + 1]

    def set_one(self) -> None:
        if self.items:
            index = self.rng.randrange(-len(self.items), len(self.items))
            self.items[index] = self._one()
            assert self._call(b"LSET", b"l", index, self.items[index]) == b"OK"

    def insert(self) -> None:
        pivot, item, behind = self._one(), self._one(), self.rng.random() < 0.5
        there = pivot in self.items
        if there:
            self.items.insert(self.items.index(pivot) + behind, item)
        expected = len(self.items) if there else -1 if self.items else 0
        assert self._call(b"LINSERT", b"l", b"AFTER" if behind else b"BEFORE", pivot, item) == expected

    def remove(self) -> None:
        item, count = self._one(), self.rng.choice([0, 1, -1, 3, -3, 50, -50])
        found = [index for index, one in enumerate(self.items) if one == item]
        gone = set(found[:count] if count > 0 else found[count:])
        assert self._call(b"LREM", b"l", count, item) == len(gone)
        self.items = [one for index, one in enumerate(self.items) if index not in gone]

    def move(self) -> None:
        """Within the list."""
        if self.items:
            from_left, to_left = self.rng.random() < 0.5, self.rng.random() < 0.5
            sides = [b"LEFT" if left else b"RIGHT" for left in (from_left, to_left)]
            item = self.items.pop(0 if from_left else -1)
            self.items.insert(0 if to_left else len(self.items), item)
            assert self._call(b"LMOVE", b"l", b"l", *sides) == item

    def check_reads(self) -> None:
        size, index, item = len(self.items), self._index(), self._one()
        assert self._call(b"LLEN", b"l") == size
        assert self._call(b"LINDEX", b"l", index) == (self.items[index] if -size <= index < size else None)
        start = self.rng.randrange(size + 1)
        assert self._call(b"LRANGE", b"l", start, start + 300) == self.items[start : start + 301]
        assert self._call(b"LRANGE", b"l", -start - 1, -1) == self.items[-start - 1 :]
        found = [position for position, one in enumerate(self.items) if one == item]
        assert self._call(b"LPOS", b"l", item, b"COUNT", 0) == found
        assert self._call(b"LPOS", b"l", item, b"RANK", -2, b"COUNT", 3) == found[::-1][1:4]
        near = [position for position in found if position < 9]
        assert self._call(b"LPOS", b"l", item, b"MAXLEN", 9, b"COUNT", 2) == near[:2]

    def change_limits(self) -> None:
        limit = self.rng.choice([-2, -2, -1, -5, 4, 200])
        assert self._call(b"CONFIG", b"SET", b"list-max-listpack-size", limit) == b"OK"

    def expire(self) -> None:
        """A list whose time is over is not there."""
        if self.items and self.rng.random() < 0.1:
            assert self._call(b"PEXPIRE", b"l", 10) == 1
            self._node.clock.now_ms += 11
            self.items = []
            self.rng.choice([self.push, self.pop, self.set_one, self.insert, self.remove, self.check_reads])()

    def check(self) -> None:
        database = self._node.databases[0]
        assert database.count == bool(self.items)
        database.check()
        if self.items:
            value = database.peek(b"l", key_slot(b"l"), 0)
            assert list(value) == self.items
            copy = value.copy()
            copy.check()
            assert list(copy) == self.items
            assert copy.encoding() == value.encoding()


@pytest.mark.costly
@pytest.mark.parametrize(("seed", "depth"), list(enumerate([0] * 24 + [1] * 8 + [2] * 4)))
def test_random_histories(client: Any, node: Node, seed: int, depth: int) -> None:
    client.call(b"CONFIG", b"SET", b"list-compress-depth", depth)
    model = Model(client, node, seed)
    steps = [
        model.push, model.push, model.push, model.pop, model.trim, model.set_one, model.insert, model.insert,
        model.remove, model.move, model.check_reads, model.change_limits, model.expire,
    ]  # fmt: skip
    for number in range(500):
        model.rng.choice(steps)()
        if number % 10 == 0:
            model.check_reads()
            model.check()
    model.check_reads()
    model.check()


def test_a_queue_of_many(client: Any, node: Node) -> None:
    """What comes at one end and goes at the other, in both directions."""
    for push, pop in ((b"RPUSH", b"LPOP"), (b"LPUSH", b"RPOP")):
        sent = received = 0
        for burst in (3000, 10, 5000, 8000, 1):
            for _ in range(burst):
                client.call(push, b"q", b"element:%d" % sent)
                sent += 1
            for _ in range(min(burst, 4000)):
                assert client.call(pop, b"q") == b"element:%d" % received
                received += 1
            node.databases[0].check()
        assert client.call(pop, b"q", 10_000) == [b"element:%d" % n for n in range(received, sent)]
        assert client.call(b"EXISTS", b"q") == 0


# Encodings


def _pushed(items: list[bytes], limits: Limits) -> List:
    value = List.from_items([], limits)
    for item in items:
        value.push_right([item], limits)
    value.check()
    return value


@pytest.mark.parametrize("item", [b"element", b"%d" % 2**40, b"7", b"", b"x" * 200, b"x" * 300, b"\xff" * 9])
@pytest.mark.parametrize("size", [-1, -2, -3])
def test_a_list_grows_into_a_quicklist_where_redis_has_it_so(item: bytes, size: int) -> None:
    """A listpack takes an element when its bytes and those of the element together are within the limit."""
    limits = Limits(list_max_listpack_size=size)
    limit = {-1: 4096, -2: 8192, -3: 16384}[size]
    count = bisect(range(limit), limit - len(item), key=lambda count: len(listpacks.encode([item] * count)))
    items = [item] * count
    assert _pushed(items, limits).encoding() == b"listpack"
    assert _pushed([*items, item], limits).encoding() == b"quicklist"


def test_a_limit_of_elements(client: Any) -> None:
    client.call(b"CONFIG", b"SET", b"list-max-listpack-size", 10)
    client.call(b"RPUSH", b"l", *[b"x"] * 10)
    assert client.call(b"OBJECT", b"ENCODING", b"l") == b"listpack"
    client.call(b"LPUSH", b"l", b"x")
    while client.call(b"LLEN", b"l") > 5:
        assert client.call(b"OBJECT", b"ENCODING", b"l") == b"quicklist"
        client.call(b"LPOP", b"l")
    assert client.call(b"OBJECT", b"ENCODING", b"l") == b"listpack"
    client.call(b"RPUSH", b"long", b"x" * 9000)
    assert client.call(b"OBJECT", b"ENCODING", b"long") == b"quicklist"


def test_a_quicklist_shrinks_to_a_listpack_at_half_the_limit(client: Any) -> None:
    items = [b"element:%04d" % number for number in range(2000)]
    client.call(b"RPUSH", b"l", *items)
    while client.call(b"OBJECT", b"ENCODING", b"l") == b"quicklist":
        assert client.call(b"RPOP", b"l") == items.pop()
    assert len(listpacks.encode(items)) <= 4096 < len(listpacks.encode([*items, b"element:0000"]))


@pytest.mark.parametrize(
    ("items", "encoding"),
    [
        ([b"x" * 98] * 81, b"listpack"),
        ([b"x" * 98] * 82, b"quicklist"),
        ([b"1"] * 4000, b"listpack"),
        ([b"x" * 9000], b"quicklist"),
        ([], b"listpack"),
    ],
)
def test_encodings_of_loaded_lists(items: list[bytes], encoding: bytes) -> None:
    value = List.from_items(items, DEFAULT)
    value.check()
    assert value.encoding() == encoding
    assert list(value) == items


@pytest.mark.parametrize("node_size", [-5, -3, -2, -1, 2, 1000])
@pytest.mark.parametrize(
    "sizes", [(9000, 1, 1), (1, 9000, 1), (1, 1, 9000), (9000, 9000), (8192, 1), (8193,)]
)
def test_long_elements_and_their_neighbours_are_saved(
    client: Any, node_size: int, sizes: tuple[int, ...]
) -> None:
    items = [bytes([65 + index]) * size for index, size in enumerate(sizes)]
    client.call(b"CONFIG", b"SET", b"list-max-listpack-size", node_size)
    client.call(b"RPUSH", b"l", *items)
    client.call(b"RESTORE", b"copy", 0, client.call(b"DUMP", b"l"))
    assert client.call(b"LRANGE", b"copy", 0, -1) == items


def test_lists_are_compact() -> None:
    value = List.from_items([b"element:%d" % number for number in range(100_000)], DEFAULT)
    assert 1_380_000 < value.memory_bytes() < 1_450_000
    long = List.from_items([b"x" * 1000] * 1000, DEFAULT)
    assert 1_000_000 < long.memory_bytes() < 1_030_000
    assert List.from_items([b"element:%d" % number for number in range(10)], DEFAULT).memory_bytes() == 0


def test_a_list_is_compact_again_that_was_thinned_out_or_had_long_elements(client: Any) -> None:
    client.call(b"RPUSH", b"thinned", *[b"%d" % (number % 10) for number in range(20_000)])
    for digit in range(1, 10):
        assert client.call(b"LREM", b"thinned", 0, digit) == 2000
    client.call(b"RPUSH", b"long", *[b"x" * 5000] * 2000)
    for index in range(2000):
        client.call(b"LSET", b"long", index, b"0")
    client.call(b"RPUSH", b"new", *[b"0"] * 2000)
    compact = client.call(b"MEMORY", b"USAGE", b"new")
    for name in (b"thinned", b"long"):
        assert client.call(b"LRANGE", name, 0, -1) == [b"0"] * 2000
        assert client.call(b"MEMORY", b"USAGE", name) < 1.5 * compact


def test_elements_are_found_by_their_index_among_a_million() -> None:
    value = List.from_items([b"%d" % number for number in range(1_000_000)], DEFAULT)
    slots = [0, 1, 254, 255, 256, 499_999, 500_000, 777_777, 999_998, 999_999]
    assert [value.slice(position, position + 1) for position in slots] == [
        [b"%d" % position] for position in slots
    ]
