"""The queries of time series by label. The engine finds the series (`node.engine.timeseries.queries`), and in
a cluster `node.fanout.service` gathers those of all shards.
"""

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from itertools import chain, groupby, islice
from operator import itemgetter, neg, pos
from random import randrange

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.steps import Steps, drained, joined
from node.client.blocks import Block
from node.client.client import Client
from node.engine.timeseries.files import TimeSeries
from node.engine.timeseries.queries import Shape, find_series, reduced
from node.fanout.query import REPORTED, Budget, KeyScope
from node.fanout.service import FanoutQueries
from node.registry.spec import READONLY, Flag, Route, Trait, command
from node.resp.encode import Encoder, array, bulk, bulks
from node.search.budget import REPLY_COPIES

_KEYWORDS = frozenset(
    (
        b"LATEST", b"FILTER_BY_TS", b"FILTER_BY_VALUE", b"WITHLABELS", b"SELECTED_LABELS", b"COUNT", b"ALIGN",
        b"AGGREGATION", b"BUCKETTIMESTAMP", b"EMPTY", b"FILTER", b"GROUPBY",
    )
)  # fmt: skip
_RANGE_KEYWORDS = _KEYWORDS | {b"EXCLUDEEMPTY"}
_NAMES_AFTER = {b"GROUPBY": 3, b"AGGREGATION": 1, b"SELECTED_LABELS": 1}
"""So many arguments are no keywords: a label, a reducer and an aggregator may be named `count`."""
_NOT_READABLE = b"NOPERM The filter matches a time series that the user has no permission to read"

_OF_LABELS = (Shape.LABEL_NAMES, Shape.LABEL_VALUE)
_LISTS = (Shape.NAME, *_OF_LABELS)
"""The shapes whose reply is a set of strings."""

_STEP_ROWS, _STEP_SAMPLES = 512, 4096
_ROW_BYTES, _SAMPLE_BYTES = 320, 16

Row = tuple[bytes, int, bytes, bytes]
"""A key, its slot, its group and its content. In a part of TS.QUERYLABELS, a result stands for the key."""
_ORDER = itemgetter(2, 0)


