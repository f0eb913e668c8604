"""The queries of time series by label. The engine finds the series (`node.engine.timeseries.queries`), and in
a cluster `node.proxy.spanning` gathers those of all shards.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.blocks import Block
from node.client.client import Client
from node.engine.timeseries.queries import Shape, find_series, reduced
from node.proxy.query import REPORTED, Scope
from node.proxy.spanning import SpanningQueries
from node.registry.spec import READONLY, Flag, Route, Trait, command
from node.resp.encode import Encoder, array, bulk, bulks

_KEYWORDS = frozenset(
    (
        b"LATEST", b"FILTER_BY_TS", b"FILTER_BY_VALUE", b"WITHLABELS", b"SELECTED_LABELS", b"COUNT", b"ALIGN",
        b"AGGREGATION", b"BUCKETTIMESTAMP", b"EMPTY", b"FILTER", b"GROUPBY",
    )
)  # fmt: skip
_NAMES_AFTER = {b"GROUPBY": 3, b"AGGREGATION": 1, b"SELECTED_LABELS": 1}
"""So many arguments are no keywords: a label, a reducer and an aggregator may be named `count`."""
_NOT_READABLE = b"NOPERM The filter matches a time series that the user has no permission to read"

Row = tuple[bytes, int, bytes, bytes]
"""A key, its slot, its group and its content."""


@dataclass
class LabelQuery:
    """`range` is two timestamps and the options of TS.RANGE. `reducer` is empty without GROUPBY."""

    name: bytes
    acl: Acl
    shape: Shape
    range: list[bytes] = field(default_factory=lambda: [b"-", b"+"])
    filters: list[bytes] = field(default_factory=list)
    with_labels: bool = False
    selected_labels: list[bytes] = field(default_factory=list)
    group_label: bytes = b""
    reducer: bytes = b""
    timeout_ms = 0
    allows_partial = False

    @property
    def is_reverse(self) -> bool:
        return self.name == b"TS.MREVRANGE"

    def part(self, client: Client, scope: Scope) -> Steps[list[Row]]:
        yield from ()
        rows = self._find(client)
        if scope.slots is not None:
            excluded = set(scope.excluded)
            rows = [row for row in rows if scope.slots[row[1]] and row[0] not in excluded]
            scope.reported += [row[0] for row in rows if scope.slots[row[1]] == REPORTED]
        return rows

    def _find(self, client: Client) -> list[Row]:
        """Only a list of names leaves out those that the user may not read."""
        rows = find_series(client, self, self.shape)
        if client.permissions is None:
            return rows
        readable = [row for row in rows if self.acl.may_read(client, self.name, row[0])]
        if len(readable) < len(rows) and self.shape != Shape.NAME:
            raise CommandError(_NOT_READABLE)
        return readable

    def reply(self, client: Client, parts: list[list[Row]], is_partial: bool) -> Steps[bytes]:
        assert not is_partial
        yield from ()
        rows = sorted([row for part in parts for row in part], key=itemgetter(0))
        if self.shape == Shape.NAME:
            return client.reply.set_of_bulks([row[0] for row in rows])
        if self.shape == Shape.SAMPLES:
            groups: dict[bytes, list[Row]] = {}
            for row in rows:
                groups.setdefault(row[2], []).append(row)
            entries = [self._group(client, value, groups[value]) for value in sorted(groups)]
        else:
            entries = [row[3] for row in rows]
        head = b"*%d\r\n" if client.reply.version == 2 else b"%%%d\r\n"
        return b"".join([head % len(entries), *entries])

    def _group(self, client: Client, value: bytes, rows: list[Row]) -> bytes:
        encoder, reducer, sources = client.reply, self.reducer.lower(), [row[0] for row in rows]
        name = bulk(b"%b=%b" % (self.group_label, value))
        samples = reduced(client, self, b"".join([row[3] for row in rows]))
        labels = {self.group_label: value}
        if encoder.version == 2:
            labels |= {b"__reducer__": reducer, b"__source__": b",".join(sources)}
            return array([name, self._labels(encoder, labels), samples])
        reducers = encoder.map([(bulk(b"reducers"), bulks([reducer]))])
        return name + array(
            [
                self._labels(encoder, labels),
                reducers,
                encoder.map([(bulk(b"sources"), bulks(sources))]),
                samples,
            ]
        )

    def _labels(self, encoder: Encoder, labels: dict[bytes, bytes]) -> bytes:
        names = list(labels) if self.with_labels else self.selected_labels
        pairs = [(bulk(name), encoder.optional(labels.get(name))) for name in names]
        return array([array(pair) for pair in pairs]) if encoder.version == 2 else encoder.map(pairs)


def _clauses(args: list[bytes]) -> list[tuple[bytes, list[bytes]]]:
    """Each keyword with the arguments that follow it. The keyword of those before the first is empty."""
    clauses: list[tuple[bytes, list[bytes]]] = [(b"", [])]
    for arg in args:
        keyword, values = clauses[-1]
        is_name = len(values) < _NAMES_AFTER.get(keyword, 0)
        if arg.upper() in _KEYWORDS and not is_name:
            clauses.append((arg.upper(), []))
        else:
            values.append(arg)
    return clauses


def _parse(name: bytes, acl: Acl, argv: list[bytes]) -> LabelQuery:
    if name == b"TS.QUERYINDEX":
        return LabelQuery(name, acl, Shape.NAME, filters=argv[1:])
    has_range = name != b"TS.MGET"
    (_, span), *clauses = _clauses(argv[1:])
    if b"FILTER" not in dict(clauses):
        raise CommandError(b"ERR wrong number of arguments for '%b' command" % name.lower())
    if len(span) != 2 * has_range:
        raise CommandError(b"ERR syntax error")
    query = LabelQuery(name, acl, Shape.ROWS, span) if has_range else LabelQuery(name, acl, Shape.LAST_SAMPLE)
    for keyword, values in clauses:
        if keyword == b"FILTER":
            query.filters += values
        elif keyword == b"WITHLABELS" and not values:
            query.with_labels = True
        elif keyword == b"SELECTED_LABELS" and values:
            query.selected_labels += values
        elif keyword == b"GROUPBY" and has_range and len(values) == 3 and values[1].upper() == b"REDUCE":
            query.shape, query.group_label, query.reducer = Shape.SAMPLES, values[0], values[2]
        elif has_range or keyword == b"LATEST":
            query.range += [keyword, *values]
        else:
            raise CommandError(b"ERR syntax error")
    if query.with_labels and query.selected_labels:
        raise CommandError(b"ERR TSDB: cannot accept WITHLABELS and SELECT_LABELS together")
    return query


def _declare(name: bytes, summary: str, arity: int, since: str, complexity: str) -> None:
    def answer(queries: SpanningQueries, acl: Acl, client: Client, argv: list[bytes]) -> bytes | Block:
        return queries.answer(client, argv, partial(_parse, name, acl))

    answer.__doc__ = summary
    command(
        name,
        arity=arity,
        group="module",
        since=since,
        flags=READONLY | Flag.MODULE,
        complexity=complexity,
        route=Route.FANOUT,
        traits=Trait.WHOLE_DATABASE,
        categories=["timeseries"],
        needs=(SpanningQueries, Acl),
        waits=True,
    )(answer)


_FINDING = "O(N), N: series that pass the most selective filter"
_READING = _FINDING + "; and that of TS.RANGE for each result"

_declare(
    b"TS.QUERYINDEX", "Returns the keys of the time series whose labels pass filters.", -2, "1.0.0", _FINDING
)
_declare(
    b"TS.MGET",
    "Returns the last sample of each time series whose labels pass filters.",
    -3,
    "1.0.0",
    _FINDING,
)
_declare(b"TS.MRANGE", "Like TS.RANGE, for the time series whose labels pass filters.", -5, "1.0.0", _READING)
_declare(
    b"TS.MREVRANGE", "Like TS.REVRANGE, for the time series whose labels pass filters.", -5, "1.4.0", _READING
)
