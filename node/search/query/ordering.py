"""Sorting in steps: the first rows of a stream of matches, and the merging of sorted runs.

A *rank* is bytes that sort as a value does.
"""

import struct
from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Any

from node.base.steps import Steps
from node.search.index.documents import View
from node.search.index.hits import Hits
from node.search.index.reading import strings_bytes
from node.search.index.schema import FieldType
from node.search.query.selection import Selection
from node.search.query.top import TopRows

Ranked = tuple[bool, Any, bytes, int]
"""Whether the value to sort by is missing; that value, made to ascend; the key; the document."""

_UNCHARGED_BYTES = 2048
_STEP_POPS = 256
_STEP_ROWS = 2048
_STEP_HITS = 32768
_INVERTED = bytes(reversed(range(256)))
_pack_double = struct.Struct(">d").pack


def merged[RowT: Sequence[Any]](runs: list[list[RowT]], count: int) -> Steps[list[RowT]]:
    """The first rows of sorted runs."""
    if len(runs) == 1:
        return runs[0][:count]
    rows: list[RowT] = []
    source = islice(merge(*runs), count)  # type: ignore[type-var]
    while batch := list(islice(source, _STEP_ROWS)):
        rows += batch
        yield
    return rows


def first_hits(view: View, hits: Hits, count: int, sign: float) -> Steps[list[Ranked]]:
    """Returns the first of a list, by their scores times `sign`."""
    top = TopRows(view, min(count, len(hits)), sign)
    if len(hits) <= _STEP_POPS:
        return top.first_of(hits, 0)
    for start in range(0, len(hits), _STEP_HITS):
        if start:
            yield
        top.add(hits.part(start, _STEP_HITS))
        while top.settle_some():
            yield
    rows = top.pop(_STEP_POPS)
    while top:
        yield
        rows += top.pop(_STEP_POPS)
    return rows[::-1]


def first_matches(
    selection: Selection, name: bytes | None, is_descending: bool, start: int, end: int
) -> Steps[list[Ranked]]:
    """Returns the matches from `start` to before `end`, by a field or distance; None: by score."""
    index, budget, charged = selection.index, selection.budget, 0
    sort_keys, is_text = None, False
    if name is not None and name not in selection.distances:
        sort_keys, is_text = (
            index.sort_keys.get(name),
            index.schema.by_name[name].kind is not FieldType.NUMERIC,
        )
    top = TopRows(selection.view, end, -1 if name is None or is_descending else 1, sort_keys)
    if not is_text and (hits := selection.only_window()) is not None:
        return top.first_of(hits if name is None else _valued(selection, hits, name), start)
    for number, _ in enumerate(_fill(top, selection, name, is_text)):
        if (more := top.memory_bytes() - charged) > _UNCHARGED_BYTES:
            budget.charge(more)
            charged += more
        if number:
            yield
        while top.settle_some():
            yield
    top.end()
    while top.settle_some():
        yield
    rows: list[Ranked] = []
    while len(top) > start:
        if rows:
            yield
        last = top.pop(min(len(top) - start, _STEP_POPS))
        if is_text:
            ranks = ranks_of([None if row[0] else row[1] for row in last], is_descending)
            last = [(False, rank, row[2], row[3]) for rank, row in zip(ranks, last, strict=True)]
        budget.charge(2 * strings_bytes(last))
        rows += last
    budget.release(charged)
    rows.reverse()
    return rows


def _valued(selection: Selection, hits: Hits, name: bytes) -> Hits:
    """Returns the hits with a distance or a NUMERIC field as their scores."""
    if name in selection.distances:
        return hits.valued(selection.distances[name])
    return selection.index.numbers[name].for_sorting(hits)


def _fill(top: TopRows, selection: Selection, name: bytes | None, is_text: bool) -> Iterator[None]:
    """Adds one batch of matches in each step."""
    for hits in selection.windows():
        if name is None or (is_text and name in selection.index.sort_keys):
            top.add(hits)
        elif not is_text:
            top.add(_valued(selection, hits, name))
        else:
            for start in range(0, len(hits), _STEP_POPS):
                docs = hits.part(start, _STEP_POPS).docs()
                top.add_texts(docs, selection.values(docs, name))
                yield
        yield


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
    """Returns the ranks by which values are sorted. Null is last in both directions."""
    if is_descending:
        return [b"\xff" if value is None else rank_of(value).translate(_INVERTED) for value in column]
    return list(map(rank_of, column))