@dataclass(eq=False, repr=False)
class LabelQuery:
    """A query of time series by their labels.

    `range` is two timestamps and the options of TS.RANGE. `reducer` is empty without GROUPBY.
    """

    name: bytes
    acl: Acl
    budget: Budget
    shape: Shape
    range: list[bytes] = field(default_factory=lambda: [b"-", b"+"])
    filters: list[bytes] = field(default_factory=list)
    with_labels: bool = False
    excludes_empty: bool = False
    selected_labels: list[bytes] = field(default_factory=list)
    group_label: bytes = b""
    reducer: bytes = b""
    timeout_ms = 0
    allows_partial = False

    @property
    def is_reverse(self) -> bool:
        return self.name == b"TS.MREVRANGE"

    def part(self, client: Client, scope: KeyScope) -> Steps[list[Row]]:
        found: list[Row] = []
        names, offset, excluded = b"", 0, set(scope.excluded)
        labels: set[bytes] = set()
        while True:
            rows, names, offset = find_series(client, self, self.shape, names, offset)
            rows = self._readable(client, rows)
            if scope.slots is not None:
                rows = [row for row in rows if scope.slots[row[1]] and row[0] not in excluded]
                scope.reported += dict.fromkeys(row[0] for row in rows if scope.slots[row[1]] == REPORTED)
            if self.excludes_empty:  # only now, or NOPERM would tell which samples a series has
                rows = [row for row in rows if row[3]]
            elif self.shape in _OF_LABELS:
                rows = [(label, 0, b"", b"") for label in {row[2] for row in rows} - labels]
                labels.update(row[0] for row in rows)
            size = sum(_ROW_BYTES + len(key) + len(group) + len(content) for key, _, group, content in rows)
            self.budget.charge(size if offset else size + len(names))
            found += rows
            if offset == len(names):
                break
            yield
        if scope.slots is not None and REPORTED in scope.slots:
            scope.reported += yield from self._other_moving_series(client, scope.slots, set(scope.reported))
        return found

    def _other_moving_series(self, client: Client, slots: bytes, matches: set[bytes]) -> Steps[list[bytes]]:
        """Returns the series in migrating slots that do not match.

        After a failed MIGRATE, the importing node may have copies of these whose old labels match.
        """
        moving = [slot for slot, mark in enumerate(slots) if mark == REPORTED]
        series: list[bytes] = []
        for batch in chain.from_iterable(map(client.db.slot_batches, moving)):
            others = (key for key in batch if key not in matches and type(client.peek(key)) is TimeSeries)
            series += (
                key
                for key in others
                if client.permissions is None or self.acl.may_read(client, self.name, key)
            )
            yield
        return series

    def _readable(self, client: Client, rows: list[Row]) -> list[Row]:
        """Applies the user's key permissions to the rows.

        Only a list of names or labels leaves out those that the user may not read.
        """
        if client.permissions is None:
            return rows
        readable = [row for row in rows if self.acl.may_read(client, self.name, row[0])]
        if len(readable) < len(rows) and self.shape not in _LISTS:
            raise CommandError(_NOT_READABLE)
        return readable

    def reply(self, client: Client, parts: list[list[Row]], is_partial: bool) -> Steps[bytes]:
        assert not is_partial
        runs, entries = [], []
        for part in parts:
            while part:
                runs.append(sorted(part[-_STEP_ROWS:], key=_ORDER))
                del part[-_STEP_ROWS:]
                if part:
                    yield
        rows = iter(runs[0] if len(runs) == 1 else merge(*map(drained, runs), key=_ORDER))
        if self.shape == Shape.SAMPLES:
            for value, group in groupby(rows, itemgetter(2)):
                entries.append((yield from self._group(client, value, group)))
        elif self.shape in _OF_LABELS:
            rows = (next(same) for _, same in groupby(rows, _ORDER))  # several parts may have the same
        while batch := list(islice(rows, _STEP_ROWS)):
            encoded = [bulk(row[0]) if self.shape in _LISTS else row[3] for row in batch]
            self.budget.charge((REPLY_COPIES - 1) * sum(map(len, encoded)))
            entries += encoded
            if len(batch) == _STEP_ROWS:
                yield
        kind = b"*" if client.reply.version == 2 else b"~" if self.shape in _LISTS else b"%"
        return (yield from joined(entries, b"%b%d\r\n" % (kind, len(entries))))

    def _reduced(self, client: Client, contents: list[bytes]) -> Steps[bytes]:
        pieces, count = [], 0
        for samples in _by_time(contents, self.is_reverse):
            if samples:
                piece, count = reduced(client, self, samples, count)
                self.budget.charge(REPLY_COPIES * len(piece))
                pieces.append(piece)
            yield
        return (yield from joined(pieces, b"*%d\r\n" % count))

    def _group(self, client: Client, value: bytes, rows: Iterator[Row]) -> Steps[bytes]:
        encoder, reducer, sources, contents = client.reply, self.reducer.lower(), [], []
        for key, _, _, content in rows:
            sources.append(key)
            contents.append(content)
            if not len(sources) % _STEP_ROWS:
                yield
        name = bulk(b"%b=%b" % (self.group_label, value))
        samples = yield from self._reduced(client, contents)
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


def _by_time(contents: list[bytes], is_reverse: bool) -> Iterator[bytes]:
    """Yields the samples of all series for one span of time after another; nothing where a step ends."""
    size = max(_STEP_SAMPLES, 8 * len(contents))
    if sum(map(len, contents)) <= size * _SAMPLE_BYTES:
        yield b"".join(contents)
        return
    order, stride, times, marks = neg if is_reverse else pos, size // 8, [], list[int]()
    for number, content in enumerate(contents):
        times.append(memoryview(content).cast("q")[::2])
        marks += map(order, times[-1][randrange(stride) :: stride])
        if not number % _STEP_ROWS:
            yield b""
    starts = [0] * len(contents)
    for last in [*dict.fromkeys(sorted(marks)[7::8]), 1 << 63]:
        pieces = []
        for number, start in enumerate(starts):
            end = starts[number] = bisect_right(times[number], last, start, key=order)
            pieces.append(contents[number][start * _SAMPLE_BYTES : end * _SAMPLE_BYTES])
            if not number % _STEP_ROWS:
                yield b""
        yield b"".join(pieces)


