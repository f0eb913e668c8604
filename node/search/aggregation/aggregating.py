"""FT.AGGREGATE, and what FT.HYBRID shares with it."""

from __future__ import annotations

from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.client import Client
from node.proxy.query import Scope
from node.search.aggregation.cursors import Cursor, Paging
from node.search.aggregation.plan import Plan, Request, Section
from node.search.aggregation.replies import encoded_rows, page
from node.search.aggregation.tables import Table
from node.search.arguments import Arguments
from node.search.budget import Budget
from node.search.query import tree
from node.search.query.matching import select
from node.search.query.options import Options
from node.search.query.parser import parse_query
from node.search.query.selection import SCORE
from node.search.service import Search


class PipelineQuery:
    """A `node.proxy.query.Query`, once a subclass has set `_plan` and added the two methods."""

    _plan: Plan

    def __init__(self, search: Search, client: Client, command: bytes, index: bytes) -> None:
        self._index = search.find(client, command, index)
        self._budget = Budget(search.memory, client)
        self._schema = self._index.schema
        self._options = Options(search.config)
        self._request = Request()

    @property
    def timeout_ms(self) -> int:
        return self._options.timeout_ms

    @property
    def allows_partial(self) -> bool:
        return self._options.allows_partial

    def _signed(self, part: Any) -> Any:
        """Columns go by numbers, which mean the same only to nodes that agree on the schema."""
        return [self._schema.identity, self._plan.columns, part]

    def _verified(self, parts: list[Any]) -> list[Any]:
        if any(list(part) != self._signed(part[2]) for part in parts):
            raise CommandError(b"TRYAGAIN The index changed during the query")
        return [part[2] for part in parts]


class Totals:
    """Of the last GROUPBY, or else of the documents: how many there were, and how many got to a LIMIT."""

    def __init__(self, found: int) -> None:
        self.found = found
        self.passed: int | None = None

    def count(self, section: Section, rows: int, results: list[Table]) -> None:
        if section.is_grouping:
            self.found, self.passed = sum(table.rows for table in results), None
        elif self.passed is None:
            self.passed = rows

    def run(self, sections: list[Section], tables: list[Table]) -> Steps[list[Table]]:
        for section in sections:
            collector, rows = yield from section.run(tables)
            tables = yield from collector.finish()
            self.count(section, rows, tables)
        return tables


class AggregateQuery(PipelineQuery):
    """Raises CommandError."""

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        super().__init__(search, client, b"FT.AGGREGATE", argv[1])
        self._search = search
        self._paging: Paging | None = None
        self._adds_scores = self._counts = False
        self._take_options(Arguments(argv, 3))
        self._tree = parse_query(argv[2], self._schema, self._options)
        plan = self._plan = Plan(self._schema, self._options.params)
        for name in tree.distances_of(self._tree):
            plan.define(name, plan.read(name))
        if self._adds_scores:
            plan.define(SCORE, plan.read(SCORE))
        if isinstance(self._tree, tree.Nearest):
            plan.sort([(self._tree.distance_name, False)])
            plan.limit(0, self._tree.count)
        plan.follow(self._request)

    def _take_options(self, args: Arguments) -> None:
        while args:
            match keyword := args.keyword():
                case b"ADDSCORES":
                    self._adds_scores = True
                case b"WITHCOUNT" | b"WITHOUTCOUNT":
                    self._counts = keyword == b"WITHCOUNT"
                case b"WITHCURSOR":
                    self._paging = Paging()
                    self._paging.take(args)
                case b"WITHSCHEMA":
                    raise CommandError(b"WITHSCHEMA is not supported")
                case _ if not (self._request.take(keyword, args) or self._options.take(keyword, args)):
                    raise args.unknown()

    def part(self, _client: Client, scope: Scope) -> Steps[Any]:
        plan = self._plan
        yield from self._index.wait_for(plan.read_names)
        selection = yield from select(
            self._index, self._tree, self._options, scope, self._budget, SCORE in plan.read_names
        )
        collector, rows = yield from plan.sections[0].run(plan.tables(selection))
        return self._signed(
            [(yield from selection.count()), rows, (yield from collector.export(plan.sources))]
        )

    def reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        parts = self._verified(parts)
        first, *others = self._plan.sections
        tables = yield from first.merged(exported for _, _, exported in parts)
        if isinstance(self._tree, tree.Nearest):
            totals = Totals(sum(table.rows for table in tables))
        else:
            totals = Totals(sum(found for found, _, _ in parts))
            totals.count(first, sum(rows for _, rows, _ in parts), tables)
        tables = yield from totals.run(others, tables)
        rows = yield from encoded_rows(client.reply, self._plan.layout(), tables)
        total = totals.passed if self._counts and totals.passed is not None else totals.found
        if client.reply.version == 2 and not (self._counts or self._plan.is_arranged):
            total = min(total, 1)  # as in Redis, which starts its reply after the first row
        if self._paging is None:
            return page(client.reply, rows, total, is_partial)
        cursor = Cursor(
            client.user, self._schema.identity, self._paging, client.reply, rows, total, is_partial
        )
        return self._search.cursors.open(cursor)
