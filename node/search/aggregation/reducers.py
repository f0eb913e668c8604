"""The reducers of GROUPBY. Each summarizes some rows of a group, and adds summaries to the group's state.

A state, as a list, is a summary too, and survives msgpack. The result does not depend on how the rows were
divided: sums are exact until the end, and lists are sorted.
"""

import math
import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain
from typing import Any, Protocol

from node.base.steps import Steps
from node.search.aggregation.tables import BATCH, ordered
from node.search.functions import VALUE_BYTES, Column, Value, bytes_of, number_of

_SPLITTER = 2.0**27 + 1  # Dekker's: the halves of a double have exact products
_TERMS_MAX = 256

Columns = dict[int, Column]


class Reducer(Protocol):
    @property
    def inputs(self) -> Sequence[int]:
        """The numbers of the columns that it reads."""

    def start(self) -> Any: ...

    def summarize(self, columns: Columns, /) -> list[Any]:
        """Summarizes some rows of a group, given as at least one column."""

    def add(self, state: Any, summary: list[Any]) -> int:
        """Returns by about how many bytes the state has grown."""

    def result(self, state: Any) -> Steps[Value]: ...


def scalars(values: Iterable[Value]) -> Column:
    """Flattens lists into their items, and leaves out nulls."""
    found: Column = []
    for value in values:
        if isinstance(value, list | dict):
            found += scalars(value.values() if isinstance(value, dict) else value)
        elif value is not None:
            found.append(value)
    return found


def _numbers(values: Column) -> list[float]:
    try:
        sum(values)  # the quickest test that all are numbers
    except TypeError:
        return [number for number in map(number_of, values) if number is not None]
    return values


def _total(terms: Iterable[float]) -> float:
    """NaN if it overflows."""
    try:
        return math.fsum(terms)
    except OverflowError, ValueError:
        return math.nan


def _exact_sum(values: list[float]) -> list[float]:
    """A few numbers that have exactly the same sum."""
    negated: list[float] = []
    while rest := _total(chain(values, negated)):
        if not math.isfinite(rest):
            return [rest]
        negated.append(-rest)
    return [-term for term in negated]


def _moments(values: list[float]) -> list[list[float]]:
    squares: list[float] = []
    for value in values:
        high = value * _SPLITTER - (value * _SPLITTER - value)
        low = value - high
        squares += (high * high, 2 * high * low, low * low)
    return [[len(values)], values, squares]


def _deviation(*moments: list[float]) -> float:
    count, total, squares = (sum(map(Fraction, _exact_sum(terms)), Fraction()) for terms in moments)
    variance = float((squares - total * total / count) / (count - 1)) if count > 1 else 0.0
    return math.sqrt(max(variance, 0.0))  # the squares of tiny numbers are not exact


@dataclass
class Statistic:
    """A reducer that computes a statistic.

    The state is a few lists of numbers: `terms_of` gives them, and `shortened` keeps each one short.
    """

    inputs: tuple[int]
    terms_of: Callable[[list[float]], list[list[float]]]
    shortened: Callable[[list[float]], list[float]]
    of_terms: Callable[..., float]

    def start(self) -> Any:
        return self.terms_of([])

    def summarize(self, columns: Columns) -> list[Any]:
        return self.terms_of(_numbers(columns[self.inputs[0]]))

    def add(self, state: Any, summary: list[Any]) -> int:
        before = sum(map(len, state))
        for terms, more in zip(state, summary, strict=True):
            terms += more
            if len(terms) > _TERMS_MAX:
                terms[:] = self.shortened(terms)
        return VALUE_BYTES * (sum(map(len, state)) - before)

    def result(self, state: Any) -> Steps[Value]:
        yield from ()
        try:
            number = self.of_terms(*state)
        except ArithmeticError, ValueError:  # there were no numbers, or infinite ones
            return None
        return None if math.isnan(number) else number


STATISTICS: dict[bytes, Callable[[tuple[int]], Statistic]] = {
    b"SUM": lambda inputs: Statistic(inputs, lambda values: [values], _exact_sum, _total),
    b"MIN": lambda inputs: Statistic(inputs, lambda values: [values], lambda terms: [min(terms)], min),
    b"MAX": lambda inputs: Statistic(inputs, lambda values: [values], lambda terms: [max(terms)], max),
    b"STDDEV": lambda inputs: Statistic(inputs, _moments, _exact_sum, _deviation),
    b"AVG": lambda inputs: Statistic(
        inputs,
        lambda values: [[len(values)], values],
        _exact_sum,
        lambda count, terms: _total(terms) / sum(count),
    ),
}


class Count:
    inputs = ()

    def start(self) -> Any:
        return [0]

    def summarize(self, columns: Columns) -> list[Any]:
        return [len(next(iter(columns.values())))]

    def add(self, state: Any, summary: list[Any]) -> int:
        state[0] += summary[0]
        return 0

    def result(self, state: Any) -> Steps[Value]:
        yield from ()
        return float(state[0])


@dataclass
class Quantile:
    """Computes a quantile by nearest rank."""

    inputs: tuple[int]
    fraction: float

    def start(self) -> Any:
        return []

    def summarize(self, columns: Columns) -> list[Any]:
        return _numbers(columns[self.inputs[0]])

    def add(self, state: Any, summary: list[Any]) -> int:
        state += summary
        return VALUE_BYTES * len(summary)

    def result(self, state: Any) -> Steps[Value]:
        count = max(math.ceil(round(self.fraction * len(state), 6)), 1)
        values: list[float] = yield from ordered(state, count)
        return values[-1] if values else None


@dataclass
class Distinct:
    inputs: tuple[int]
    only_counts: bool

    def start(self) -> Any:
        return set()

    def summarize(self, columns: Columns) -> list[Any]:
        return scalars(columns[self.inputs[0]])

    def add(self, state: Any, summary: list[Any]) -> int:
        new = set(summary) - state
        state |= new
        return bytes_of(list(new)) + VALUE_BYTES * len(new) if new else 0

    def result(self, state: Any) -> Steps[Value]:
        count = len(state)
        kinds: dict[type, Column] = {float: [], bytes: []}
        while state:  # which also frees the values in steps
            value = state.pop()
            if not self.only_counts:
                kinds[type(value)].append(value)
            if len(state) % BATCH == BATCH - 1:
                yield
        if self.only_counts:
            return float(count)
        return (yield from ordered(kinds[float], count)) + (yield from ordered(kinds[bytes], count))


@dataclass
class First:
    """The values of the first input from `offset` to `end`, ranked by the second input, or else at random."""

    inputs: tuple[int, ...]
    offset: int
    end: int
    is_list: bool = True

    def start(self) -> Any:
        return []

    def summarize(self, columns: Columns) -> list[Any]:
        values = columns[self.inputs[0]]
        if len(self.inputs) == 1:
            entries = [[os.urandom(16), value] for value in values if value is not None]
        else:
            entries = [[rank, value] for rank, value in zip(columns[self.inputs[1]], values, strict=True)]
        return sorted(entries)[: self.end]

    def add(self, state: Any, summary: list[Any]) -> int:
        state += summary
        grown_bytes = sum(map(bytes_of, summary))
        if len(state) > 2 * self.end:
            state.sort()
            grown_bytes -= sum(map(bytes_of, state[self.end :]))
            del state[self.end :]
        return grown_bytes

    def result(self, state: Any) -> Steps[Value]:
        values: list[Value] = [value for _, value in (yield from ordered(state, self.end))[self.offset :]]
        return values if self.is_list else values[0]
