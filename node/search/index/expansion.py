"""Finds the terms that a pattern or a misspelled word stands for. Raises CommandError."""

from node.base.steps import Steps
from node.engine.core.glob import matches_in_steps
from node.search.budget import REPLY_COPIES, Budget
from node.search.index.reading import strings_bytes
from node.search.index.terms import Terms


def matching_terms(terms: Terms, prefix: bytes, glob: bytes, budget: Budget) -> Steps[list[bytes]]:
    found, start = terms.matching(prefix, prefix, glob)
    _charged(found, budget)
    while start is not None:
        yield
        if (yield from matches_in_steps(glob, start)):  # this one term may be too long for a step
            found += _charged([start], budget)
        more, start = terms.matching(start + b"\0", prefix, glob)
        found += _charged(more, budget)
    return found


def similar_terms(terms: Terms, word: bytes, distance: int, budget: Budget) -> Steps[list[bytes]]:
    found, start = terms.similar(b"", word, distance)
    _charged(found, budget)
    while start is not None:
        yield
        more, start = terms.similar(start, word, distance)
        found += _charged(more, budget)
    return found


def _charged(terms: list[bytes], budget: Budget) -> list[bytes]:
    """Charges for terms, and for a reply that lists them."""
    if terms:
        budget.charge(REPLY_COPIES * strings_bytes(terms))
    return terms
