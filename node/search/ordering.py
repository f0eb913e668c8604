"""Sorting in steps: short runs are sorted at once, and then merged."""

from __future__ import annotations

from collections.abc import Sequence
from heapq import merge
from itertools import islice
from typing import Any, TypeVar

from node.base.steps import Steps
from node.search.documents import View
from node.search.hits import Hits

RowT = TypeVar("RowT", bound=Sequence[Any])

_STEP_ROWS = 2048
_STEP_HITS = 32768


def merged(runs: list[list[RowT]], count: int) -> Steps[list[RowT]]:
    """The first rows of sorted runs."""
    if len(runs) == 1:
        return runs[0][:count]
    rows: list[RowT] = []
    source = islice(merge(*runs), count)  # type: ignore[type-var]
    while batch := list(islice(source, _STEP_ROWS)):
        rows += batch
        yield
    return rows


def first_hits(
    view: View, hits: Hits, count: int, sign: float
) -> Steps[list[tuple[bool, float, bytes, int]]]:
    """See `View.first`."""
    size = _STEP_HITS if count <= _STEP_ROWS else _STEP_ROWS
    if len(hits) <= size:
        return view.first(hits, 0, size, count, sign)
    runs = []
    for start in range(0, len(hits), size):
        runs.append(view.first(hits, start, size, count, sign))
        yield
    return (yield from merged(runs, count))
