"""FT.HYBRID: a text query and a vector query, whose best documents are combined into one ranking.

Each node sends its best of both queries. The node that answers cuts them to the best overall, combines the
two lists, and runs the whole pipeline on the result.
"""

import math
import time
from typing import Any

from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.base.steps import Steps, drained, joined
from node.client.client import Client
from node.fanout.query import KeyScope, Shards
from node.resp.encode import bulk, integer
from node.search.aggregation.aggregating import PipelineQuery, RowTotals
from node.search.aggregation.plan import PipelinePlan, Section
from node.search.aggregation.replies import encoded_rows, warnings
from node.search.aggregation.stages import Sort
from node.search.aggregation.tables import KEYS, RANK, Charge, RowBatch
from node.search.arguments import Arguments, shown
from node.search.budget import REPLY_COPIES
from node.search.glide import encoder_for
from node.search.index.schema import KEY
from node.search.query import tree
from node.search.query.parser import parse_query
from node.search.query.rounds import RANKS, ROWS, RoundRequest, gather_statistics
from node.search.query.selection import SCORE
from node.search.service import Search

WINDOW_MAX = 100_000
_STEP_ROWS = 256
_ROW_BYTES = 400  # of a dict
_DISTANCE = b"__hybrid_distance"
_VECTOR = b"vector of VSIM"  # a parameter that no query can name
_ALIAS = b"YIELD_SCORE_AS"
_CLAUSES = {
    b"KNN": (b"K", b"EF_RUNTIME", b"SHARD_K_RATIO", _ALIAS),
    b"RANGE": (b"RADIUS", b"EPSILON", _ALIAS),
    b"RRF": (b"CONSTANT", b"WINDOW", _ALIAS),
    b"LINEAR": (b"ALPHA", b"BETA", b"WINDOW", _ALIAS),
    b"FILTER": (b"POLICY", b"BATCH_SIZE"),
}


class _Clause:
    """Pairs of a keyword and its value. The methods raise CommandError."""

    def __init__(self, name: bytes, words: list[bytes]) -> None:
        self.name = name
        self.values: dict[bytes, bytes] = {}
        args = Arguments(words, 0)
        while args:
            if (keyword := args.keyword()) not in _CLAUSES[name]:
                raise CommandError(b"Unknown argument `%b` in %b" % (shown(keyword), name))
            self.values[keyword] = args.text(keyword)

    @classmethod
    def take(cls, args: Arguments, *names: bytes) -> _Clause | None:
        name = next((name for name in names if args.skips(name)), None)
        if name is None:
            return None
        has_count = bool(args) and parse_integer(args.argv[args.at]) is not None
        return cls(name, args.counted(name) if has_count else [])

    def integer(self, keyword: bytes, high: int = WINDOW_MAX) -> int | None:
        return (
            Arguments([self.values[keyword]], 0).integer(keyword, 1, high) if keyword in self.values else None
        )

    def number(self, keyword: bytes, default: float | None = None) -> float:
        if keyword not in self.values:
            if default is None:
                raise CommandError(b"Missing required argument %b in %b" % (keyword, self.name))
            return default
        number = Arguments([self.values[keyword]], 0).number(keyword)
        if not 0 <= number < math.inf:
            raise CommandError(b"Bad arguments for %b: Value is outside acceptable bounds" % keyword)
        return number


def _expect(args: Arguments, keyword: bytes) -> bytes:
    if not args.skips(keyword):
        raise CommandError(b"Syntax error: FT.HYBRID expects %b at position %d" % (keyword, args.at))
    return args.text(keyword)


