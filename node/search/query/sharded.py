"""FT.SEARCH in a cluster, in the rounds of `node.search.query.rounds`.

A single match needs no score to be in order. So a shard that has at most one sends it with its statistics,
and a look-up by a rare word takes one round.
"""

from heapq import merge
from itertools import chain, islice
from operator import itemgetter
from typing import Any

from node.base.steps import Steps, drained
from node.client.client import Client
from node.fanout.query import KeyScope, Shards
from node.search.index.reading import strings_bytes
from node.search.query import tree
from node.search.query.ordering import first_matches
from node.search.query.rounds import (
    DEEP_OFFSET,
    HIGHEST,
    KEYS_MAX,
    RANKS,
    ROWS,
    STATISTICS,
    RoundRequest,
    gather_statistics,
    needs_statistics,
)
from node.search.query.searching import SearchQuery
from node.search.query.statistics import ScoringStatistics

_FEW_CANDIDATES = 256
_QUICK = (tree.Word, tree.Tags, tree.NumericRange, tree.And, tree.Or, tree.Not)  # to turn into iterators
_LONG_PAGE = 128  # rows; beyond it, another round costs less than a whole page from each shard
_STEP_ROWS = 1024
_ORDER, _KEY = itemgetter(0, 1, 2), itemgetter(2)


class ShardedSearchQuery(SearchQuery):
    # On each node

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        wanted = RoundRequest.of(scope)
        if wanted.goal == STATISTICS:
            return self._statistics_part(wanted, scope)
        if wanted.goal == HIGHEST:
            return wanted.scoring_part(self._index, self._tree, self._options, scope, self._budget)
        if wanted.goal == RANKS:
            return self._ranks_part(wanted, scope)
        return self._rows_part(wanted, scope)

    def _statistics_part(self, wanted: RoundRequest, scope: KeyScope) -> Steps[Any]:
        """Returns the count if it is 0 or 1 and cheap to find, that row, and the statistics."""
        index, root, options, budget = self._index, self._tree, self._options, self._budget
        statistics = yield from wanted.scoring_part(index, root, options, scope, budget)
        if type(root) is tree.Word and not any(statistics.frequencies.values()) and options.traces is None:
            return 0, [], statistics
        if all(type(node) in _QUICK for node in tree.walk(root)):
            selection = yield from wanted.select(index, root, options, scope, budget, False)
            if selection.matches.estimate <= _FEW_CANDIDATES:
                docs: list[int] = []
                for batch in selection.batches():
                    docs += batch[:2]
                    yield
                if not docs:
                    return 0, [], statistics
                if len(docs) == 1 and b"WITHSCORES" not in self._flags:
                    ranked = False, 0.0, selection.keys(docs)[0], docs[0]
                    return 1, (yield from self._loaded(selection, [ranked])), statistics
        return None, [], statistics

    def _ranks_part(self, wanted: RoundRequest, scope: KeyScope) -> Steps[Any]:
        selection, end = (yield from self._select(wanted, scope)), self._offset + self._count
        ranked = yield from first_matches(selection, self._sort_name, self._is_descending, 0, max(end, 1))
        return (yield from selection.count()), ranked

    # On the node that was asked

    def run(self, client: Client, shards: Shards) -> Steps[bytes]:
        statistics = None
        if self._has_scores and shards.are_several and needs_statistics(self._tree, self._options):
            parts = yield from shards.ask(RoundRequest(STATISTICS))
            counts = [part[0] for part in parts]
            if None not in counts and (total := sum(counts)) <= 1:
                rows = [row for part in parts for row in part[1]][self._offset :][: self._count]
                return (yield from self._encoded(client, total, rows, shards.is_partial))
            shares = [part[2] for part in parts]
            statistics = yield from gather_statistics(shards, self._tree, self._options, shares)
        is_deep = self._offset >= DEEP_OFFSET or (
            self._count > _LONG_PAGE and b"NOCONTENT" not in self._flags
        )
        if is_deep and self._count and self._nearest is None and shards.are_several:
            total, rows = yield from self._deep_page(shards, statistics)
            return (yield from self._encoded(client, total, rows, shards.is_partial))
        follows_statistics = statistics is not None and statistics.highest is None
        parts = yield from shards.ask(
            RoundRequest(ROWS, statistics), _is_empty if follows_statistics else None
        )
        return (yield from self.reply(client, [part[:2] for part in parts if part[0]], shards.is_partial))

    def _deep_page(
        self, shards: Shards, statistics: ScoringStatistics | None
    ) -> Steps[tuple[int, list[Any]]]:
        parts = yield from shards.ask(RoundRequest(RANKS, statistics))
        total, runs = sum(count for count, _ in parts), [drained(run) for _, run in parts]
        ranked, end, keys, rows = merge(*runs, key=_ORDER), min(self._offset + self._count, total), [], []
        for at in range(0, end, _STEP_ROWS):
            keys += list(map(_KEY, islice(ranked, min(end - at, _STEP_ROWS))))[max(self._offset - at, 0) :]
            yield
        while list(islice(chain(*runs), _STEP_ROWS)):  # frees the rest in steps
            yield
        for at in range(0, len(keys), KEYS_MAX):
            parts = yield from shards.ask(RoundRequest(ROWS, statistics, some := keys[at : at + KEYS_MAX]))
            found = {_KEY(row): row for _, run in parts for row in run}
            rows += [found[key] for key in some if key in found]
            self._budget.charge(strings_bytes(list(found.values())))
        return total, rows


def _is_empty(part: Any) -> bool:
    return bool(part[0] == 0)
