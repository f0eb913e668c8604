"""Finds the terms that a pattern or a misspelled word stands for."""

from __future__ import annotations

from node.base.steps import Steps
from node.engine.core.glob import matches_in_steps
from node.search.index.terms import Terms


def matching_terms(terms: Terms, prefix: bytes, glob: bytes) -> Steps[list[bytes]]:
    found, start = terms.matching(prefix, prefix, glob)
    while start is not None:
        yield
        if (yield from matches_in_steps(glob, start)):  # this one term may be too long for a step
            found.append(start)
        more, start = terms.matching(start + b"\0", prefix, glob)
        found += more
    return found


def similar_terms(terms: Terms, word: bytes, distance: int) -> Steps[list[bytes]]:
    found, start = terms.similar(b"", word, distance)
    while start is not None:
        yield
        more, start = terms.similar(start, word, distance)
        found += more
    return found
