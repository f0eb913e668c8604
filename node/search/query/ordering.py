"""Sorting in steps: short runs are sorted at once, and then merged.

A *rank* is bytes that sort as a value does.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from heapq import merge
from itertools import islice
from typing import Any, TypeVar

from node.base.steps import Steps
from node.search.index.documents import View
from node.search.index.hits import Hits

RowT = TypeVar("RowT", bound=Sequence[Any])

_STEP_ROWS = 2048
_STEP_HITS = 32768
_INVERTED = bytes(reversed(range(256)))
_pack_double = struct.Struct(">d").pack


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


def rank_of(value: Any) -> bytes:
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


def ranks_of(column: list[Any], is_descending: bool) -> list[bytes]:
    """Null is last in both directions."""
    if is_descending:
        return [b"\xff" if value is None else rank_of(value).translate(_INVERTED) for value in column]
    return list(map(rank_of, column))