def _clauses(args: list[bytes], keywords: frozenset[bytes]) -> list[tuple[bytes, list[bytes]]]:
    """Each keyword with the arguments that follow it. The keyword of those before the first is empty."""
    clauses: list[tuple[bytes, list[bytes]]] = [(b"", [])]
    for arg in args:
        keyword, values = clauses[-1]
        is_name = len(values) < _NAMES_AFTER.get(keyword, 0)
        if arg.upper() in keywords and not is_name:
            clauses.append((arg.upper(), []))
        else:
            values.append(arg)
    return clauses


def _parse_labels(name: bytes, acl: Acl, budget: Budget, argv: list[bytes]) -> LabelQuery:
    if argv[1].upper() == b"LABELS":
        query, rest = LabelQuery(name, acl, budget, Shape.LABEL_NAMES), argv[2:]
    elif argv[1].upper() == b"VALUES" and len(argv) > 2:
        query, rest = LabelQuery(name, acl, budget, Shape.LABEL_VALUE, group_label=argv[2]), argv[3:]
    else:
        raise CommandError(b"ERR TSDB: TS.QUERYLABELS takes LABELS, or VALUES and a label")
    if rest and (rest[0].upper() != b"FILTER" or len(rest) == 1):
        raise CommandError(b"ERR syntax error")
    query.filters = rest[1:]
    return query


def _parse(name: bytes, acl: Acl, budget: Budget, argv: list[bytes]) -> LabelQuery:
    if name == b"TS.QUERYINDEX":
        return LabelQuery(name, acl, budget, Shape.NAME, filters=argv[1:])
    if name == b"TS.QUERYLABELS":
        return _parse_labels(name, acl, budget, argv)
    has_range = name != b"TS.MGET"
    (_, span), *clauses = _clauses(argv[1:], _RANGE_KEYWORDS if has_range else _KEYWORDS)
    if b"FILTER" not in dict(clauses):
        raise CommandError(b"ERR wrong number of arguments for '%b' command" % name.lower())
    if len(span) != 2 * has_range:
        raise CommandError(b"ERR syntax error")
    query = (
        LabelQuery(name, acl, budget, Shape.ROWS, span)
        if has_range
        else LabelQuery(name, acl, budget, Shape.LAST_SAMPLE)
    )
    for keyword, values in clauses:
        if keyword == b"FILTER":
            query.filters += values
        elif keyword == b"WITHLABELS" and not values:
            query.with_labels = True
        elif keyword == b"EXCLUDEEMPTY" and not values:
            query.excludes_empty = True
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
    if query.excludes_empty and query.shape == Shape.SAMPLES:
        raise CommandError(b"ERR TSDB: EXCLUDEEMPTY cannot be used with GROUPBY")
    return query


def _declare(name: bytes, summary: str, arity: int, since: str, complexity: str) -> None:
    def answer(queries: FanoutQueries, acl: Acl, client: Client, argv: list[bytes]) -> bytes | Block:
        return queries.answer(client, argv, partial(_parse, name, acl, queries.memory.budget(client)))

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
        needs=(FanoutQueries, Acl),
        waits=True,
    )(answer)


_FINDING = "O(N), N: series that pass the most selective filter"
_READING = _FINDING + "; and that of TS.RANGE for each result"

_declare(
    b"TS.QUERYINDEX", "Returns the keys of the time series whose labels pass filters.", -2, "1.0.0", _FINDING
)
_declare(
    b"TS.QUERYLABELS",
    "Returns the label names, or the values of one label, of all time series or those that pass filters.",
    -2,
    "8.10.0",
    _FINDING + ", or all",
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
