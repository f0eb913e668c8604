"""Turns the tree of a query into iterators (`node.search.index.iterators`) on one node.

Narrow ranges, circles, shapes and vectors are not found in the order of documents. Their matches are
collected first, and charged to the query's budget.
"""

import math

from node.base.steps import Steps
from node.fanout.query import KeyScope
from node.search.budget import Budget
from node.search.index.documents import Scorer, View
from node.search.index.expansion import matching_terms
from node.search.index.hits import Hits, hits_of
from node.search.index.index import Index
from node.search.index.iterators import (
    Between,
    Complement,
    Everything,
    Listed,
    Matches,
    Phrase,
    Scored,
    Term,
    intersection_of,
    union_of,
)
from node.search.index.numbers import Numbers, ranges_around
from node.search.index.shapes import geometries_in, is_related
from node.search.index.windows import windows
from node.search.query import nearest, tree
from node.search.query.options import QueryOptions
from node.search.query.selection import Selection
from node.search.query.statistics import ScoringStatistics
from node.search.query.words import Text, document_frequency, groups_of, leaves_of, terms_of

_SCORERS = {
    b"BM25": Scorer.BM25,
    b"TFIDF": Scorer.TFIDF,
    b"TFIDF.DOCNORM": Scorer.TFIDF_BY_LENGTH,
    b"DISMAX": Scorer.FREQUENCY,
}
_TANH_FACTOR = 4
_STEP_ITERATORS = 32
_ITERATOR_BYTES = 512
_HIT_BYTES = 32  # in a list that has just doubled
_COLLECT_WORK = 8  # collecting a number takes as long as checking so many
_LATER: dict[type, int] = {
    tree.NumericRange: 1,
    tree.Not: 1,
    tree.Optional: 1,
    tree.VectorRange: 2,
    tree.Shape: 3,
}
"""Clauses that are cheaper among the matches of the others."""


def select(
    index: Index,
    root: tree.QueryNode,
    options: QueryOptions,
    scope: KeyScope,
    budget: Budget,
    scores: bool = True,
    statistics: ScoringStatistics | None = None,
    matcher: type[Matcher] | None = None,
) -> Steps[Selection]:
    """Opens the stream of a query's matches. Raises CommandError.

    Without `scores`, those of the selection mean nothing. Without `statistics`, this node's are used.
    """
    view = yield from _view_for(index, root, scope)
    matching = (matcher or Matcher)(
        index, view, options=options, budget=budget, scores=scores, statistics=statistics
    )
    return (yield from matching.select(root))


def statistics_of(
    index: Index, root: tree.QueryNode, options: QueryOptions, scope: KeyScope, budget: Budget
) -> Steps[ScoringStatistics]:
    """Returns this node's share of the statistics that a query is scored with. Raises CommandError."""
    view = yield from _view_for(index, root, scope)
    frequencies = {}
    for node in tree.walk(root):
        for group in (yield from groups_of(index, options, node, budget)) if isinstance(node, Text) else ():
            if (label := group[3]) not in frequencies:
                budget.charge(_ITERATOR_BYTES + len(label))
                frequencies[label] = yield from document_frequency(index, view, group)
            yield
    return ScoringStatistics(int(view.count), view.total_length, frequencies)


def _view_for(index: Index, root: tree.QueryNode, scope: KeyScope) -> Steps[View]:
    return index.view_for(lambda: tree.fields_of(root, [field.name for field in index.text_fields]), scope)