class HybridQuery(PipelineQuery):
    """An FT.HYBRID request.

    Raises CommandError. Pairs of things are for the text query and the vector query, in this order.
    """

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        super().__init__(search, client, b"FT.HYBRID", argv[1])
        self._started_s = time.monotonic()
        self._options.dialect = max(self._options.dialect, 2)
        self._aliases: list[bytes | None] = [None, None, None]  # the third is for the combined score
        self._method, self._combine = _Clause(b"KNN", []), _Clause(b"RRF", [])
        self._filter, self._policy = b"*", _Clause(b"FILTER", [])
        self._sorts = True
        args = Arguments(argv, 2)
        if parse_integer(argv[2]) is not None and args.integer(b"FT.HYBRID") != 2:
            raise CommandError(b"FT.HYBRID supports only two subqueries")
        text = self._take_text_query(args)
        field, vector = _expect(args, b"VSIM").removeprefix(b"@"), args.text(b"VSIM")
        self._take_vector_options(args)
        self._take_options(args)
        self._window = self._combine.integer(b"WINDOW") or min(
            max(20, self._request.limit_end or 0), WINDOW_MAX
        )
        self._constant = self._combine.number(b"CONSTANT", 60)
        self._weights = self._combine.number(b"ALPHA", 0.3), self._combine.number(b"BETA", 0.7)
        self._trees = self._parsed(text), self._vector_query(field, vector)
        self._make_plan()

    def _take_text_query(self, args: Arguments) -> bytes:
        text = _expect(args, b"SEARCH")
        while True:
            if args.skips(b"SCORER"):
                self._options.take(b"SCORER", args)
            elif args.skips(_ALIAS):
                self._aliases[0] = args.text(_ALIAS)
            else:
                return text

    def _take_vector_options(self, args: Arguments) -> None:
        self._method = _Clause.take(args, b"KNN", b"RANGE") or self._method
        self._aliases[1] = args.text(_ALIAS) if args.skips(_ALIAS) else self._method.values.get(_ALIAS)
        if args.skips(b"FILTER"):
            has_count = bool(args) and (parse_integer(args.argv[args.at]) or 0) > 0
            self._filter, *words = args.counted(b"FILTER") if has_count else [args.text(b"FILTER")]
            self._policy = _Clause(b"FILTER", words)
        if args.skips(_ALIAS):
            self._aliases[1] = args.text(_ALIAS)

    def _take_options(self, args: Arguments) -> None:
        while args:
            match keyword := args.keyword():
                case b"COMBINE":
                    if (combine := _Clause.take(args, b"RRF", b"LINEAR")) is None:
                        raise CommandError(b"Bad arguments for COMBINE: Expected RRF or LINEAR")
                    self._combine = combine
                    self._aliases[2] = args.text(_ALIAS) if args.skips(_ALIAS) else combine.values.get(_ALIAS)
                case b"NOSORT":
                    self._sorts = False
                case b"WITHCURSOR" | b"EXPLAINSCORE":
                    raise CommandError(b"%b is not supported in FT.HYBRID" % keyword)
                case _ if not (self._request.take(keyword, args) or self._options.take(keyword, args)):
                    raise args.unknown()

    def _parsed(self, text: bytes) -> tree.QueryNode:
        node = parse_query(text, self._schema, self._options)
        if isinstance(node, tree.Nearest):
            raise CommandError(b"KNN is not allowed in the SEARCH or FILTER of FT.HYBRID")
        return node

    def _vector_query(self, name: bytes, vector: bytes) -> tree.QueryNode:
        field, method = self._schema.by_name.get(name), self._method
        if field is None or field.vector is None:
            raise CommandError(b"Expected a VECTOR field in VSIM, not `%b`" % shown(name))
        self._metric = field.vector.metric
        if vector.startswith(b"$") and vector[1:] in self._options.params:
            vector = self._options.params[vector[1:]]
        elif vector.startswith(b"$") and vector[1:].replace(b"_", b"").isalnum():
            raise CommandError(b"No such parameter `%b`" % shown(vector[1:]))
        self._options.params = self._options.params | {_VECTOR: vector}
        policy = self._policy.values.get(b"POLICY", b"BATCHES").upper()
        if policy not in (b"ADHOC", b"BATCHES"):
            raise CommandError(b"Bad arguments for POLICY: Expected ADHOC or BATCHES")
        among, self._nearest = self._parsed(self._filter), self._window
        if method.name == b"RANGE":
            epsilon = method.number(b"EPSILON", field.vector.epsilon)
            return tree.And(
                [among, tree.VectorRange(field, _VECTOR, method.number(b"RADIUS"), epsilon, _DISTANCE)]
            )
        self._nearest = min(method.integer(b"K") or 10, self._window)
        effort = method.integer(b"EF_RUNTIME")
        return tree.Nearest(among, field, _VECTOR, self._nearest, _DISTANCE, effort, policy == b"ADHOC")

    def _make_plan(self) -> None:
        plan = self._plan = PipelinePlan(self._schema, self._options.params)
        request = self._request
        has_defaults = not request.loads and not request.loads_all
        self._key = plan.define(KEY, plan.read(KEY), is_shown=has_defaults)
        self._scores = plan.read(SCORE), plan.read(_DISTANCE), plan.define(SCORE, is_shown=has_defaults)
        self._sides = [
            Section.limited([Sort([(number, is_descending)])], 0, count)
            for number, is_descending, count in zip(
                self._scores, (True, False), (self._window, self._nearest), strict=False
            )
        ]
        for alias, number in zip(self._aliases, self._scores, strict=True):
            if alias is not None:
                plan.define(alias, number)
        if self._sorts:
            plan.sort([(SCORE, True)])
        if request.limit_end is None:
            request.steps.append(lambda plan: plan.limit(0, 10))
        plan.follow(request)

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        lists, wanted, plan, budget = [], RoundRequest.of(scope), self._plan, self._budget
        if wanted.goal < RANKS:
            return (yield from wanted.scoring_part(self._index, self._trees[0], self._options, scope, budget))
        yield from self._index.wait_for(plan.read_names)
        for side, section in enumerate(self._sides):
            selection = yield from wanted.select(
                self._index, self._trees[side], self._options, scope, budget, side == 0
            )
            collector, _ = yield from section.run(plan.tables(selection, budget, scores=side == 0), budget)
            unread = plan.sources.keys() - {KEYS, *self._scores}
            lists.append((yield from collector.export(unread, self._exported)))
        return self._signed(lists)

    def run(self, client: Client, shards: Shards) -> Steps[bytes]:
        statistics, budget = None, self._budget
        if shards.are_several:
            statistics = yield from gather_statistics(shards, self._trees[0], self._options)
        parts = yield from shards.ask(RoundRequest(ROWS, statistics))
        tables = yield from self._combined(self._verified(parts))
        totals, charge, is_partial = (
            RowTotals(sum(table.rows for table in tables)),
            Charge(budget),
            shards.is_partial,
        )
        tables = yield from totals.run(self._plan.sections, tables, budget)
        results = yield from encoded_rows(encoder_for(client), self._plan.layout(), tables, charge)
        budget.charge((REPLY_COPIES - 1) * charge.size_bytes)
        elapsed_ms = round((time.monotonic() - self._started_s) * 1000, 3)
        head = [
            encoder_for(client).map_head(4),
            bulk(b"total_results"),
            integer(totals.found - totals.filtered),
            bulk(b"results"),
        ]
        tail = [
            bulk(b"warnings"),
            warnings(is_partial),
            bulk(b"execution_time"),
            encoder_for(client).double(elapsed_ms),
        ]
        return (yield from joined(results, b"%b*%d\r\n" % (b"".join(head), len(results)), b"".join(tail)))

    def _combined(self, parts: list[Any]) -> Steps[list[RowBatch]]:
        """Joins the two lists by their keys, and adds the combined scores."""
        rows: dict[bytes, dict[int, Any]] = {}
        for side, section in enumerate(self._sides):
            tables = yield from section.merged([part[side] for part in parts], self._budget)
            self._exported.add(sum(_ROW_BYTES * table.rows + table.charge.size_bytes for table in tables))
            own, combined = self._scores[side], self._scores[2]
            found = (
                dict(zip(table, values, strict=True))
                for table in drained(tables)
                for values in zip(*table.values(), strict=True)
            )
            for place, new in enumerate(found, 1):
                key = new[RANK] = new[self._key]
                row = rows.setdefault(key, new)
                score = row[own] = self._similarity(new[own]) if side else new[own]
                share = (
                    1 / (self._constant + place)
                    if self._combine.name == b"RRF"
                    else self._weights[side] * score
                )
                total = row.get(combined, 0.0) + share
                row[combined] = 0.0 if math.isnan(total) else total
                if place % _STEP_ROWS == 0:
                    yield
        tables, numbers = [], {*self._plan.sources, *self._scores} - {KEYS}
        while batch := [rows.popitem()[1] for _ in range(min(len(rows), _STEP_ROWS))]:
            self._exported.set(self._exported.size_bytes * len(rows) // (len(rows) + len(batch)))
            columns = [(number, [row.get(number) for row in batch]) for number in numbers]
            tables.append(RowBatch(len(batch), Charge(self._budget), columns))
            yield
        return tables

    def _similarity(self, distance: float) -> float:
        return 1 / (1 + distance) if self._metric == b"L2" else (2 - distance) / 2
