"""GROUPBY. Rows are set aside until there are many, so that a reducer is called once for many of a group."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from itertools import product
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps
from node.search.aggregation.reducers import Reducer, scalars
from node.search.aggregation.tables import BATCH, RANK, Table, rank_of
from node.search.functions import VALUE_BYTES, bytes_of, checked

WAITING_MAX = 8 * BATCH
GROUPS_OF_ROW_MAX = 1024
_STEP_GROUPS = 128


class Groups:
    """`keys` has the input and the output column of each property, and `reducers` go by their output columns.

    A group's key is a tuple of values, or the value if there is only one.
    """

    def __init__(self, keys: list[tuple[int, int]], reducers: dict[int, Reducer]) -> None:
        self._keys, self._reducers = keys, reducers
        self._inputs = {number for reducer in reducers.values() for number in reducer.inputs}
        self._waiting = Table(0)
        self._members: defaultdict[Any, list[int]] = defaultdict(list)  # rows of `_waiting`
        self._summaries: dict[Any, list[list[Any]]] = {}  # each time, one of each reducer
        self._size_bytes = 0

    def add(self, table: Table) -> Steps[None]:
        for number in (*self._inputs, *(number for number, _ in self._keys)):
            table[number]
            yield
        columns = [table[number] for number, _ in self._keys]
        first = self._waiting.rows
        self._waiting.extend(Table(table.rows, [(number, table[number]) for number in self._inputs]))
        keys = (
            columns[0] if len(columns) == 1 else zip(*columns, strict=True) if columns else [()] * table.rows
        )
        members, row = self._members, first
        try:
            for row, key in enumerate(keys, first):
                members[key].append(row)
        except TypeError:  # a list cannot be a key
            for at in range(row - first, table.rows):
                self._add_to_several(first + at, [scalars([column[at]]) or [None] for column in columns])
                if len(members) > WAITING_MAX:
                    yield from self._summarize()
                yield
        if self._waiting.rows >= WAITING_MAX:
            yield from self._summarize()
            self._waiting = Table(0)

    def export(self, _unread: Iterable[int]) -> Steps[Any]:
        yield from self._summarize()
        return [list(self._summaries), list(self._summaries.values())]

    def merge(self, part: Any) -> Steps[None]:
        for count, (key, summaries) in enumerate(zip(*part, strict=True), 1):
            self._store(key if len(self._keys) == 1 else tuple(key), summaries)
            if count % _STEP_GROUPS == 0:
                yield

    def finish(self) -> Steps[list[Table]]:
        yield from self._summarize()
        numbers = [RANK, *(number for _, number in self._keys), *self._reducers]
        tables: list[Table] = []
        while self._summaries:
            rows = []
            for _ in range(min(len(self._summaries), _STEP_GROUPS)):
                key, summaries = self._summaries.popitem()
                values = [key] if len(self._keys) == 1 else list(key)
                row: list[Any] = [rank_of(values), *values]
                for reducer, own in zip(self._reducers.values(), zip(*summaries, strict=True), strict=True):
                    row.append((yield from reducer.result(list(own))))
                rows.append(row)
            tables.append(Table(len(rows), zip(numbers, map(list, zip(*rows, strict=True)), strict=True)))
            yield
        return tables

    def _add_to_several(self, row: int, choices: list[list[Any]]) -> None:
        if math.prod(map(len, choices)) > GROUPS_OF_ROW_MAX:
            raise CommandError(b"A row belongs to more than %d groups" % GROUPS_OF_ROW_MAX)
        for key in dict.fromkeys(choices[0] if len(choices) == 1 else product(*choices)):
            self._members[key].append(row)

    def _summarize(self) -> Steps[None]:
        work = 0
        while self._members:
            key, rows = self._members.popitem()
            summaries = []
            for reducer in self._reducers.values():
                summaries.append(reducer.summarize(self._waiting, rows))
                work += len(rows) + 16
                if work > 2 * BATCH:
                    work = 0
                    yield
            self._store(key, [summaries])
            work += 16
            if work > 2 * BATCH:
                work = 0
                yield

    def _store(self, key: Any, summaries: list[list[Any]]) -> None:
        stored = self._summaries.setdefault(key, [])
        added_bytes = bytes_of(summaries) + (0 if stored else bytes_of(key) + VALUE_BYTES)
        self._size_bytes = checked(self._size_bytes + added_bytes)
        stored += summaries