class Matcher:
    """Builds the iterators for a query's tree.

    The iterator of a clause may leave out documents that do not match all of `among`.
    """

    def __init__(
        self,
        index: Index,
        view: View,
        *,
        options: QueryOptions,
        budget: Budget,
        scores: bool,
        statistics: ScoringStatistics | None,
    ) -> None:
        self._index = index
        self._view = view
        self._options = options
        self._budget = budget
        self._scorer = _SCORERS.get(options.scorer, Scorer.BM25STD) if scores else None
        self._frequencies = {} if statistics is None else statistics.frequencies
        self._highest = None if statistics is None else statistics.highest
        if statistics is not None:
            view.count, view.total_length = statistics.documents, statistics.total_length
        self._distances: dict[bytes, Hits] = {}
        self._words: list[bytes] = []
        self._terms: dict[int, list[Term]] = {}  # by the identity of a text clause
        self._clauses = 0
        self._uncharged = 0  # iterators made in this step

    def select(self, root: tree.QueryNode) -> Steps[Selection]:
        view, options = self._view, self._options
        among: list[Matches] = (
            [] if options.in_keys is None else [self._listed(view.with_keys(options.in_keys))]
        )
        clause = root.among if type(root) is tree.Nearest else root
        is_filtered = type(clause) is not tree.Everything or among or view.excluded
        if clause is root or is_filtered or options.traces is not None:
            matches = intersection_of([*among, (yield from self._match(clause, among))])
        if type(root) is tree.Nearest:
            matches = yield from self._nearest(
                root, (yield from self._collect([matches])) if is_filtered else None
            )
        has_own_scores = self._index.schema.score != 1 or self._index.schema.score_field is not None
        if self._scorer is not None and (has_own_scores or options.scorer in (b"DOCSCORE", b"BM25STD.TANH")):
            tanh_factor = _TANH_FACTOR if options.scorer == b"BM25STD.TANH" else 0
            matches = Scored(matches, view.finish_scores, options.scorer == b"DOCSCORE", tanh_factor)
        selection = Selection(
            self._index,
            view,
            matches=matches,
            clauses=self._clauses,
            distances=self._distances,
            terms=self._words,
            dialect=options.dialect,
            budget=self._budget,
        )
        if self._scorer is not None and options.scorer == b"BM25STD.NORM":
            highest = self._highest or (yield from selection.highest())
            if 0 < highest < math.inf:
                selection.matches = Scored(matches, Hits.scale, 1 / highest)
        return selection

    def _nearest(self, node: tree.Nearest, among: Hits | None) -> Steps[Matches]:
        vectors, vector = self._index.vectors[node.field.name], self._options.params[node.parameter]
        self._budget.charge(8 * _HIT_BYTES * min(node.count, len(vectors)))
        distances = yield from nearest.nearest(vectors, self._view, node, vector, among)
        self._distances[node.distance_name] = distances
        if among is None:
            return self._scored(Listed(hits_of(distances.docs(), 1), True), 1, 0)
        return Listed(among.join(distances, True, False, False), True)

    def _collect(self, among: list[Matches]) -> Steps[Hits]:
        """Lists the documents in scope that match all of these."""
        found = Hits()
        for hits in windows(self._view, intersection_of(among or [Everything(self._view)]), self._clauses):
            self._budget.charge(2 * _HIT_BYTES * len(hits))
            found.extend(self._view.restrict(hits))
            yield
        return found

    def _listed(self, hits: Hits) -> Matches:
        self._budget.charge(_ITERATOR_BYTES + _HIT_BYTES * len(hits))
        return Listed(hits)

    def _ends_step(self, iterators: int) -> bool:
        """Counts new iterators, and charges for them when they make a step."""
        self._uncharged += iterators
        if self._uncharged < _STEP_ITERATORS:
            return False
        self._budget.charge(_ITERATOR_BYTES * self._uncharged)
        self._uncharged = 0
        return True

    def _scored(self, frequencies: Matches, weight: float, having: int) -> Matches:
        if self._scorer is None:
            return frequencies
        return Scored(frequencies, self._view.score, self._scorer, weight, having)

    def _match(self, node: tree.QueryNode, among: list[Matches]) -> Steps[Matches]:
        index, view = self._index, self._view
        self._clauses += 1
        match node:
            case tree.Word() | tree.Pattern() | tree.Fuzzy():
                return (yield from self._text(node))
            case tree.And():
                matches = yield from self._all(node, among)
            case tree.Tags():
                matches = yield from self._tags(node)
            case tree.NumericRange() if node.field.is_indexed:
                matches = yield from self._range(node, among)
            case tree.Everything():
                matches = self._scored(Everything(view), 1, 0)
            case tree.Or():
                matches = yield from self._any(node, among)
            case tree.Not() | tree.Optional():
                matches = Complement(
                    view, (yield from self._match(node.child, among)), type(node) is tree.Optional
                )
            case tree.Circle() if node.field.is_indexed:
                circle = node.longitude, node.latitude, node.radius_m
                matches = yield from self._numbers(
                    index.numbers[node.field.name], ranges_around(circle), circle
                )
            case tree.Missing():
                matches = Term(index.missing, view, node.field.name, None)
            case tree.VectorRange():
                matches = yield from self._vector_range(node, among)
            case tree.Shape():
                matches = yield from self._shapes(node, among)
            case _:
                matches = Matches()
        if self._ends_step(1):
            yield
        return matches if node.weight == 1 else Scored(matches, Hits.scale, node.weight)

    def _any(self, node: tree.Or, among: list[Matches]) -> Steps[Matches]:
        children = []
        for child in node.children:
            matches = yield from self._match(child, among)
            children.append(matches)
        return union_of(children, self._options.scorer == b"DISMAX")

    def _all(self, node: tree.And, among: list[Matches]) -> Steps[Matches]:
        known = among[:]
        for child in sorted(node.children, key=lambda child: _LATER.get(type(child), 0)):
            known.append((yield from self._match(child, known[:_STEP_ITERATORS])))
        matches = intersection_of(known[len(among) :])
        slop = self._options.slop if node.slop is None else node.slop
        in_order = self._options.in_order if node.in_order is None else node.in_order
        if slop is None and not in_order:
            return matches
        words = [
            [term for leaf in leaves for term in self._terms[id(leaf)]]
            for child in node.children
            if (leaves := list(leaves_of(child)))
        ]
        return (
            Phrase(matches, words, math.inf if slop is None else slop, in_order)
            if len(words) > 1
            else matches
        )

    def _range(self, node: tree.NumericRange, among: list[Matches]) -> Steps[Matches]:
        numbers = self._index.numbers[node.field.name]
        low = math.nextafter(node.low, math.inf) if node.excludes_low else node.low
        high = math.nextafter(node.high, -math.inf) if node.excludes_high else node.high
        count = numbers.count_between(low, high)
        if numbers.has_lists or _COLLECT_WORK * count < min(
            [self._view.end, *[each.estimate for each in among]]
        ):
            return (yield from self._numbers(numbers, [(low, high)], None))
        return Between(numbers, self._view, low, high, _COLLECT_WORK * count)

    def _numbers(
        self, numbers: Numbers, ranges: list[tuple[float, float]], circle: tuple[float, float, float] | None
    ) -> Steps[Matches]:
        parts = []
        for low, high in ranges:
            start: tuple[float, bytes] | None = low, b""
            while start is not None:
                hits, start = numbers.collect(self._view, *start, high, circle)
                parts.append(self._listed(hits))
                yield
        return union_of(parts)

    def _tags(self, node: tree.Tags) -> Steps[Matches]:
        tags, terms = self._index.tags[node.field.name], {}
        for value in node.values:
            for name in (
                [value]
                if isinstance(value, bytes)
                else (yield from matching_terms(tags, value.prefix, value.glob, self._budget))
            ):
                terms[name] = Term(tags, self._view, name, None)
                if self._ends_step(1):
                    yield
        return union_of(list(terms.values()))

    def _vector_range(self, node: tree.VectorRange, among: list[Matches]) -> Steps[Matches]:
        vectors, vector = self._index.vectors[node.field.name], self._options.params[node.parameter]
        candidates = (yield from self._collect(among)) if among else None
        self._budget.charge(most_bytes := _HIT_BYTES * min(len(vectors), 1 << 19))
        found = yield from nearest.within(vectors, self._view, node, vector, candidates)
        self._budget.release(most_bytes)
        if node.distance_name is not None:
            self._distances[node.distance_name] = found
        matches = self._listed(found)
        yield
        return matches

    def _shapes(self, node: tree.Shape, among: list[Matches]) -> Steps[Matches]:
        """Matches shapes, which have no index."""
        source, is_json = self._index.sources[node.field.name], self._index.schema.is_json
        candidates, found = (yield from self._collect(among)), Hits()
        for at in range(len(candidates)):
            candidate = candidates.part(at, 1)
            [text] = source.texts(self._view, candidate.docs(), is_json, self._budget.check)
            for stored in geometries_in(text, is_json) if text else ():
                yield
                if (yield from is_related(stored, node.relation, node.geometry)):
                    found.extend(candidate)
                    break
            yield
        return Listed(found)

    def _text(self, node: Text) -> Steps[Matches]:
        """Builds the iterator for a text clause.

        A word's frequency and rarity are those in all fields, even if it must be in some.
        """
        index, view, children = self._index, self._view, []
        placed = self._terms[id(node)] = []
        for group in (yield from groups_of(index, self._options, node, self._budget)):
            names, _, weight, label = group
            terms = terms_of(index, view, group, node.fields)
            matches = union_of(terms)
            if matches.estimate:
                self._words += names
                placed += terms
                if self._scorer is not None:
                    everywhere = matches
                    if node.fields is not None and len(index.text_fields) > 1:
                        everywhere = union_of(terms_of(index, view, group))
                        matches = intersection_of([Scored(matches, Hits.scale, 0), everywhere])
                    having = self._frequencies.get(label) or (
                        yield from document_frequency(index, view, group, everywhere)
                    )
                    matches = self._scored(matches, weight, having)
                children.append(matches)
            if self._ends_step(len(names) + 1):
                yield
        return union_of(children, self._options.scorer == b"DISMAX")
