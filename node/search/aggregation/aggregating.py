"""FT.AGGREGATE, and what FT.HYBRID shares with it."""

from collections.abc import Iterable
from typing import Any

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.base.steps import Steps, drained, joined
from node.client.client import Client
from node.config.table import SEARCH_MAX_AGGREGATE_RESULTS
from node.fanout.query import KeyScope, Shards
from node.registry.args import SYNTAX
from node.resp.encode import integer
from node.search.aggregation.cursors import Cursor, Paging
from node.search.aggregation.plan import PipelinePlan, PipelineRequest, Section
from node.search.aggregation.replies import encoded_rows, page
from node.search.aggregation.tables import KEYS, Charge, RowBatch
from node.search.arguments import Arguments
from node.search.budget import REPLY_COPIES, Budget
from node.search.functions import bytes_of
from node.search.glide import encoder_for
from node.search.query import tree
from node.search.query.options import QueryOptions
from node.search.query.parser import parse_query
from node.search.query.rounds import DEEP_OFFSET, KEYS_MAX, RANKS, ROWS, RoundRequest, gather_statistics
from node.search.query.selection import SCORE
from node.search.service import Search

WINDOW_KEYS = 16384  # that an unsorted cursor gets at a time


class PipelineQuery:
    """A `node.fanout.query.Query`, once a subclass has set `_plan` and added the two methods."""

    _plan: PipelinePlan

    def __init__(self, search: Search, client: Client, command: bytes, index: bytes) -> None:
        self._index = search.find(client, command, index)
        self._budget = Budget(search.memory, client)
        self._exported = Charge(self._budget)  # this node's parts, until they are merged
        self._schema = self._index.schema
        self._options = QueryOptions(search.config)
        self._request = PipelineRequest()

    @property
    def timeout_ms(self) -> int:
        return self._options.timeout_ms

    @property
    def allows_partial(self) -> bool:
        return self._options.allows_partial

    def trace(self) -> list[Any]:
        """Returns the list that gets the iterators of the next part."""
        self._options.traces = []
        return self._options.traces

    def _signed(self, part: Any) -> Any:
        """Columns go by numbers, which mean the same only to nodes that agree on the schema."""
        return [self._schema.identity, self._plan.columns, part]

    def _verified(self, parts: list[Any]) -> list[Any]:
        if any(list(part) != self._signed(part[2]) for part in parts):
            raise CommandError(b"TRYAGAIN The index changed during the query")
        return [part[2] for part in parts]


class RowTotals:
    """Counts the groups of the last GROUPBY, or else the documents: all, and those that reached a LIMIT.

    `filtered` counts those that a FILTER has dropped during `run`.
    """

    def __init__(self, found: int) -> None:
        self.found = found
        self.passed: int | None = None
        self.filtered = 0

    def count(self, section: Section, rows: int, results: list[RowBatch]) -> None:
        if section.bounds is None:
            self.found, self.passed = sum(table.rows for table in results), None
        elif self.passed is None:
            self.passed = rows

    def run(self, sections: list[Section], tables: list[RowBatch], budget: Budget) -> Steps[list[RowBatch]]:
        for section in sections:
            given = sum(table.rows for table in tables)
            collector, rows = yield from section.run(drained(tables), budget)
            self.filtered = 0 if section.bounds is None else self.filtered + given - rows
            tables = yield from collector.finish()
            self.count(section, rows, tables)
        return tables


