"""The stages that look at one row at a time, and LIMIT."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import chain, compress, islice, repeat
from operator import add, itemgetter
from typing import Any, Protocol

from node.base.steps import Steps, drained
from node.search.aggregation.tables import BATCH, DOCUMENT, RANK, STEP_BYTES, Charge, Reader, RowBatch
from node.search.budget import Budget
from node.search.expressions import Expression
from node.search.functions import VALUE_BYTES, Column, Value, bytes_of
from node.search.query.ordering import ranks_of

Record = dict[bytes, Value]


class Stage(Protocol):
    @property
    def reads(self) -> Iterable[int]:
        """The numbers of the columns that must be loaded for it."""

    def run(self, table: RowBatch) -> Steps[None]:
        """Changes `table`."""


class Collector(Protocol):
    """A stage that needs all rows. It gets either tables, or the parts that other collectors exported."""

    def add(self, table: RowBatch) -> Steps[None]: ...

    def export(self, unread: Iterable[int], charge: Charge, /) -> Steps[Any]:
        """Exports the collected rows for another node.

        `unread` are columns of the documents, which only this node can read. `charge` gets the size.
        """

    def merge(self, part: Any) -> Steps[None]:
        """Empties `part`."""

    def finish(self) -> Steps[list[RowBatch]]: ...


@dataclass
class Apply:
    """The APPLY stage, or without a `target` FILTER."""

    expression: Expression
    inputs: dict[bytes, int]
    target: int | None

    @property
    def reads(self) -> Iterable[int]:
        return self.inputs.values()

    def run(self, table: RowBatch) -> Steps[None]:
        columns = {name: table[number] for name, number in self.inputs.items()}
        results = yield from self.expression.evaluate(columns, table.rows, Charge(table.charge.budget).set)
        if self.target is None:
            yield from table.keep(list(compress(range(table.rows), results)))
        else:
            table.put(self.target, results)


@dataclass
class Sort:
    """The SORTBY stage, which only computes ranks. `by` has columns, each with whether it is descending."""

    by: list[tuple[int, bool]]
    target: int = RANK

    @property
    def reads(self) -> Iterable[int]:
        return [RANK, *(number for number, _ in self.by)]

    def run(self, table: RowBatch) -> Steps[None]:
        ranks = table[RANK]
        for number, is_descending in reversed(self.by):
            ranks = list(map(add, ranks_of(table[number], is_descending), ranks, strict=False))
            table.put(self.target, ranks)
            yield


@dataclass
class Layout:
    """What a row shows. `optional` columns are left out where they are null. `contents` is for LOAD *."""

    columns: dict[bytes, int]
    optional: frozenset[int]
    contents: int | None

    @property
    def reads(self) -> Iterable[int]:
        return [*self.columns.values(), *([] if self.contents is None else [self.contents])]

    def records(self, table: RowBatch) -> Iterator[Record]:
        optional = [name for name, number in self.columns.items() if number in self.optional]
        contents = repeat(None, table.rows) if self.contents is None else table[self.contents]
        for pairs, *values in zip(contents, *map(table.__getitem__, self.columns.values()), strict=True):
            record = dict(zip(self.columns, values, strict=True))
            for name in optional:
                if record[name] is None:
                    del record[name]
            yield dict(zip(pairs[::2], pairs[1::2], strict=True)) | record if pairs else record


@dataclass
class Pack:
    """Makes one value of each row, for COLLECT."""

    layout: Layout
    target: int

    @property
    def reads(self) -> Iterable[int]:
        return self.layout.reads

    def run(self, table: RowBatch) -> Steps[None]:
        records: Column = []
        for record in self.layout.records(table):
            records.append(record)
            if len(records) % 64 == 0:
                yield
        table.put(self.target, records)


class Limit:
    """The rows from `start` to `end`, in order. It holds about twice `end` rows at most, in sorted runs.

    Given `needed`, it drops all other columns.
    """

    def __init__(self, start: int, end: int, budget: Budget, needed: Collection[int] | None = None) -> None:
        self._start, self._end, self._budget, self._needed = start, end, budget, needed
        self._runs: list[list[tuple[Any, ...]]] = []
        self._numbers: list[int] = []  # of the values in a row; the first is RANK
        self._read: Reader | None = None
        self._rows = 0
        self._charge = Charge(budget)
        self._worst: bytes | None = None if end else b""

    def add(self, table: RowBatch) -> Steps[None]:
        yield from table.load([RANK])
        if (worst := self._worst) is not None:
            yield from table.keep([row for row, rank in enumerate(table[RANK]) if rank < worst])
        if not table.rows:
            return
        if not self._numbers:
            needed = table.keys() if self._needed is None else {RANK, DOCUMENT, *self._needed}
            self._numbers, self._read = sorted(table.keys() & needed), table.read
        self._runs.append(sorted(self._held_rows(table), key=itemgetter(0)))
        yield
        if self._rows > 2 * self._end:
            best: list[tuple[Any, ...]] = []
            for kept in drained((yield from self._cut(0))):
                best += self._held_rows(kept)
                yield
            self._runs, self._worst = [best], best[-1][0]

    def export(self, unread: Iterable[int], charge: Charge) -> Steps[Any]:
        part = []
        for table in drained((yield from self._cut(0, sorts=self._rows > self._end))):
            yield from table.load(unread)
            size_bytes = table.charge.size_bytes
            table.charge.set(0)
            charge.add(size_bytes)
            del table[DOCUMENT]
            size = max(table.rows * STEP_BYTES // size_bytes, 1)
            for at in range(0, table.rows, size):
                columns = [(number, column[at : at + size]) for number, column in table.items()]
                part.append((min(size, table.rows - at), columns))
            yield
        return part

    def merge(self, part: Any) -> Steps[None]:
        for rows, columns in drained(part):
            yield from self.add(RowBatch(rows, Charge(self._budget), columns))
            yield

    def finish(self) -> Steps[list[RowBatch]]:
        return self._cut(self._start)

    def _held_rows(self, table: RowBatch) -> Iterator[tuple[Any, ...]]:
        columns = [table[number] for number in self._numbers]
        self._charge.add(sum(map(bytes_of, columns)) + VALUE_BYTES * table.rows)
        self._rows += table.rows
        return zip(*columns, strict=True)

    def _cut(self, start: int, *, sorts: bool = True) -> Steps[list[RowBatch]]:
        """Takes all rows away, and returns the best. Without `sorts`, they may be in any order."""
        runs, total, self._runs, self._rows = list(map(drained, self._runs)), self._rows, [], 0
        row_bytes = self._charge.size_bytes // max(total, 1)
        size = min(max(STEP_BYTES // (row_bytes + 1), 1), BATCH)
        rows: Iterator[tuple[Any, ...]] = iter(merge(*runs, key=itemgetter(0)) if sorts else chain(*runs))
        tables, end = [], min(total, self._end)
        for at in range(0, end, size):
            batch = list(islice(rows, min(size, end - at)))[max(start - at, 0) :]
            self._charge.add(-row_bytes * min(size, end - at))
            if batch:
                columns = zip(self._numbers, map(list, zip(*batch, strict=True)), strict=True)
                tables.append(RowBatch(len(batch), Charge(self._budget), columns, self._read))
            yield
        rows = chain(*runs)
        while list(islice(rows, size)):
            yield
        self._charge.set(0)
        return tables
