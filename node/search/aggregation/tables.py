"""Batches of rows, stored by columns, and the order of rows.

Each row has a rank: bytes that compare as the rows are ordered. At first it is the document's key, and SORTBY
puts the encoded values in front of it. So the order is total, and is the same wherever rows are compared.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from node.base.steps import Steps
from node.search.budget import Budget
from node.search.functions import Column, bytes_of
from node.search.query.ordering import merged

BATCH = 1024
RANK, DOCUMENT, KEYS = 0, 1, 1 << 16  # the columns of a plan are numbered between the last two

STEP_BYTES = 1 << 18

Reader = Callable[[int, list[int]], Iterator[Column]]
"""Reads a column of some documents, in pieces that are each about a step's work."""


class Charge:
    """A part of a budget, released with the last reference to it. The methods raise CommandError."""

    __slots__ = ("budget", "size_bytes")

    def __init__(self, budget: Budget) -> None:
        self.budget, self.size_bytes = budget, 0

    def __del__(self) -> None:
        self.budget.release(self.size_bytes)

    def add(self, size_bytes: int) -> None:
        self.budget.charge(size_bytes)
        self.size_bytes += size_bytes

    def set(self, size_bytes: int) -> None:
        self.add(size_bytes - self.size_bytes)


class RowBatch(dict[int, Column]):
    """Columns by their numbers. The methods raise CommandError."""

    def __init__(
        self,
        rows: int,
        charge: Charge,
        columns: Iterable[tuple[int, Column]] = (),
        read: Reader | None = None,
    ) -> None:
        super().__init__()
        self.rows, self.charge, self.read = rows, charge, read
        for number, column in columns:
            self.put(number, column)

    def load(self, numbers: Iterable[int]) -> Steps[None]:
        """Reads those columns of the documents that are missing."""
        for number in numbers:
            if number not in self:
                assert self.read is not None
                column = self[number] = []
                for piece in self.read(number, self[DOCUMENT]):
                    self.charge.add(bytes_of(piece))
                    column += piece
                    yield

    def put(self, number: int, column: Column) -> None:
        self.charge.add(bytes_of(column))
        self[number] = column

    def keep(self, rows: Sequence[int]) -> Steps[None]:
        """Removes all other rows."""
        if len(rows) < self.rows:
            self.rows = len(rows)
            for number, column in self.items():
                self[number] = [column[row] for row in rows]
                yield


def ordered(items: list[Any], count: int) -> Steps[list[Any]]:
    """The smallest, sorted."""
    runs = [sorted(items[: 2 * BATCH])[:count]]
    for start in range(2 * BATCH, len(items), 2 * BATCH):
        yield
        runs.append(sorted(items[start : start + 2 * BATCH])[:count])
    return (yield from merged(runs, min(count, len(items))))
