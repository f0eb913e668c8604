"""The stages that look at one row at a time, and LIMIT."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import compress, repeat
from operator import add
from typing import Any, Protocol

from node.base.steps import Steps
from node.search.aggregation.tables import BATCH, DOCUMENT, RANK, Table, ordered
from node.search.expressions import Expression
from node.search.functions import Column, Value, bytes_of, checked
from node.search.query.ordering import ranks_of

Record = dict[bytes, Value]


class Stage(Protocol):
    def run(self, table: Table) -> Steps[Table]:
        """May change `table`."""


class Collector(Protocol):
    """A stage that needs all rows. It gets either tables, or the parts that other collectors exported."""

    def add(self, table: Table) -> Steps[None]: ...

    def export(self, unread: Iterable[int], /) -> Steps[Any]:
        """`unread` are the columns of the documents, which only this node can read."""

    def merge(self, part: Any) -> Steps[None]: ...

    def finish(self) -> Steps[list[Table]]: ...


@dataclass
class Apply:
    """Without a `target`, it is a FILTER."""

    expression: Expression
    inputs: dict[bytes, int]
    target: int | None

    def run(self, table: Table) -> Steps[Table]:
        columns = {}
        for name, number in self.inputs.items():
            columns[name] = table[number]
            yield
        results = yield from self.expression.evaluate(columns, table.rows)
        if self.target is None:
            return (yield from table.picked(list(compress(range(table.rows), results))))
        table.put(self.target, results)
        return table


@dataclass
class Sort:
    """Only computes ranks. `by` has columns, each with whether it is descending."""

    by: list[tuple[int, bool]]
    target: int = RANK

    def run(self, table: Table) -> Steps[Table]:
        ranks = table[RANK]
        for number, is_descending in reversed(self.by):
            ranks = list(map(add, ranks_of(table[number], is_descending), ranks))
            table.put(self.target, ranks)
            yield
        return table


@dataclass
class Layout:
    """What a row shows. `optional` columns are left out where they are null. `contents` is for LOAD *."""

    columns: dict[bytes, int]
    optional: frozenset[int]
    contents: int | None

    def records(self, table: Table) -> Iterator[Record]:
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

    def run(self, table: Table) -> Steps[Table]:
        records: Column = []
        for record in self.layout.records(table):
            records.append(record)
            if len(records) % 64 == 0:
                yield
        table.put(self.target, records)
        return table


class Limit:
    """The rows from `start` to `end`, in order. It holds about twice `end` rows at most."""

    def __init__(self, start: int, end: int) -> None:
        self._start, self._end = start, end
        self._kept = Table(0)
        self._kept_bytes = 0
        self._worst: bytes | None = None if end else b""

    def add(self, table: Table) -> Steps[None]:
        ranks, worst = table[RANK], self._worst
        if worst is not None:
            table = yield from table.picked([row for row, rank in enumerate(ranks) if rank < worst])
        yield from self._keep(table)
        if self._kept.rows > 2 * self._end:
            for best in (yield from self._cut(0)):
                yield from self._keep(best)
            self._worst = self._kept[RANK][-1]

    def export(self, unread: Iterable[int]) -> Steps[Any]:
        part, size_bytes = [], 0
        for table in (yield from self._cut(0, sorts=False)):
            columns = []
            for number in {*table, *unread} - {DOCUMENT}:
                columns.append((number, table[number]))
                size_bytes = checked(size_bytes + bytes_of(table[number]))
                yield
            part.append((table.rows, columns))
        return part

    def merge(self, part: Any) -> Steps[None]:
        for rows, columns in part:
            yield from self.add(Table(rows, columns))

    def finish(self) -> Steps[list[Table]]:
        return self._cut(self._start)

    def _keep(self, table: Table) -> Steps[None]:
        for column in table.values():
            self._kept_bytes = checked(self._kept_bytes + bytes_of(column))
            yield
        self._kept.extend(table)

    def _cut(self, start: int, *, sorts: bool = True) -> Steps[list[Table]]:
        """Takes all rows away, and returns the best. Without `sorts`, they may be in any order."""
        kept, self._kept, self._kept_bytes = self._kept, Table(0), 0
        if not kept.rows:
            return []
        rows = list(range(kept.rows))
        if sorts or kept.rows > self._end:
            best = yield from ordered(list(zip(kept[RANK], rows, strict=True)), self._end)
            rows = [row for _, row in best[start:]]
        tables = []
        for at in range(0, len(rows), BATCH):
            tables.append((yield from kept.picked(rows[at : at + BATCH])))  # noqa: PERF401
        return tables
