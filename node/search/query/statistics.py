"""What scores depend on, other than the document itself."""

from typing import NamedTuple


class ScoringStatistics(NamedTuple):
    """The statistics that scores depend on, for one node or summed over all.

    It survives msgpack as a list.

    `frequencies` has the number of documents with each term of a query, under a label that is the same on
    all nodes. `highest` is the score that BM25STD.NORM divides by; None: the highest on this node.
    """

    documents: int
    total_length: float
    frequencies: dict[bytes, int]
    highest: float | None = None
