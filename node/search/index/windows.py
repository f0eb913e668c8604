"""Reads an iterator in steps, one window of document numbers in each."""

from collections.abc import Iterator

from node.base.steps import Steps
from node.search.index.documents import View
from node.search.index.hits import Hits
from node.search.index.iterators import Matches

STEP_WORK = 16384
_UNEVEN_WORK = 1 << 18  # of a window in which every clause matches every document


def windows(view: View, matches: Matches, clauses: int = 1) -> Iterator[Hits]:
    """Yields the matches of each window, also those outside the view's scope."""
    end = view.end
    if matches.work <= STEP_WORK:
        yield matches.read(0, end, None)
        return
    size = max(min(int(end * STEP_WORK / matches.work), _UNEVEN_WORK // (clauses + 3)), 1)
    for low in range(0, end, size):
        yield matches.read(low, min(low + size, end), None)


def count_in_scope(view: View, matches: Matches) -> Steps[int]:
    count = 0
    for hits in windows(view, matches):
        count += len(view.restrict(hits))
        yield
    return count
