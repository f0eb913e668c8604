"""The reducers of GROUPBY. Each summarizes some rows of a group, and computes its result from all summaries.

The result does not depend on how the rows were divided: sums are exact until the end, and lists are sorted.
Summaries survive msgpack.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain
from operator import itemgetter
from typing import Any, Protocol

from node.base.steps import Steps
from node.search.aggregation.tables import Table, ordered, rank_of
from node.search.functions import Column, Value, is_all, number_of

_SPLITTER = 2.0**27 + 1  # Dekker's: the halves of a double have exact products
_FEW = 4


class Reducer(Protocol):
    @property
    def inputs(self) -> Sequence[int]:
        """The numbers of the columns that it reads."""

    def summarize(self, table: Table, rows: list[int], /) -> Any: ...

    def result(self, summaries: list[Any]) -> Steps[Value]: ...


def scalars(values: Iterable[Value]) -> Column:
    """Lists are replaced by their items, and nulls are left out."""
    found: Column = []
    for value in values:
        if isinstance(value, list | dict):
            found += scalars(value.values() if isinstance(value, dict) else value)
        elif value is not None:
            found.append(value)
    return found


def _numbers(column: Column, rows: list[int]) -> list[float]:
    values = [column[row] for row in rows]
    if is_all(float, values):
        return values
    return [number for number in map(number_of, values) if number is not None]


def _total(terms: Iterable[float]) -> float:
    """NaN if it overflows."""
    try:
        return math.fsum(terms)
    except (OverflowError, ValueError):
        return math.nan


def _exact_sum(values: list[float]) -> list[float]:
    """A few numbers that have exactly the same sum."""
    if len(values) <= _FEW:
        return values
    negated: list[float] = []
    while rest := _total(chain(values, negated)):
        if not math.isfinite(rest):
            return [rest]
        negated.append(-rest)
    return [-term for term in negated]


def _moments(values: list[float]) -> Any:
    squares: list[float] = []
    for value in values:
        high = value * _SPLITTER - (value * _SPLITTER - value)
        low = value - high
        squares += (high * high, 2 * high * low, low * low)
    return len(values), _exact_sum(values), _exact_sum(squares)


def _average(summaries: list[Any]) -> float:
    count = sum(count for count, _ in summaries)
    return _total(term for _, terms in summaries for term in terms) / count if count else math.nan


def _deviation(summaries: list[Any]) -> float:
    counts, sums, squares = zip(*summaries, strict=True)
    if (count := sum(counts)) < 2:
        return 0.0
    try:
        total, of_squares = (sum(map(Fraction, chain(*terms)), Fraction()) for terms in (sums, squares))
        return math.sqrt(max(of_squares - total * total / count, 0) / (count - 1))
    except (OverflowError, ValueError):
        return math.nan


def _extreme(best: Callable[..., float]) -> tuple[Callable[..., Any], Callable[..., float]]:
    return lambda values: values and [best(values)], lambda lists: best(chain(*lists), default=math.nan)


STATISTICS: dict[bytes, tuple[Callable[[list[float]], Any], Callable[[list[Any]], float]]] = {
    b"SUM": (_exact_sum, lambda summaries: _total(chain(*summaries))),
    b"AVG": (lambda values: (len(values), _exact_sum(values)), _average),
    b"STDDEV": (_moments, _deviation),
    b"MIN": _extreme(min),
    b"MAX": _extreme(max),
}


class Count:
    inputs = ()

    def summarize(self, _table: Table, rows: list[int]) -> Any:
        return len(rows)

    def result(self, summaries: list[Any]) -> Steps[Value]:
        yield from ()
        return float(sum(summaries))


@dataclass
class Statistic:
    inputs: tuple[int]
    of_numbers: Callable[[list[float]], Any]
    of_summaries: Callable[[list[Any]], float]

    def summarize(self, table: Table, rows: list[int]) -> Any:
        return self.of_numbers(_numbers(table[self.inputs[0]], rows))

    def result(self, summaries: list[Any]) -> Steps[Value]:
        yield from ()
        number = self.of_summaries(summaries)
        return None if math.isnan(number) else number


@dataclass
class Quantile:
    """By nearest rank."""

    inputs: tuple[int]
    fraction: float

    def summarize(self, table: Table, rows: list[int]) -> Any:
        return _numbers(table[self.inputs[0]], rows)

    def result(self, summaries: list[Any]) -> Steps[Value]:
        values: list[float] = yield from ordered(list(chain(*summaries)))
        return values[max(math.ceil(round(self.fraction * len(values), 6)) - 1, 0)] if values else None


@dataclass
class Distinct:
    inputs: tuple[int]
    only_counts: bool

    def summarize(self, table: Table, rows: list[int]) -> Any:
        return list(set(scalars(map(table[self.inputs[0]].__getitem__, rows))))

    def result(self, summaries: list[Any]) -> Steps[Value]:
        distinct: set[Any] = set()
        for summary in summaries:
            distinct.update(summary)
            yield
        return float(len(distinct)) if self.only_counts else (yield from ordered(list(distinct), rank_of))


@dataclass
class First:
    """The values of the first input from `start` to `end`, ranked by the second input, or else at random."""

    inputs: tuple[int, ...]
    start: int
    end: int
    is_list: bool = True

    def summarize(self, table: Table, rows: list[int]) -> Any:
        values = table[self.inputs[0]]
        if len(self.inputs) == 1:
            entries = [(os.urandom(8), values[row]) for row in rows if values[row] is not None]
        else:
            ranks = table[self.inputs[1]]
            entries = [(ranks[row], values[row]) for row in rows]
        return sorted(entries, key=itemgetter(0))[: self.end]

    def result(self, summaries: list[Any]) -> Steps[Value]:
        entries = yield from ordered(list(chain(*summaries)), itemgetter(0))
        values: list[Value] = [value for _, value in entries[self.start : self.end]]
        return values if self.is_list else values[0]
