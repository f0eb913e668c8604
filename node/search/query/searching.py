"""FT.SEARCH. Each node finds its count and its first rows. `sharded.py` adds the rounds of a cluster."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.client import Client
from node.config import table as directives
from node.fanout.query import KeyScope
from node.search.arguments import Arguments, shown
from node.search.budget import Budget
from node.search.glide import encoder_for, is_glide
from node.search.index.schema import FIELDS_MAX, FieldType
from node.search.query import tree
from node.search.query.clauses import circle_of, range_of
from node.search.query.highlight import Highlighter
from node.search.query.options import QueryOptions
from node.search.query.ordering import Ranked, first_matches, merged
from node.search.query.page import Page
from node.search.query.parser import parse_query
from node.search.query.rounds import RoundRequest
from node.search.query.selection import Selection
from node.search.query.tracing import explanations
from node.search.service import Search

_FLAGS = (b"NOCONTENT", b"WITHSCORES", b"WITHPAYLOADS", b"WITHSORTKEYS", b"EXPLAINSCORE")

_Row = Sequence[Any]
"""See page.pyx."""
_KEY, _DISTANCE = itemgetter(2), itemgetter(4)
_DISTANCE_AND_KEY = itemgetter(4, 2)


class SearchQuery:
    """A `node.fanout.query.Query`. Raises CommandError."""

    _offset, _count = 0, 10
    _has_all_rows = False  # no other node has any, so the part is the page
    _returned: list[tuple[bytes, bytes]] | None = None  # what to read, and its name in the reply
    _sort_name: bytes | None = None
    _implied_sort_name: bytes | None = None  # Valkey's clients expect the nearest first
    _is_descending = False
    _highlighter: Highlighter | None = None

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        self._index = search.find(client, b"FT.SEARCH", argv[1])
        self._budget = Budget(search.memory, client)
        self._options = options = QueryOptions(search.config)
        self._flags: set[bytes] = set()
        self._filters: list[tree.QueryNode] = []
        args = Arguments(argv, 3)
        while args:
            keyword = args.keyword()
            if not self._take(keyword, args) and not options.take(keyword, args):
                raise args.unknown()
        if self._offset + self._count > (limit := search.config[directives.SEARCH_MAX_SEARCH_RESULTS]):
            raise CommandError(b"LIMIT exceeds maximum of %d" % limit)
        if b"EXPLAINSCORE" in self._flags:
            if b"WITHSCORES" not in self._flags:
                raise CommandError(b"EXPLAINSCORE must be accompanied with WITHSCORES")
            self.trace()
        self.timeout_ms, self.allows_partial = options.timeout_ms, options.allows_partial
        root = parse_query(argv[2], self._index.schema, options)
        self._index.dialects.add(options.dialect)
        if self._filters and type(root) is tree.Nearest:
            root = replace(root, among=tree.And([root.among, *self._filters]))
        elif self._filters:
            root = tree.And([root, *self._filters])
        self._tree, self._nearest = root, root if type(root) is tree.Nearest else None
        name = self._sort_name
        if (
            name is not None
            and name not in self._index.schema.by_name
            and name not in tree.distances_of(root)
        ):
            raise CommandError(b"Property `%b` not loaded nor in schema" % shown(name))
        distance = None if self._nearest is None else self._nearest.distance_name
        if distance is not None and name is None and (not options.names_dialect or is_glide(client)):
            self._implied_sort_name = distance
        self._page = Page(self._budget, self._flags, self._returned, name, distance, self._highlighter)
        self._has_scores = b"WITHSCORES" in self._flags or (name is None and self._count > 0)

    def _take(self, keyword: bytes, args: Arguments) -> bool:
        if keyword in _FLAGS:
            self._flags.add(keyword)
        elif keyword == b"LIMIT":
            self._offset, self._count = args.integer(keyword), args.integer(keyword)
        elif keyword == b"RETURN":
            self._take_returned(Arguments(args.counted(keyword), 0))
        elif keyword == b"SORTBY":
            self._sort_name = args.text(keyword).removeprefix(b"@")
            self._is_descending = not args.skips(b"ASC") and args.skips(b"DESC")
        elif keyword in (b"HIGHLIGHT", b"SUMMARIZE"):
            self._highlighter = self._highlighter or Highlighter()
            self._highlighter.take(keyword, args)
        elif keyword in (b"FILTER", b"GEOFILTER"):
            self._filters.append(self._filter(keyword, args))
        else:
            return keyword in (b"WITHCOUNT", b"WITHOUTCOUNT")  # the count is always exact
        return True

    def _filter(self, keyword: bytes, args: Arguments) -> tree.QueryNode:
        kind = FieldType.NUMERIC if keyword == b"FILTER" else FieldType.GEO
        field = self._index.schema.by_name.get(name := args.text(keyword))
        if field is None or field.kind is not kind:
            raise CommandError(b"Expected a %b field near %b" % (kind.value, shown(name)))
        if kind is FieldType.NUMERIC:
            return range_of(field, args.text(keyword), args.text(keyword))
        return circle_of(field, *[args.text(keyword) for _ in range(4)])

    def _take_returned(self, names: Arguments) -> None:
        returned = {}
        while names:
            name = names.text(b"RETURN")
            returned[names.text(b"RETURN") if names.skips(b"AS") else name] = name.removeprefix(b"@")
        if len(returned) > FIELDS_MAX:
            raise CommandError(b"RETURN is limited to %d fields" % FIELDS_MAX)
        self._returned = [(name, label) for label, name in returned.items()]
        if not returned:
            self._flags.add(b"NOCONTENT")

    # On each node

    def trace(self) -> list[Any]:
        """Returns the list that gets the iterators of the next part."""
        self._options.traces = []
        return self._options.traces

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        return self._rows_part(RoundRequest.of(scope), scope)

    def _select(self, asked: RoundRequest, scope: KeyScope) -> Steps[Selection]:
        if self._sort_name in self._index.schema.by_name:
            yield from self._index.wait_for([self._sort_name])
        return (
            yield from asked.select(
                self._index, self._tree, self._options, scope, self._budget, self._has_scores
            )
        )

    def _rows_part(self, asked: RoundRequest, scope: KeyScope) -> Steps[tuple[int, list[_Row]]]:
        """Returns the count, and the sorted rows."""
        selection = yield from self._select(asked, scope)
        if not selection.matches.estimate:
            return 0, []
        name, start, end, ranked = self._sort_name, 0, self._offset + self._count, []
        if scope.slots is None:
            self._has_all_rows, start = True, self._offset
            name = self._implied_sort_name if name is None else name
        elif self._nearest is not None:  # any may be among the nearest overall
            end = self._nearest.count
        if self._count and end:
            ranked = yield from first_matches(selection, name, self._is_descending, start, end)
        return (yield from selection.count()), (yield from self._loaded(selection, ranked))

    def _loaded(self, selection: Selection, ranked: list[Ranked]) -> Steps[list[_Row]]:
        explain = None
        if b"EXPLAINSCORE" in self._flags and self._options.traces:
            explain = partial(explanations, selection, self._options.traces[-1], self._options.scorer)
        return self._page.loaded(selection, ranked, explain)

    # On the node that was asked

    def reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        if self._has_all_rows and parts:
            [(total, rows)] = parts
            return self._encoded(client, total, rows, is_partial)
        return self._merged_reply(client, parts, is_partial)

    def _merged_reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        total, runs = 0, []
        for count, run in parts:
            total += count
            runs.append(run if len(parts) == 1 else list(map(tuple, run)))  # msgpack has made lists of some
        if self._nearest is not None and total > self._nearest.count:
            total = self._nearest.count
            if nearest := sorted([(_DISTANCE(row), _KEY(row)) for row in chain(*runs)])[:total]:
                runs = [[row for row in run if (_DISTANCE(row), _KEY(row)) <= nearest[-1]] for run in runs]
        if self._implied_sort_name is not None:
            runs = [sorted(chain(*runs), key=_DISTANCE_AND_KEY)]
        rows = runs[0] if len(runs) == 1 else (yield from merged(runs, self._offset + self._count))
        del rows[: self._offset], rows[self._count :]
        return (yield from self._encoded(client, total, rows, is_partial))

    def _encoded(self, client: Client, total: int, rows: list[_Row], is_partial: bool) -> Steps[bytes]:
        return self._page.encoded(encoder_for(client), total, rows, is_partial)
