"""The rounds of a search across shards (`node.fanout.query.Shards`). A query takes only those that it needs.

1. STATISTICS: each shard counts its documents and terms. The later rounds score with the sums.
2. HIGHEST: the best score, for BM25STD.NORM.
3. RANKS: the order of the rows without their content, for a deep page or a cursor.
4. ROWS: whole rows. After RANKS the query runs again among the chosen keys, so each row still matches it.
"""

from copy import copy
from itertools import chain
from typing import Any, NamedTuple

from node.base.errors import CommandError
from node.base.steps import Steps
from node.fanout.query import KeyScope, Shards
from node.registry.args import SYNTAX
from node.search.budget import Budget
from node.search.index.index import Index
from node.search.index.schema import KEY
from node.search.query import tree
from node.search.query.matching import select, statistics_of
from node.search.query.options import QueryOptions
from node.search.query.selection import SCORE, Selection
from node.search.query.statistics import ScoringStatistics
from node.search.query.tracing import TracingMatcher

STATISTICS, HIGHEST, RANKS, ROWS = range(4)
DEEP_OFFSET = 64
"""From here on, another round costs less than the content of the skipped rows."""
KEYS_MAX = 1024  # of a round

_STEP_TERMS = 4096
_SCORED = (tree.Word, tree.Pattern, tree.Fuzzy, tree.Everything)


class RoundRequest(NamedTuple):
    """The argument of a round. It is only about `keys`, or about the keys that sort `after` one."""

    goal: int = ROWS
    statistics: ScoringStatistics | None = None
    keys: list[bytes] | None = None
    after: bytes | None = None

    @classmethod
    def of(cls, scope: KeyScope) -> RoundRequest:
        """Validates and decodes the scope's argument. Raises CommandError."""
        match scope.argument:
            case None:
                return _PLAIN
            case RoundRequest():
                return scope.argument
            case [int(goal), statistics, None | list() as keys, None | bytes() as after] if (
                STATISTICS <= goal <= ROWS and {*map(type, keys or ())} <= {bytes}
            ):
                return cls(goal, None if statistics is None else _checked(statistics), keys, after)
        raise CommandError(SYNTAX)

    def select(
        self,
        index: Index,
        root: tree.QueryNode,
        options: QueryOptions,
        scope: KeyScope,
        budget: Budget,
        scores: bool,
    ) -> Steps[Selection]:
        if self.keys is not None:
            options = copy(options)
            options.in_keys = self.keys
        matcher = None if options.traces is None else TracingMatcher
        return select(index, root, options, scope, budget, scores, self.statistics, matcher)

    def scoring_part(
        self, index: Index, root: tree.QueryNode, options: QueryOptions, scope: KeyScope, budget: Budget
    ) -> Steps[Any]:
        """Returns this node's part in a round before RANKS."""
        if self.goal == STATISTICS:
            return (yield from statistics_of(index, root, options, scope, budget))
        selection = yield from self.select(index, root, options, scope, budget, True)
        if type(root) is not tree.Nearest:
            return (yield from selection.highest())
        rows: list[Any] = []
        for docs in selection.batches():
            columns = [selection.values(docs, name) for name in (root.distance_name, KEY, SCORE)]
            rows += map(list, zip(*columns, strict=True))
            yield
        return rows


_PLAIN = RoundRequest()


def _checked(statistics: Any) -> ScoringStatistics:
    match statistics:
        case [documents, float(total_length), dict(frequencies), None | float() as highest]:
            counts = [documents, *frequencies.values()]
            if {*map(type, counts)} == {int} and min(counts) >= 0 and max(counts) < 1 << 53:
                return ScoringStatistics(documents, total_length, frequencies, highest)
    raise CommandError(SYNTAX)


def needs_statistics(root: tree.QueryNode, options: QueryOptions) -> bool:
    """Whether the score of a match depends on other documents."""
    return options.scorer not in (b"DISMAX", b"DOCSCORE") and any(
        type(node) in _SCORED for node in tree.walk(root)
    )


def gather_statistics(
    shards: Shards, root: tree.QueryNode, options: QueryOptions, parts: list[Any] | None = None
) -> Steps[ScoringStatistics | None]:
    """Runs the rounds before RANKS, if they are needed. `parts` are those of the first, if it has run."""
    if parts is None:
        if not needs_statistics(root, options):
            return None
        parts = yield from shards.ask(RoundRequest(STATISTICS))
    documents, total_length, frequencies = 0, 0.0, dict[bytes, int]()
    for count, length, terms, _ in parts:
        documents, total_length = documents + count, total_length + length
        for done, (label, having) in enumerate(terms.items(), 1):
            frequencies[label] = frequencies.get(label, 0) + having
            if not done % _STEP_TERMS:
                yield
    if options.scorer != b"BM25STD.NORM":
        return ScoringStatistics(documents, total_length, frequencies)
    scores = yield from shards.ask(
        RoundRequest(HIGHEST, ScoringStatistics(documents, total_length, frequencies, 1.0))
    )
    if type(root) is tree.Nearest:
        scores = [score for _, _, score in sorted(chain(*scores))[: root.count]]
    return ScoringStatistics(documents, total_length, frequencies, float(max(scores, default=0)))
