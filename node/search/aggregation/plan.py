"""From the steps of a request to a pipeline.

Rows flow through the pipeline in tables. It is cut into sections, each of which ends with a collector: a
GROUPBY or a LIMIT. Every node runs the first section on its documents and exports what its collector holds.
The node that answers merges these parts and runs the other sections. A single node does so with one part.

Names are resolved here, once: the stages know columns only by their numbers.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import compress
from typing import Any

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.base.steps import Steps
from node.search.aggregation.groups import Groups
from node.search.aggregation.reducers import STATISTICS, Count, Distinct, First, Quantile, Reducer
from node.search.aggregation.stages import Apply, Collector, Layout, Limit, Pack, Sort, Stage
from node.search.aggregation.tables import DOCUMENT, KEYS, RANK, STEP_BYTES, Charge, RowBatch
from node.search.aggregation.values import first_values
from node.search.arguments import Arguments, shown
from node.search.budget import Budget
from node.search.expressions import parse_expression
from node.search.functions import Column
from node.search.index.reading import Source
from node.search.index.schema import KEY, FieldType, Schema
from node.search.query.selection import SCORE, Selection

STEPS_MAX = 128
COLUMNS_MAX = 4096
PROPERTIES_MAX = 32  # of a GROUPBY or a SORTBY
GROUPINGS_MAX = 16
EXPRESSIONS_BYTES_MAX = 64 * 1024
SAMPLE_MAX = 1000
_FIRST_ROWS, _READ_ROWS = 16, 128

Order = list[tuple[bytes, bool]]  # properties, each with whether it is descending
Reduction = tuple[bytes, list[bytes], bytes | None]  # function, arguments, alias


@dataclass
class Section:
    """A part of a pipeline, up to a stage that needs all rows.

    `bounds` are the start and the end of its LIMIT; None if it ends with a GROUPBY.
    """

    stages: list[Stage]
    collector: Callable[[Budget], Collector]
    bounds: tuple[int, int] | None

    @classmethod
    def limited(cls, stages: list[Stage], start: int, end: int, needed: set[int] | None = None) -> Section:
        return cls(stages, partial(Limit, start, end, needed=needed), (start, end))

    def run(self, tables: Iterable[RowBatch], budget: Budget) -> Steps[tuple[Collector, int]]:
        """Runs the stages. Returns the collector, and how many rows it got."""
        collector, rows = self.collector(budget), 0
        for table in tables:
            for stage in self.stages:
                yield from table.load(stage.reads)
                yield from stage.run(table)
            rows += table.rows
            yield from collector.add(table)
            yield
        return collector, rows

    def merged(self, parts: Iterable[Any], budget: Budget) -> Steps[list[RowBatch]]:
        """The results, from what the collectors of all nodes exported."""
        collector = self.collector(budget)
        for part in parts:
            yield from collector.merge(part)
        return (yield from collector.finish())


class PipelineRequest:
    """The steps as they were given. They are planned later, since the parameters may follow them."""

    def __init__(self) -> None:
        self.loads: list[tuple[bytes, bytes]] = []  # what to read, and its name
        self.loads_all = False
        self.steps: list[Callable[[PipelinePlan], None]] = []
        self.limit_end: int | None = None
        self.largest_limit = 0
        self._limit_at: int | None = None
        self._groupings = self._expressions_bytes = 0

    def take(self, keyword: bytes, args: Arguments) -> bool:
        """Reads the step that starts with `keyword`; False if there is no such step. Raises CommandError."""
        match keyword:
            case b"LOAD":
                self._take_load(args)
            case b"APPLY" | b"FILTER":
                text = args.text(keyword)
                self._expressions_bytes += len(text)
                _at_most(EXPRESSIONS_BYTES_MAX, self._expressions_bytes, b"bytes of expressions")
                name = None if keyword == b"FILTER" else _alias(args) or text
                self.steps.append(lambda plan: plan.apply(text, name))
            case b"GROUPBY":
                self._take_grouping(args)
            case b"SORTBY":
                self._take_sort(args)
            case b"LIMIT":
                start = args.integer(keyword)
                end = self.limit_end = start + args.integer(keyword)
                self.largest_limit = max(self.largest_limit, end - start)
                self._limit_at = len(self.steps)
                self.steps.append(lambda plan: plan.limit(start, end))
            case _:
                return False
        _at_most(STEPS_MAX, len(self.steps), b"steps")
        return True

    def _take_load(self, args: Arguments) -> None:
        if self._groupings:
            raise CommandError(b"LOAD cannot be applied after GROUPBY")
        if args.skips(b"*"):
            self.loads_all = True
            return
        names = Arguments(args.counted(b"LOAD"), 0)
        while names:
            source = names.text(b"LOAD").removeprefix(b"@")
            if source == b"*":
                self.loads_all = True
            else:
                self.loads.append((source, _alias(names) or source))
            _at_most(COLUMNS_MAX, len(self.loads), b"properties")

    def _take_sort(self, args: Arguments) -> None:
        """Parses SORTBY. A LIMIT right before it applies after it: clients send the two in either order."""
        order = _order(args.counted(b"SORTBY"))
        steps: list[Callable[[PipelinePlan], None]] = [lambda plan: plan.sort(order)]
        if args.skips(b"MAX") and (end := args.integer(b"MAX")):
            steps.append(lambda plan: plan.limit(0, end))
        at = len(self.steps) - (self._limit_at == len(self.steps) - 1)
        self.steps[at:at] = steps

    def _take_grouping(self, args: Arguments) -> None:
        names = args.counted(b"GROUPBY")
        self._groupings += 1
        _at_most(GROUPINGS_MAX, self._groupings, b"GROUPBY steps")
        _at_most(PROPERTIES_MAX, len(names), b"properties in a GROUPBY")
        reductions: list[Reduction] = []
        while args.skips(b"REDUCE"):
            reductions.append((args.text(b"REDUCE"), args.counted(b"REDUCE"), _alias(args)))
            _at_most(STEPS_MAX, len(reductions), b"reducers in a GROUPBY")
        self.steps.append(lambda plan: plan.group([name.removeprefix(b"@") for name in names], reductions))


def _at_most(limit: int, count: int, what: bytes) -> None:
    if count > limit:
        raise CommandError(b"An aggregation may have at most %d %b" % (limit, what))


def _alias(args: Arguments) -> bytes | None:
    return args.text(b"AS") if args.skips(b"AS") else None


def _order(words: list[bytes]) -> Order:
    args = Arguments(words, 0)
    order: Order = []
    while args or not order:
        name = args.text(b"SORTBY").removeprefix(b"@")
        order.append((name, not args.skips(b"ASC") and args.skips(b"DESC")))
        _at_most(PROPERTIES_MAX, len(order), b"properties in a SORTBY")
    return order


class PipelinePlan:
    """Builds a pipeline.

    The methods add to the pipeline, and raise CommandError. `sources` read the columns of documents.
    """

    def __init__(self, schema: Schema, params: Mapping[bytes, bytes]) -> None:
        self.sections: list[Section] = []
        self.sources: dict[int, Callable[[Selection, list[int]], Column]] = dict.fromkeys(
            (RANK, KEYS), Selection.keys
        )
        self.columns = DOCUMENT + 1
        self.read_names: list[bytes] = []
        self.is_arranged = False
        self._schema, self._params = schema, params
        self._stages: list[Stage] = []
        self._known: dict[bytes, int] = {}
        self._shown: dict[bytes, int] = {}
        self._optional: set[int] = set()
        self._contents: int | None = None
        self._has_documents = True
        self._scores: list[int] = []
        self._json_sources: dict[
            int, bytes
        ] = {}  # what the columns of LOAD show of JSON: steps need its value

    def tables(
        self, selection: Selection, budget: Budget, after: bytes | None = None, *, scores: bool = True
    ) -> Iterator[RowBatch]:
        """Streams the matches whose keys sort `after` one. The larger the rows, the fewer a table has."""

        def read(number: int, docs: list[int]) -> Iterator[Column]:
            for at in range(0, len(docs), _READ_ROWS):
                yield self.sources[number](selection, docs[at : at + _READ_ROWS])

        size = _FIRST_ROWS
        for batch in selection.batches():
            left = batch
            if after is not None:
                left = list(compress(batch, map(after.__lt__, selection.keys(batch))))
            while True:
                docs, left = left[:size], left[size:]
                if removed := set(selection.view.removed(docs)):
                    docs = [doc for doc in docs if doc not in removed]
                table = RowBatch(len(docs), Charge(budget), (), read)
                table[DOCUMENT] = docs
                for number in self._scores if scores else ():  # the stream keeps only those of this batch
                    table.put(number, self.sources[number](selection, docs))
                yield table
                if docs:
                    size = min(len(docs) * STEP_BYTES // (table.charge.size_bytes + 1) + 1, 8 * size)
                if not left:
                    break

    def layout(self) -> Layout:
        return Layout(dict(self._shown), frozenset(self._optional), self._contents)

    def follow(self, request: PipelineRequest) -> None:
        """Adds all steps, and a last section that puts the rows in order."""
        if request.loads_all:
            self._contents = self._new_source(Selection.contents)
        loaded = [(name, self._load(source)) for source, name in request.loads]
        for name, (for_steps, for_reply) in loaded:
            self._known[name], self._shown[name] = for_steps, for_reply
        for step in request.steps:
            step(self)
        if self._stages or not self.sections or self.sections[-1].bounds is None:
            self.limit(0, INT64_MAX)

    def define(self, name: bytes, number: int | None = None, *, is_shown: bool = True) -> int:
        """Names a column, by default a new one that the caller fills in."""
        if number is None:
            number = self._new_column()
            self._optional.add(number)
        self._known[name] = number
        if is_shown:
            self._shown[name] = number
        return number

    def read(self, name: bytes) -> int:
        """A new column with what `Selection.values` gives."""
        self.read_names.append(name)
        field = self._schema.by_name.get(name)
        if self._schema.is_json and field is not None and field.kind is not FieldType.NUMERIC:
            return self._new_source(partial(first_values, name))
        number = self._new_source(lambda selection, docs: selection.values(docs, name))
        if name == SCORE:
            self._scores.append(number)
        return number

    def apply(self, text: bytes, name: bytes | None) -> None:
        """Adds an APPLY stage, or without a name a FILTER."""
        expression = parse_expression(text, self._params)
        inputs = {each: self._column(each) for each in expression.names}
        target = None if name is None else self.define(name, self._new_column())
        self._stages.append(Apply(expression, inputs, target))

    def sort(self, order: Order) -> None:
        self.is_arranged = True
        self._rank(order, RANK)

    def limit(self, start: int, end: int) -> None:
        self._end_section(Section.limited(self._stages, start, end))

    def group(self, names: list[bytes], reductions: list[Reduction]) -> None:
        keys = [(self._column(name), self._new_column()) for name in names]
        results = {name: number for name, (_, number) in zip(names, keys, strict=True)}
        reducers = {}
        for function, words, alias in reductions:
            bare = b",".join(word.removeprefix(b"@") for word in words)
            name = alias or (b"__generated_alias" + function + bare).lower()
            if name in results:
                raise CommandError(b"Property `%b` specified more than once" % shown(name))
            args, results[name] = Arguments(words, 0), self._new_column()
            reducers[results[name]] = self._reducer(function.upper(), args)
            if args:
                raise CommandError(b"Bad arguments for %b: Unknown argument" % function.upper())
        self._end_section(Section(self._stages, partial(Groups, keys, reducers), None))
        self._known, self._shown, self._contents = results, dict(results), None
        self._has_documents, self.is_arranged = False, True

    def _end_section(self, section: Section) -> None:
        self.sections.append(section)
        self._stages = []

    def _new_column(self) -> int:
        self.columns += 1
        _at_most(COLUMNS_MAX, self.columns, b"properties")
        return self.columns - 1

    def _new_source(self, read: Callable[[Selection, list[int]], Column]) -> int:
        number = self._new_column()
        self.sources[number] = read
        self._optional.add(number)
        return number

    def _load(self, source: bytes) -> tuple[int, int]:
        """The columns for the steps and for the reply. A number is shown as it is stored, with all digits."""
        if source in self._known or source in (KEY, SCORE):
            number = self._known.get(source) or self.read(source)
            return number, number
        field = self._schema.by_name.get(source)
        if field is None and source.startswith(b"$"):
            Source(source, self._schema.is_json)  # a bad path is an error even if nothing matches
        text = self._new_source(lambda selection, docs: selection.texts(docs, source))
        if self._schema.is_json:
            self._json_sources[text] = source
        return self.read(source) if field is not None and field.kind is FieldType.NUMERIC else text, text

    def _column(self, name: bytes) -> int:
        """Returns the column of a property. A field of the schema is loaded by its first use."""
        name = name.removeprefix(b"@")
        if name not in self._known:
            is_special = name in (KEY, SCORE)
            is_in_contents = self._contents is not None and not self._schema.is_json and not is_special
            if not self._has_documents or not (is_special or is_in_contents or name in self._schema.by_name):
                raise CommandError(b"Property `%b` not loaded nor in schema" % shown(name))
            self.define(name, self.read(name), is_shown=not is_in_contents)
        elif (source := self._json_sources.get(self._known[name])) is not None:
            self._known[name] = self._new_source(partial(first_values, source))
        return self._known[name]

    def _rank(self, order: Order, target: int) -> int:
        self._stages.append(
            Sort([(self._column(name), is_descending) for name, is_descending in order], target)
        )
        return target

    def _reducer(self, function: bytes, args: Arguments) -> Reducer:
        if function in STATISTICS:
            return STATISTICS[function]((self._column(args.text(function)),))
        match function:
            case b"COUNT":
                return Count()
            case b"COUNT_DISTINCT" | b"COUNT_DISTINCTISH" | b"TOLIST":
                return Distinct((self._column(args.text(function)),), only_counts=function != b"TOLIST")
            case b"QUANTILE":
                column, fraction = self._column(args.text(function)), args.number(function)
                if not 0 <= fraction <= 1:
                    raise CommandError(b"Percentage must be between 0.0 and 1.0")
                return Quantile((column,), fraction)
            case b"RANDOM_SAMPLE":
                return First((self._column(args.text(function)),), 0, args.integer(function, 0, SAMPLE_MAX))
            case b"FIRST_VALUE":
                column, ranks = self._column(args.text(function)), RANK
                if args.skips(b"BY"):
                    ranks = self._rank(_order(args.argv[args.at :]), self._new_column())
                    args.at = len(args.argv)
                return First((column, ranks), 0, 1, is_list=False)
            case b"COLLECT":
                return self._collecting(args)
        raise CommandError(b"No such reducer: %b" % shown(function))

    def _collecting(self, args: Arguments) -> Reducer:
        if not args.skips(b"FIELDS"):
            raise CommandError(b"Bad arguments for COLLECT: Expected FIELDS")
        layout = self.layout()
        if not args.skips(b"*"):
            columns = {name.removeprefix(b"@"): self._column(name) for name in args.counted(b"FIELDS")}
            layout = Layout(columns, frozenset(columns.values()), None)
        if args.skips(b"DISTINCT"):
            raise CommandError(b"DISTINCT is not supported in COLLECT")
        records, ranks, start, count = self._new_column(), RANK, 0, INT64_MAX
        self._stages.append(Pack(layout, records))
        if args.skips(b"SORTBY"):
            ranks = self._rank(_order(args.counted(b"SORTBY")), self._new_column())
        if args.skips(b"LIMIT"):
            start, count = args.integer(b"LIMIT"), args.integer(b"LIMIT")
        return First((records, ranks), start, start + count)
