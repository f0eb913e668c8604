"""GROUPBY. Rows are set aside until there are many, so that a reducer is called once for many of a group."""

import math
from collections import defaultdict, deque
from collections.abc import Iterable
from itertools import islice, product, repeat
from sys import getsizeof
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps, drained
from node.search.aggregation.reducers import Reducer, scalars
from node.search.aggregation.tables import BATCH, RANK, Charge, RowBatch
from node.search.budget import Budget
from node.search.functions import VALUE_BYTES, Column, bytes_of
from node.search.query.ordering import rank_of

WAITING_MAX = 32 * BATCH
_WAITING_BYTES_MAX = 4 << 20
GROUPS_OF_ROW_MAX = 1024
_POINTER_BYTES = 10  # in a list that has room to grow
_STEP_GROUPS, _SUMMARY_ITEMS = 128, 512
_STEP_WORK, _GROUP_WORK = 2048, 16  # in rows


class Groups:
    """The GROUPBY stage.

    `keys` has the input and the output column of each property, and `reducers` go by their output columns.

    A group's key is a tuple of values, or the value if there is only one.
    """

    def __init__(self, keys: list[tuple[int, int]], reducers: dict[int, Reducer], budget: Budget) -> None:
        self._keys, self._reducers = keys, reducers
        self._inputs = list({number for reducer in reducers.values() for number in reducer.inputs})
        self._waiting: defaultdict[Any, Column] = defaultdict(list)  # the inputs of one row after another
        self._states: dict[Any, list[Any]] = {}  # one for each reducer
        self._charge, self._waiting_charge = Charge(budget), Charge(budget)
        self._waiting_rows = 0
        starts = [reducer.start() for reducer in reducers.values()]
        self._states_bytes = sum(getsizeof(state) + bytes_of(state) for state in starts)

    def add(self, table: RowBatch) -> Steps[None]:
        yield from table.load([*(number for number, _ in self._keys), *self._inputs])
        columns = [table[number] for number, _ in self._keys]
        for number in self._inputs:
            self._waiting_charge.add(bytes_of(table[number]))
            yield
        inputs = [table[number] for number in self._inputs] or [[None] * table.rows]
        waiting, known = self._waiting, len(self._waiting)
        try:
            groups = list(map(waiting.__getitem__, _rows_of(columns) if columns else repeat((), table.rows)))
        except TypeError:  # a list cannot be a key
            for at, row in enumerate(zip(*inputs, strict=True)):
                self._add_to_several(row, [scalars([column[at]]) or [None] for column in columns])
                if self._waiting_rows >= WAITING_MAX:
                    yield from self._summarize()
                yield
        else:
            add = list.append if len(inputs) == 1 else list.extend
            deque(map(add, groups, _rows_of(inputs), strict=False), maxlen=0)  # a loop that runs in C
            self._waiting_rows += table.rows
        if len(waiting) > known:
            new = list(islice(reversed(waiting), len(waiting) - known))
            self._waiting_charge.add(bytes_of(new) + 3 * VALUE_BYTES * len(new))
        self._waiting_charge.add(_POINTER_BYTES * table.rows)
        if self._waiting_rows >= WAITING_MAX or self._waiting_charge.size_bytes > _WAITING_BYTES_MAX:
            yield from self._summarize()

    def export(self, _unread: Iterable[int], charge: Charge) -> Steps[Any]:
        yield from self._summarize()
        part = []
        while self._states:
            key, states = self._states.popitem()
            part.append((key, list(map(list, states))))
            if len(part) % _STEP_GROUPS == 0 or sum(map(len, states)) > _GROUP_WORK:
                yield
        size_bytes = self._charge.size_bytes
        self._charge.set(0)
        charge.add(size_bytes)
        return part

    def merge(self, part: Any) -> Steps[None]:
        for done, (key, summaries) in enumerate(drained(part), 1):
            states = self._states_of(key if len(self._keys) == 1 else tuple(key))
            for reducer, state, summary in zip(self._reducers.values(), states, summaries, strict=True):
                while len(summary) > _SUMMARY_ITEMS:  # a long one is a list of values
                    self._charge.add(reducer.add(state, summary[-_SUMMARY_ITEMS:]))
                    del summary[-_SUMMARY_ITEMS:]
                    yield
                self._charge.add(reducer.add(state, summary))
                if len(summary) > _GROUP_WORK:
                    yield
            if done % _STEP_GROUPS == 0:
                yield

    def finish(self) -> Steps[list[RowBatch]]:
        yield from self._summarize()
        numbers = [RANK, *(number for _, number in self._keys), *self._reducers]
        tables: list[RowBatch] = []
        while self._states:
            rows, left = [], len(self._states)
            for _ in range(min(len(self._states), _STEP_GROUPS)):
                key, states = self._states.popitem()
                values = [key] if len(self._keys) == 1 else list(key)
                row: list[Any] = [rank_of(values), *values]
                for reducer, state in zip(self._reducers.values(), states, strict=True):
                    row.append((yield from reducer.result(state)))
                    if len(state) > _GROUP_WORK:
                        yield
                rows.append(row)
            self._charge.set(self._charge.size_bytes * len(self._states) // left)
            columns = zip(numbers, map(list, zip(*rows, strict=True)), strict=True)
            tables.append(RowBatch(len(rows), Charge(self._charge.budget), columns))
            yield
        return tables

    def _add_to_several(self, row: tuple[Any, ...], choices: list[list[Any]]) -> None:
        if math.prod(map(len, choices)) > GROUPS_OF_ROW_MAX:
            raise CommandError(b"A row belongs to more than %d groups" % GROUPS_OF_ROW_MAX)
        for key in dict.fromkeys(choices[0] if len(choices) == 1 else product(*choices)):
            self._waiting[key] += row
            self._waiting_rows += 1

    def _summarize(self) -> Steps[None]:
        numbers, work = self._inputs or [RANK], 0
        width = len(numbers)
        while self._waiting:
            key, values = self._waiting.popitem()
            states = self._states_of(key)
            for start in range(0, len(values), BATCH * width):
                end = min(start + BATCH * width, len(values))
                columns = {number: values[at:end:width] for at, number in enumerate(numbers, start)}
                for reducer, state in zip(self._reducers.values(), states, strict=True):
                    self._charge.add(reducer.add(state, reducer.summarize(columns)))
                    work += (end - start) // width + _GROUP_WORK
                    if work > _STEP_WORK:
                        work = 0
                        yield
            if len(self._waiting) % _STEP_GROUPS == 0:
                yield
        self._waiting_rows = 0
        self._waiting_charge.set(0)

    def _states_of(self, key: Any) -> list[Any]:
        states = self._states.get(key)
        if states is None:
            states = self._states[key] = [reducer.start() for reducer in self._reducers.values()]
            self._charge.add(bytes_of(key) + 3 * VALUE_BYTES + self._states_bytes)
        return states


def _rows_of(columns: list[Column]) -> Iterable[Any]:
    """Tuples, or the values if there is only one column."""
    return columns[0] if len(columns) == 1 else zip(*columns, strict=True)
