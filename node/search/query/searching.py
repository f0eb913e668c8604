"""FT.SEARCH. Each node finds its count and its first rows. `sharded.py` adds the rounds of a cluster."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from operator import add, itemgetter
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps, joined
from node.client.client import Client
from node.config import table as directives
from node.proxy.query import Scope
from node.resp.encode import Encoder, array, bulk, format_double
from node.search.arguments import Arguments, shown
from node.search.budget import REPLY_COPIES, Budget
from node.search.clients import encoder_for, is_glide
from node.search.index.reading import encode_pairs, strings_bytes
from node.search.index.schema import FIELDS_MAX, KEY, Kind
from node.search.query import tree
from node.search.query.clauses import circle_of, range_of
from node.search.query.highlight import Highlighter
from node.search.query.options import Options
from node.search.query.ordering import Ranked, first_matches, merged
from node.search.query.parser import parse_query
from node.search.query.rounds import Round
from node.search.query.selection import Selection
from node.search.query.tracing import explanations
from node.search.service import Search

PARTIAL = b"Not every shard has answered in time, so the results are incomplete"

_STEP_ROWS = 128
_STEP_BYTES = 1 << 18
_FLAGS = (b"NOCONTENT", b"WITHSCORES", b"WITHPAYLOADS", b"WITHSORTKEYS", b"EXPLAINSCORE")

_Row = Sequence[Any]
"""A `Ranked`, and then the other columns below. EXPLAINSCORE adds one more."""
_KEY, _DOCUMENT, _DISTANCE, _SCORE, _PAYLOAD, _SORT_KEY, _PAIRS = map(itemgetter, range(2, 9))
_DISTANCE_AND_KEY = itemgetter(4, 2)


class SearchQuery:
    """A `node.proxy.query.Query`. Raises CommandError."""

    _offset, _count = 0, 10
    _skipped = 0  # rows before the offset that the part has left out
    _returned: list[tuple[bytes, bytes]] | None = None  # what to read, and its name in the reply
    _sort_name: bytes | None = None
    _is_descending = False
    _highlighter: Highlighter | None = None

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        self._index = search.find(client, b"FT.SEARCH", argv[1])
        self._budget = Budget(search.memory, client)
        self._options = options = Options(search.config)
        self._flags: set[bytes] = set()
        self._filters: list[tree.Node] = []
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

    def _filter(self, keyword: bytes, args: Arguments) -> tree.Node:
        kind = Kind.NUMERIC if keyword == b"FILTER" else Kind.GEO
        field = self._index.schema.by_name.get(name := args.text(keyword))
        if field is None or field.kind is not kind:
            raise CommandError(b"Expected a %b field near %b" % (kind.value, shown(name)))
        if kind is Kind.NUMERIC:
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

    @property
    def _has_scores(self) -> bool:
        return b"WITHSCORES" in self._flags or (self._sort_name is None and self._count > 0)

    def part(self, _client: Client, scope: Scope) -> Steps[Any]:
        return self._rows_part(Round.of(scope), scope)

    def _select(self, asked: Round, scope: Scope) -> Steps[Selection]:
        if self._sort_name in self._index.schema.by_name:
            yield from self._index.wait_for([self._sort_name])
        return (
            yield from asked.select(
                self._index, self._tree, self._options, scope, self._budget, self._has_scores
            )
        )

    def _rows_part(self, asked: Round, scope: Scope) -> Steps[tuple[int, list[_Row]]]:
        """The count, and the sorted rows. After KNN all are sent: any may be among the nearest overall."""
        selection = yield from self._select(asked, scope)
        wanted = self._offset + self._count if self._count else 0
        if wanted and self._nearest is not None:
            wanted = self._nearest.count
        elif scope.slots is None:  # no other node has rows
            self._skipped = self._offset
        ranked = []
        if wanted:
            ranked = yield from first_matches(
                selection, self._sort_name, self._is_descending, self._skipped, wanted
            )
        return (yield from selection.count()), (yield from self._loaded(selection, ranked))

    def _loaded(self, selection: Selection, ranked: list[Ranked]) -> Steps[list[_Row]]:
        """Adds the other columns, for as many rows in a step as their size allows. Empties the list."""
        rows: list[_Row] = []
        count, size = _STEP_ROWS // 8, 0
        ranked.reverse()
        while ranked:
            if size:
                yield
            batch = self._rows(selection, _popped(ranked, count))
            self._budget.charge(REPLY_COPIES * (size := strings_bytes(batch)))
            if self._options.traces and b"EXPLAINSCORE" in self._flags:
                root, docs = self._options.traces[-1], list(map(_DOCUMENT, batch))
                found = yield from explanations(selection, root, self._options.scorer, docs)
                batch = [(*row, explanation) for row, explanation in zip(batch, found, strict=True)]
            rows += batch
            count = min(count * _STEP_BYTES // size + 1, _STEP_ROWS)
        return rows

    def _rows(self, selection: Selection, ranked: list[Ranked]) -> list[_Row]:
        docs, flags = list(map(_DOCUMENT, ranked)), self._flags
        if removed := selection.view.removed(docs):
            return self._rows(selection, [row for row in ranked if _DOCUMENT(row) not in removed])
        nothing, payload, nearest = [None] * len(docs), self._index.schema.payload_field, self._nearest
        others = zip(
            nothing if nearest is None else selection.distances[nearest.distance_name].scores(docs),
            selection.scores(docs) if b"WITHSCORES" in flags else nothing,
            selection.texts(docs, payload) if b"WITHPAYLOADS" in flags and payload is not None else nothing,
            self._sort_keys(selection, docs) if b"WITHSORTKEYS" in flags else nothing,
            nothing if b"NOCONTENT" in flags else self._pairs(selection, docs),
            strict=True,
        )
        return list(map(add, ranked, others))

    def _sort_keys(self, selection: Selection, docs: list[int]) -> list[bytes | None]:
        values = [None] * len(docs) if self._sort_name is None else selection.values(docs, self._sort_name)
        return [
            None
            if value is None
            else b"$" + value
            if isinstance(value, bytes)
            else b"#" + format_double(value)
            for value in values
        ]

    def _pairs(self, selection: Selection, docs: list[int]) -> list[list[bytes]]:
        """The names and values of each document."""
        schema, returned = self._index.schema, self._returned
        if returned is None:
            returned = [(name, name) for name in selection.distances]
            if schema.is_json and self._sort_name in schema.by_name:
                returned.append((self._sort_name, self._sort_name))
        lists = selection.contents(docs) if self._returned is None else [[] for _ in docs]
        if schema.payload_field is not None:
            lists = [_without(pairs, schema.payload_field) for pairs in lists]
        size = 0
        for name, label in reversed(returned):
            texts = self._texts(selection, docs, name)
            if (size := size + strings_bytes(texts)) > _STEP_BYTES:
                self._budget.check(size)
            for pairs, text in zip(lists, texts, strict=True):
                if text is not None:
                    pairs[:0] = label, text
        if self._highlighter is not None:
            terms = frozenset(selection.terms)
            return [self._highlighter.apply(schema, terms, pairs) for pairs in lists]
        return lists

    @staticmethod
    def _texts(selection: Selection, docs: list[int], name: bytes) -> list[bytes | None]:
        if (distances := selection.distances.get(name)) is not None:
            return [None if each is None else b"%.12g" % each for each in distances.scores(docs)]
        return [*selection.keys(docs)] if name == KEY else selection.texts(docs, name)

    # On the node that was asked

    def reply(self, client: Client, parts: list[Any], is_partial: bool) -> Steps[bytes]:
        total, runs = 0, []
        for count, run in parts:
            total += count
            runs.append(run if len(parts) == 1 else list(map(tuple, run)))  # msgpack has made lists of some
        if self._nearest is not None and total > self._nearest.count:
            total = self._nearest.count
            if nearest := sorted([(_DISTANCE(row), _KEY(row)) for row in chain(*runs)])[:total]:
                runs = [[row for row in run if (_DISTANCE(row), _KEY(row)) <= nearest[-1]] for run in runs]
        is_for_valkey = not self._options.names_dialect or is_glide(client)
        if self._nearest is not None and self._sort_name is None and is_for_valkey:
            runs = [sorted(chain(*runs), key=_DISTANCE_AND_KEY)]
        rows = runs[0] if len(runs) == 1 else (yield from merged(runs, self._offset + self._count))
        del rows[: self._offset - self._skipped], rows[self._count :]
        return (yield from self._encoded(client, total, rows, is_partial))

    def _encoded(self, client: Client, total: int, rows: list[_Row], is_partial: bool) -> Steps[bytes]:
        encode = self._flat if encoder_for(client).version == 2 else self._mapped
        pieces, size = [], 0
        rows.reverse()
        while rows:
            if size:
                yield
            pieces += (some := encode(client, _popped(rows, _STEP_ROWS // 2)))
            size += strings_bytes(some)
            if (more := REPLY_COPIES * size - self._budget.size_bytes) > 0:  # for the rows of other nodes
                self._budget.charge(more)
        if encoder_for(client).version == 2:
            return (yield from joined(pieces, b"*%d\r\n:%d\r\n" % (1 + len(pieces), total)))
        head = b"%%5\r\n+attributes\r\n*0\r\n+format\r\n+STRING\r\n+results\r\n*%d\r\n" % len(pieces)
        warnings = b"*1\r\n+%b\r\n" % PARTIAL if is_partial else b"*0\r\n"
        return (
            yield from joined(pieces, head, b"+total_results\r\n:%d\r\n+warning\r\n%b" % (total, warnings))
        )

    def _score(self, encoder: Encoder, row: _Row) -> bytes:
        score = encoder.double(_SCORE(row))
        return array([score, _nested(row[-1])]) if b"EXPLAINSCORE" in self._flags else score

    def _flat(self, client: Client, rows: list[_Row]) -> list[bytes]:
        flags, encoder = self._flags, encoder_for(client)
        columns = [list(map(bulk, map(_KEY, rows)))]
        if b"WITHSCORES" in flags:
            columns.append([self._score(encoder, row) for row in rows])
        if b"WITHPAYLOADS" in flags:
            columns.append([encoder.optional(_PAYLOAD(row)) for row in rows])
        if b"WITHSORTKEYS" in flags:
            columns.append([encoder.optional(_SORT_KEY(row)) for row in rows])
        if b"NOCONTENT" not in flags:
            columns.append(encode_pairs(map(_PAIRS, rows), False))
        return list(chain.from_iterable(zip(*columns, strict=True)))

    def _mapped(self, client: Client, rows: list[_Row]) -> list[bytes]:
        flags, encoder, maps = self._flags, encoder_for(client), []
        for row in rows:
            entries = [b"+id\r\n" + bulk(_KEY(row))]
            if b"WITHSCORES" in flags:
                entries.append(b"+score\r\n" + self._score(encoder, row))
            if b"WITHPAYLOADS" in flags:
                entries.append(b"+payload\r\n" + encoder.optional(_PAYLOAD(row)))
            if b"WITHSORTKEYS" in flags:
                entries.append(b"+sortkey\r\n" + encoder.optional(_SORT_KEY(row)))
            if (pairs := _PAIRS(row)) is not None:
                entries.append(b"+extra_attributes\r\n" + encode_pairs([pairs], True)[0])
            maps.append(b"%%%d\r\n%b+values\r\n*0\r\n" % (len(entries) + 1, b"".join(entries)))
        return maps


def _popped(rows: list[Any], count: int) -> list[Any]:
    """Takes rows from the end, the last first. Freeing a long list at once would delay other clients."""
    last = rows[: -count - 1 : -1]
    del rows[-count:]
    return last


def _nested(lines: Any) -> bytes:
    return bulk(lines) if isinstance(lines, bytes) else array(list(map(_nested, lines)))


def _without(pairs: list[bytes], name: bytes) -> list[bytes]:
    if name in (names := pairs[::2]):
        at = 2 * names.index(name)
        del pairs[at : at + 2]
    return pairs
