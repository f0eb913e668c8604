"""FT.PROFILE: runs a query, and reports what each shard has done for it. Times are in milliseconds."""

from collections.abc import Callable
from contextlib import closing
from time import perf_counter
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.client import Client
from node.fanout.query import KeyScope, Shards
from node.resp.encode import Encoder, array, bulk, integer, simple
from node.search.aggregation.aggregating import AggregateQuery
from node.search.aggregation.hybrid import HybridQuery
from node.search.arguments import Arguments
from node.search.glide import encoder_for
from node.search.query.rounds import RoundRequest
from node.search.query.sharded import ShardedSearchQuery
from node.search.query.tracing import Clause
from node.search.service import Search

_QUERIES: dict[bytes, type[ShardedSearchQuery | AggregateQuery | HybridQuery]] = {
    b"SEARCH": ShardedSearchQuery, b"AGGREGATE": AggregateQuery, b"HYBRID": HybridQuery,
}  # fmt: skip
_GOALS = (b"Statistics", b"Highest score", b"Ranks", b"Rows")
_TERMS_MAX = 256  # that are listed for a clause
_TIME, _ITERATORS = b"Total profile time", b"Iterators profile"

Profile = dict[bytes, Any]


class ProfileQuery:
    """A `node.fanout.query.Query`. Raises CommandError."""

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        self._start_s, args = perf_counter(), Arguments(argv, 2)
        search.find(client, b"FT.PROFILE", argv[1])
        if (kind := _QUERIES.get(args.keyword())) is None:
            raise CommandError(b"FT.PROFILE expects SEARCH, AGGREGATE or HYBRID after the index")
        self._is_limited = args.skips(b"LIMITED")
        if not args.skips(b"QUERY") or not args:
            raise CommandError(b"The QUERY keyword is expected, and then the query")
        self._query = kind(search, client, [*argv[:2], *argv[args.at :]])
        if isinstance(self._query, AggregateQuery) and self._query.has_cursor:
            raise CommandError(b"FT.PROFILE does not support WITHCURSOR")
        self.timeout_ms, self.allows_partial = self._query.timeout_ms, self._query.allows_partial
        self._parsing_ms = _since(self._start_s)

    def part(self, client: Client, scope: KeyScope) -> Steps[tuple[Any, Profile]]:
        """Computes this node's part and its profile.

        The time is that of the query's own steps, without the clients that are served between them.
        """
        traces, busy_ms = self._query.trace(), 0.0
        with closing(self._query.part(client, scope)) as steps:
            while True:
                start_s = perf_counter()
                try:
                    next(steps)
                except StopIteration as done:
                    part = done.value
                    break
                finally:
                    busy_ms += _since(start_s)
                yield
        profile: Profile = {_TIME: busy_ms, b"Parsing time": self._parsing_ms}
        if traces:
            trees = list(map(self._iterators, traces))
            profile[_ITERATORS] = (
                trees[0] if len(trees) == 1 else {b"Type": b"HYBRID", b"Child iterators": trees}
            )
        return part, profile

    def _iterators(self, clause: Clause) -> Profile:
        profile: Profile = {b"Type": clause.kind, **({b"Term": clause.text} if clause.text else {})}
        profile[b"Number of reading operations"] = clause.count
        profile[b"Estimated number of matches"] = int(clause.matches.estimate)
        if children := clause.children:
            is_cut = (
                clause.kind == b"UNION" and clause.text and (self._is_limited or len(children) > _TERMS_MAX)
            )
            profile[b"Child iterators"] = (
                b"The number of iterators in the union is %d" % len(children)
                if is_cut
                else list(map(self._iterators, children))
            )
        return profile

    def run(self, client: Client, shards: Shards) -> Steps[bytes]:
        timed = _TimedShards(shards)
        results = yield from self._query.run(client, timed)
        coordinator = {b"Total Coordinator time": _since(self._start_s), b"Rounds": timed.rounds}
        profile = _encoded(encoder_for(client), {b"Shards": timed.profiles, b"Coordinator": coordinator})
        if encoder_for(client).version == 2:
            return array([results, profile])
        return encoder_for(client).map([(simple(b"Results"), results), (simple(b"Profile"), profile)])


class _TimedShards:
    """Takes the profiles off the parts. `profiles` are those of the round that has found the matches."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self.is_partial, self.are_several = False, shards.are_several
        self.profiles: list[Profile] = []
        self.rounds: list[Profile] = []

    def ask(self, argument: Any = None, keeps: Callable[[Any], bool] | None = None) -> Steps[list[Any]]:
        start_s, argument = perf_counter(), argument or RoundRequest()
        parts = yield from self._shards.ask(argument, None if keeps is None else lambda part: keeps(part[0]))
        self.is_partial = self._shards.is_partial
        self.rounds.append({b"Type": _GOALS[argument.goal], b"Time": _since(start_s)})
        if argument.keys is None:
            self.profiles = [profile for _, profile in parts]
        return [part for part, _ in parts]


def _since(start_s: float) -> float:
    return 1000 * (perf_counter() - start_s)


def _encoded(encoder: Encoder, value: Any) -> bytes:
    if isinstance(value, dict):
        return encoder.map([(simple(name), _encoded(encoder, each)) for name, each in value.items()])
    if isinstance(value, list):
        return array([_encoded(encoder, each) for each in value])
    if isinstance(value, float):
        return encoder.double(round(value, 3))
    return integer(value) if isinstance(value, int) else bulk(value)
