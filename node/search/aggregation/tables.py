"""Batches of rows, stored by columns, and the order of rows.

Each row has a rank: bytes that compare as the rows are ordered. At first it is the document's key, and SORTBY
puts the encoded values in front of it. So the order is total, and is the same wherever rows are compared.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from node.base.steps import Steps
from node.search.functions import Column, Value, bytes_of, checked
from node.search.ordering import merged

BATCH = 1024
RANK, DOCUMENT = 0, 1

_UNCOUNTED_COLUMNS = 8  # so few copies of stored values are not worth the time to measure them
_INVERTED = bytes(reversed(range(256)))
_pack_double = struct.Struct(">d").pack


class Table(dict[int, Column]):
    """Columns by their numbers. `read` gives a column of the documents, when it is first needed."""

    def __init__(
        self,
        rows: int,
        columns: Iterable[tuple[int, Column]] = (),
        read: Callable[[int, list[int]], Column] | None = None,
    ) -> None:
        super().__init__(columns)
        self.rows = rows
        self.read = read
        self._added_bytes = 0

    def __missing__(self, number: int) -> Column:
        assert self.read is not None
        column = self[number] = self.read(number, self[DOCUMENT])
        if len(self) > _UNCOUNTED_COLUMNS:
            self.put(number, column)
        return column

    def put(self, number: int, column: Column) -> None:
        """Raises CommandError."""
        self._added_bytes = checked(self._added_bytes + bytes_of(column))
        self[number] = column

    def picked(self, rows: Sequence[int]) -> Steps[Table]:
        table = Table(len(rows), (), self.read)
        table._added_bytes = self._added_bytes
        for number, column in self.items():
            table[number] = [column[row] for row in rows]
            yield
        return table

    def extend(self, other: Table) -> None:
        for number, column in other.items():
            self.setdefault(number, []).extend(column)
        self.rows += other.rows
        self.read = other.read


def rank_of(value: Value) -> bytes:
    """Numbers, then text, then lists, then null. No rank is the start of another."""
    if isinstance(value, float):
        if value < 0:
            return b"\1" + _pack_double(-value).translate(_INVERTED)
        return b"\2" + _pack_double(value + 0.0)  # -0 becomes 0
    if isinstance(value, bytes):
        return b"\3%b\0\0" % value.replace(b"\0", b"\0\1")
    if value is None:
        return b"\xff"
    return b"\4%b\0" % b"".join(map(rank_of, value.values() if isinstance(value, dict) else value))


def ranks_of(column: Column, is_descending: bool) -> list[bytes]:
    """Null is last in both directions."""
    if is_descending:
        return [b"\xff" if value is None else rank_of(value).translate(_INVERTED) for value in column]
    return list(map(rank_of, column))


def ordered(items: list[Any], count: int) -> Steps[list[Any]]:
    """The smallest, sorted."""
    runs = [sorted(items[: 2 * BATCH])[:count]]
    for start in range(2 * BATCH, len(items), 2 * BATCH):
        yield
        runs.append(sorted(items[start : start + 2 * BATCH])[:count])
    return (yield from merged(runs, min(count, len(items))))
