"""Arrays against a plain dict, over long histories: small, sparse and dense, while directives change."""

import random
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node
from node.engine.arrays.object import Array

LAST = 2**64 - 2
BEGINNINGS = [[0], [0, 5000], [0, 10**6, 2**40], [LAST - 5000], [0, 4096 * 2048 - 30]]
TEXTS = [
    b"",
    b"a",
    b"007",
    b"-0",
    b"1.50",
    b"\xff",
    b"\xfd\xfe",
    b"\xfe" * 9,
    b"x" * 63,
    b"x" * 64,
    b"y" * 250,
    b"z" * 3000,
]
SHAPES = [(4096, 10, 5), (256, 3, 1), (1024, 0, 0), (65536, 256, 255)]


class Model:
    """A node's array, and what it should hold."""

    def __init__(self, client: Any, node: Node, seed: int) -> None:
        self.rng = random.Random(seed)
        self.elements: dict[int, bytes] = {}
        self._call = client.call
        self._node = node
        self._beginnings = self.rng.choice(BEGINNINGS)

    def _index(self) -> int:
        return min(
            self.rng.choice(self._beginnings) + self.rng.randrange(self.rng.choice([4, 70, 300, 5000])), LAST
        )

    def _text(self) -> bytes:
        if self.rng.random() < 0.5:
            return b"%d" % self.rng.randrange(
                -(10 ** self.rng.randrange(1, 19)), 10 ** self.rng.randrange(1, 20)
            )
        return self.rng.choice(TEXTS)

    def set_row(self) -> None:
        index = self._index()
        texts = [self._text() for _ in range(min(self.rng.choice([1, 1, 3, 100]), LAST - index + 1))]
        row = dict(enumerate(texts, index))
        assert self._call("ARSET", "a", index, *texts) == len(row.keys() - self.elements)
        self.elements |= row

    def set_some(self) -> None:
        pairs = [(self._index(), self._text()) for _ in range(self.rng.randint(1, 5))]
        args = [arg for pair in pairs for arg in pair]
        assert self._call("ARMSET", "a", *args) == len(dict(pairs).keys() - self.elements)
        self.elements.update(pairs)

    def remove_some(self) -> None:
        indices = [self._index() for _ in range(self.rng.randint(1, 20))]
        assert self._call("ARDEL", "a", *indices) == len(self.elements.keys() & set(indices))
        for index in indices:
            self.elements.pop(index, None)

    def remove_range(self) -> None:
        ends = [self._index(), self._index()]
        gone = [index for index in self.elements if min(ends) <= index <= max(ends)]
        if self.rng.random() < 0.5:  # else few would ever be left
            return
        assert self._call("ARDELRANGE", "a", *ends) == len(gone)
        for index in gone:
            del self.elements[index]

    def copy(self) -> None:
        if self.elements:
            self._call("COPY", "a", "b", "REPLACE")
            self._call("ARSET", "a", 0, "gone")
            self._call("RENAME", "b", "a")

    def reload(self) -> None:
        if self.elements:
            payload = self._call("DUMP", "a")
            self._call("RESTORE", "a", 0, payload, "REPLACE")

    def shape(self) -> None:
        for name, value in zip(
            ("slice-size", "sparse-kmax", "sparse-kmin"), self.rng.choice(SHAPES), strict=True
        ):
            self._call("CONFIG", "SET", "array-sparse-kmin", 0)
            self._call("CONFIG", "SET", f"array-{name}", value)

    def read(self) -> None:
        index, ends = self._index(), [self._index(), self._index()]
        assert self._call("ARGET", "a", index) == self.elements.get(index)
        assert self._call("ARLEN", "a") in (
            max(self.elements, default=-1) + 1,
            b"%d" % (max(self.elements, default=0) + 1),
        )
        assert self._call("ARCOUNT", "a") == len(self.elements)
        there = sorted(index for index in self.elements if min(ends) <= index <= max(ends))
        expected = [self.elements[index] for index in (there if ends[0] <= ends[1] else there[::-1])]
        assert [text for _, text in self._call("ARSCAN", "a", *ends)] == expected
        assert self._call("AROP", "a", *ends, "USED") == len(there)
        around = range(index, min(index + 20, LAST + 1))
        assert self._call("ARGETRANGE", "a", index, around[-1]) == [
            self.elements.get(each) for each in around
        ]
        assert self._call("ARMGET", "a", *around) == [self.elements.get(each) for each in around]

    def check(self) -> None:
        found = self._node.databases[0].peek(b"a", key_slot(b"a"), self._node.clock.now_ms)
        assert (found is not None) is bool(self.elements)
        if found is not None:
            assert isinstance(found, Array)
            found.check()
            assert dict(found) == self.elements


@pytest.mark.parametrize("seed", range(12))
def test_an_array_is_a_dict_of_indices(client: Any, node: Node, seed: int) -> None:
    model = Model(client, node, seed)
    steps = [
        *[model.set_row] * 4, *[model.set_some] * 3, *[model.remove_some] * 3, model.remove_range,
        model.copy, model.reload, model.shape, *[model.read] * 3,
    ]  # fmt: skip
    for step in range(400):
        model.rng.choice(steps)()
        if not step % 20:
            model.check()
    model.check()


def test_memory_and_time_depend_on_the_elements_alone(client: Any) -> None:
    """An index is not a length: each element alone in its slice takes some tens of bytes."""
    for index in range(0, LAST, LAST // 1000):
        client.call("ARSET", "far", index, "x")
        client.call("ARSET", "near", index % 1000, "x")
    assert client.call("MEMORY", "USAGE", "near") < 10_000
    assert client.call("MEMORY", "USAGE", "far") < 100_000
    assert client.call("ARDELRANGE", "far", 0, LAST) == 1001
    assert client.call("EXISTS", "far") == 0
