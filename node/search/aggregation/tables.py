"""Batches of rows, stored by columns, and the order of rows.

Each row has a rank: bytes that compare as the rows are ordered. At first it is the document's key, and SORTBY
puts the encoded values in front of it. So the order is total, and is the same wherever rows are compared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from node.base.steps import Steps
from node.search.functions import Column, bytes_of, checked
from node.search.query.ordering import merged

BATCH = 1024
RANK, DOCUMENT = 0, 1

_UNCOUNTED_COLUMNS = 8  # so few copies of stored values are not worth the time to measure them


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


def ordered(items: list[Any], count: int) -> Steps[list[Any]]:
    """The smallest, sorted."""
    runs = [sorted(items[: 2 * BATCH])[:count]]
    for start in range(2 * BATCH, len(items), 2 * BATCH):
        yield
        runs.append(sorted(items[start : start + 2 * BATCH])[:count])
    return (yield from merged(runs, min(count, len(items))))