class AggregateQuery(PipelineQuery):
    """Given a `cursor`, it reads the next page. Raises CommandError."""

    def __init__(
        self, search: Search, client: Client, argv: list[bytes], cursor: Cursor | None = None
    ) -> None:
        super().__init__(search, client, b"FT.AGGREGATE", argv[1])
        self._search, self._argv, self._cursor = search, argv, cursor
        self._paging: Paging | None = None
        self._adds_scores = self._counts = False
        self._take_options(Arguments(argv, 3))
        limit = search.config[SEARCH_MAX_AGGREGATE_RESULTS]
        if limit < min(self._request.largest_limit, SEARCH_MAX_AGGREGATE_RESULTS.default):
            raise CommandError(b"LIMIT exceeds maximum of %d" % limit)
        self._index.dialects.add(self._options.dialect)
        self._tree = parse_query(argv[2], self._schema, self._options)
        plan = self._plan = PipelinePlan(self._schema, self._options.params)
        for name in tree.distances_of(self._tree):
            plan.define(name, plan.read(name))
        if self._adds_scores:
            plan.define(SCORE, plan.read(SCORE))
        if isinstance(self._tree, tree.Nearest):
            plan.sort([(self._tree.distance_name, False)])
            plan.limit(0, self._tree.count)
        plan.follow(self._request)
        self._bounds = [section.bounds for section in plan.sections if section.bounds is not None]
        self._has_groups = len(self._bounds) < len(plan.sections)
        self._has_windows = self.has_cursor and not plan.is_arranged and len(plan.sections) == 1

    @property
    def has_cursor(self) -> bool:
        return self._paging is not None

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

    def _first_section(self, wanted: RoundRequest) -> tuple[Section, Iterable[int]]:
        """Returns what each node runs in a round, and the columns of documents that it sends."""
        plan = self._plan
        first, *others = plan.sections
        if wanted.goal == ROWS and wanted.keys is None:
            return first, plan.sources.keys() - {KEYS}
        if self._has_groups:
            raise CommandError(SYNTAX)
        later = [stage for section in others for stage in section.stages]
        if wanted.goal == ROWS:
            needed = {KEYS, *plan.layout().reads}
            section = Section.limited(first.stages + later, 0, INT64_MAX, needed)
        else:
            needed = {KEYS, *(number for stage in later for number in stage.reads)}
            start, end = self._bounds[0]
            if self._has_windows:
                start = start if wanted.after is None else 0
                end = min(end, start + WINDOW_KEYS)
            section = Section.limited(first.stages, start, end, needed)
        return section, needed & plan.sources.keys()

    # On each node

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        plan, wanted, budget = self._plan, RoundRequest.of(scope), self._budget
        if wanted.goal < RANKS:
            return (yield from wanted.scoring_part(self._index, self._tree, self._options, scope, budget))
        section, unread = self._first_section(wanted)
        yield from self._index.wait_for(plan.read_names)
        selection = yield from wanted.select(
            self._index, self._tree, self._options, scope, budget, SCORE in plan.read_names
        )
        collector, rows = yield from section.run(plan.tables(selection, budget, wanted.after), budget)
        found = yield from selection.count()
        return self._signed([found, rows, (yield from collector.export(unread, self._exported))])

    # On the node that was asked

    def run(self, client: Client, shards: Shards) -> Steps[bytes]:
        cursors, cursor = self._search.cursors, self._cursor
        if cursor is None:
            cursor = yield from self._open(client, shards)
            pieces = yield from self._page(shards, cursor)
            if self._paging is None:
                return (yield from joined(pieces))
            cursor_id = cursors.keep(cursor)
        else:
            cursors.claim(cursor)
            try:
                pieces = yield from self._page(shards, cursor)
            finally:  # after an error the same page can be read again
                cursor_id = cursors.keep(cursor)
        return b"".join([b"*2\r\n", *pieces, integer(cursor_id)])

    def _open(self, client: Client, shards: Shards) -> Steps[Cursor]:
        """Runs the rounds that precede the first page. Without WITHCURSOR, that page has all rows."""
        argv = [self._argv[0], self._schema.name, *self._argv[2:]]
        charge = Charge(self._budget if self._paging is None else Budget(self._search.memory, is_cursor=True))
        charge.add(bytes_of(argv))
        paging = self._paging or Paging(INT64_MAX)
        cursor = Cursor(client.user, self._schema.identity, encoder_for(client), argv, paging, charge)
        is_deep = sum(start for start, _ in self._bounds) >= DEEP_OFFSET
        cursor.has_rows = self._has_groups or (self._paging is None and not is_deep)
        if SCORE in self._plan.read_names and (shards.are_several or not cursor.has_rows):
            cursor.statistics = yield from gather_statistics(shards, self._tree, self._options)
        wanted = RoundRequest(ROWS if cursor.has_rows else RANKS, cursor.statistics)
        tables, totals = yield from self._results(wanted, (yield from shards.ask(wanted)))
        cursor.total = totals.passed if self._counts and totals.passed is not None else totals.found
        if encoder_for(client).version == 2 and not (self._counts or self._plan.is_arranged):
            cursor.total = min(cursor.total, 1)  # as in Redis, which starts its reply after the first row
        if not cursor.has_rows:
            yield from self._add_keys(cursor, tables)
        for table in drained(tables):
            cursor.extend((yield from self._encoded(cursor, [table], Charge(self._budget))))
        return cursor

    def _merged(self, wanted: RoundRequest, parts: list[Any]) -> Steps[list[RowBatch]]:
        section, _ = self._first_section(wanted)
        tables = yield from section.merged([part[2] for part in self._verified(parts)], self._budget)
        self._exported.set(0)
        return tables

    def _results(self, wanted: RoundRequest, parts: list[Any]) -> Steps[tuple[list[RowBatch], RowTotals]]:
        first, *others = self._plan.sections
        tables, parts = (yield from self._merged(wanted, parts)), self._verified(parts)
        if isinstance(self._tree, tree.Nearest):
            totals = RowTotals(sum(table.rows for table in tables))
        else:
            totals = RowTotals(sum(found for found, _, _ in parts))
            totals.count(first, sum(rows for _, rows, _ in parts), tables)
        return (yield from totals.run(others, tables, self._budget)), totals

    def _add_keys(self, cursor: Cursor, tables: list[RowBatch]) -> Steps[None]:
        """Takes the results of RANKS. The cursor is valid between any two steps."""
        start, end = self._bounds[0]
        is_last = not self._has_windows or sum(table.rows for table in tables) < WINDOW_KEYS
        for table in drained(tables):
            cursor.extend(table[KEYS][: max(end - start - cursor.ranked, 0)])
            cursor.ranked += table.rows
            cursor.last_key = table[KEYS][-1]
            yield
        if is_last or cursor.ranked >= end - start:
            cursor.last_key = None

    def _page(self, shards: Shards, cursor: Cursor) -> Steps[list[bytes]]:
        """Moves the cursor only at the end, when nothing can fail any more."""
        count, charge, used = cursor.paging.count, Charge(self._budget), 0
        rows: list[bytes] = []
        while size := min(count - len(rows), KEYS_MAX):
            while len(cursor.items) <= used + size and cursor.last_key is not None:
                wanted = RoundRequest(RANKS, cursor.statistics, after=cursor.last_key)
                parts = yield from shards.ask(wanted)
                yield from self._add_keys(cursor, (yield from self._merged(wanted, parts)))
            if not (batch := cursor.items[used : used + size]):
                break
            used += len(batch)
            if not cursor.has_rows:
                batch = yield from self._rows_of(shards, cursor, batch, charge)
            self._budget.charge((REPLY_COPIES - 1) * bytes_of(batch))
            rows += batch
            yield
        cursor.is_partial |= shards.is_partial
        while self._paging is None and cursor.items:  # so that the rows are freed in steps
            del cursor.items[-16 * KEYS_MAX :]
            yield
        pieces = yield from page(cursor.encoder, rows, cursor.total, cursor.is_partial)
        if self._paging is not None:
            cursor.advance(used)
        return pieces

    def _rows_of(
        self, shards: Shards, cursor: Cursor, keys: list[bytes], charge: Charge
    ) -> Steps[list[bytes]]:
        """Leaves out the documents that no longer match."""
        wanted = RoundRequest(ROWS, cursor.statistics, keys)
        tables = yield from self._merged(wanted, (yield from shards.ask(wanted)))
        found = [key for table in tables for key in table[KEYS]]
        rows = dict(zip(found, (yield from self._encoded(cursor, tables, charge)), strict=True))
        return [rows[key] for key in keys if key in rows]

    def _encoded(self, cursor: Cursor, tables: list[RowBatch], charge: Charge) -> Steps[list[bytes]]:
        return encoded_rows(cursor.encoder, self._plan.layout(), tables, charge)
