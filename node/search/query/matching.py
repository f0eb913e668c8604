"""Evaluates the tree of a query on one node. Each clause gives the list of its matches, with their scores."""

from __future__ import annotations

import math
from collections.abc import Iterator

from node.base.steps import Steps
from node.proxy.query import REPORTED, Scope
from node.search.budget import Budget
from node.search.index.documents import Scorer, View
from node.search.index.expansion import matching_terms, similar_terms
from node.search.index.hits import Hits, Merging, hits_of
from node.search.index.index import Index
from node.search.index.languages import stemmer_of
from node.search.index.shapes import geometries_in, is_related
from node.search.query import nearest, tree
from node.search.query.options import Options
from node.search.query.selection import Selection
from node.search.query.statistics import Statistics

_SCORERS = {
    b"BM25": Scorer.BM25,
    b"TFIDF": Scorer.TFIDF,
    b"TFIDF.DOCNORM": Scorer.TFIDF_BY_LENGTH,
    b"DISMAX": Scorer.FREQUENCY,
}
_TANH_FACTOR = 4
_STEP_HITS = 20000
_TERM_HITS = 100  # looking up a term takes as long as reading so many hits
_FILTERS = (tree.Range, tree.VectorRange, tree.Shape, tree.Not, tree.Optional)
"""Clauses that are cheaper among the matches of the others."""

_Group = tuple[list[bytes], bool, float, bytes]
"""Words that are scored as one term; whether they are the other forms of a stem; their weight; their label."""


def select(
    index: Index,
    root: tree.Node,
    options: Options,
    scope: Scope,
    budget: Budget,
    scores: bool = True,
    statistics: Statistics | None = None,
) -> Steps[Selection]:
    """Opens the stream of a query's matches. Raises CommandError.

    Without `scores`, those of the selection mean nothing. Without `statistics`, this node's are used.
    """
    view = yield from _view_for(index, root, scope)
    if statistics is not None:
        view.count, view.mean_length = (
            statistics.documents,
            statistics.total_length / (statistics.documents or 1),
        )
    selection = yield from Matcher(index, view, options, scores, statistics).select(root, scope)
    budget.charge(32 * len(selection))
    return selection


def statistics_of(
    index: Index, root: tree.Node, options: Options, scope: Scope, budget: Budget
) -> Steps[Statistics]:
    """Returns this node's share of the statistics that a query is scored with. Raises CommandError."""
    view = yield from _view_for(index, root, scope)
    frequencies = yield from Matcher(index, view, options, False, None).frequencies(root)
    budget.charge(128 * len(frequencies))
    return Statistics(int(view.count), view.total_length, frequencies)


def _view_for(index: Index, root: tree.Node, scope: Scope) -> Steps[View]:
    return index.view_for(lambda: tree.fields_of(root, [field.name for field in index.text_fields]), scope)


class Matcher:
    """A method may leave out matches that are not `among` some hits. It must not change those."""

    def __init__(
        self, index: Index, view: View, options: Options, scores: bool, statistics: Statistics | None
    ) -> None:
        self._statistics = statistics or Statistics(0, 0, {})
        self._index = index
        self._view = view
        self._options = options
        self._scorer = _SCORERS.get(options.scorer, Scorer.BM25STD) if scores else None
        self._union = Merging.MAX if options.scorer == b"DISMAX" else Merging.SUM
        self._distances: dict[bytes, Hits] = {}
        self._words: list[bytes] = []
        self._read_hits = 0  # of words, in this step

    def select(self, root: tree.Node, scope: Scope) -> Steps[Selection]:
        view, options = self._view, self._options
        excluded = view.with_keys(scope.excluded) if scope.excluded else None
        allowed = None if options.in_keys is None else view.with_keys(options.in_keys)
        clause = root.among if type(root) is tree.Nearest else root
        hits = None
        if clause is root or type(clause) is not tree.Everything or excluded or allowed is not None:
            hits = view.restrict((yield from self._match(clause, allowed)))
            if allowed is not None:
                hits.join(allowed, True, False, False)
            if excluded:
                hits.join(excluded, False, True, False)
        if type(root) is tree.Nearest:
            hits = yield from self._nearest(root, hits)
        assert hits is not None
        if self._scorer is not None:
            tanh_factor = _TANH_FACTOR if options.scorer == b"BM25STD.TANH" else 0
            view.finish_scores(hits, options.scorer == b"DOCSCORE", tanh_factor)
            if (
                options.scorer == b"BM25STD.NORM"
                and 0 < (highest := self._statistics.highest or hits.highest()) < math.inf
            ):
                hits.scale(1 / highest)
        if scope.slots is not None and REPORTED in scope.slots:
            scope.reported += view.keys_marked(hits, REPORTED)
        return Selection(self._index, view, hits, self._distances, self._words, options.dialect)

    def _nearest(self, node: tree.Nearest, among: Hits | None) -> Steps[Hits]:
        vectors, vector = self._index.vectors[node.field.name], self._options.params[node.parameter]
        distances = yield from nearest.nearest(vectors, self._view, node, vector, among)
        self._distances[node.distance_name] = distances
        if among is None:
            return self._scored(hits_of(distances.docs(), 1), 1, 0)
        return among.join(distances, True, False, False)

    def _scored(self, frequencies: Hits, weight: float, having: int) -> Hits:
        if self._scorer is None:
            return frequencies
        return self._view.score(frequencies, self._scorer, weight, having)

    def _match(self, node: tree.Node, among: Hits | None) -> Steps[Hits]:
        index, view = self._index, self._view
        match node:
            case tree.Word() | tree.Pattern() | tree.Fuzzy():
                return (yield from self._text(node, among))
            case tree.And():
                hits = yield from self._all(node, among)
            case tree.Tags():
                hits = yield from self._tags(node)
            case tree.Range():
                hits = self._range(node, among)
            case tree.Everything():
                hits = self._scored(view.everything(), 1, 0)
            case tree.Or():
                hits = yield from self._any(node, among)
            case tree.Not() | tree.Optional():
                hits = self._copy(among)
                found = yield from self._match(node.child, hits)
                hits.join(found, type(node) is tree.Optional, True, True)
            case tree.Circle() if node.field.is_indexed:
                hits = index.numbers[node.field.name].around(
                    view, node.longitude, node.latitude, node.radius_m
                )
            case tree.Missing():
                hits = index.missing.frequencies(view, [node.field.name], None)
            case tree.VectorRange():
                vector = self._options.params[node.parameter]
                found = yield from nearest.within(index.vectors[node.field.name], view, node, vector, among)
                if node.distance_name is not None:
                    self._distances[node.distance_name] = found
                hits = self._copy(found)
            case tree.Shape():
                hits = yield from self._shapes(node, among)
            case _:
                hits = Hits()
        yield
        return hits if node.weight == 1 else hits.scale(node.weight)

    def _copy(self, among: Hits | None) -> Hits:
        return (self._view.everything() if among is None else among.part(0, len(among))).scale(0)

    def _any(self, node: tree.Or, among: Hits | None) -> Steps[Hits]:
        hits, settled = Hits(), 0
        for child in node.children:
            hits.extend((yield from self._match(child, among)))
            if len(hits) > 2 * settled:
                settled = len(hits.settle(self._union))
        return hits.settle(self._union)

    def _all(self, node: tree.And, among: Hits | None) -> Steps[Hits]:
        first, *others = sorted(node.children, key=lambda child: type(child) in _FILTERS)
        hits = yield from self._match(first, among)
        for child in others:
            if not hits:
                self._distances = {name: Hits() for name in tree.distances_of(node)} | self._distances
                return hits
            hits.join((yield from self._match(child, hits)), True, False, True)
        slop = self._options.slop if node.slop is None else node.slop
        in_order = self._options.in_order if node.in_order is None else node.in_order
        if hits and (slop is not None or in_order):
            words = []
            for leaves in filter(None, [list(_text_leaves(child)) for child in node.children]):
                positions = yield from self._positions(leaves, hits)
                words.append(positions)
            if len(words) > 1:
                hits.near(words, math.inf if slop is None else slop, in_order)
        return hits

    def _range(self, node: tree.Range, among: Hits | None) -> Hits:
        numbers = self._index.numbers[node.field.name]
        low = math.nextafter(node.low, math.inf) if node.excludes_low else node.low
        high = math.nextafter(node.high, -math.inf) if node.excludes_high else node.high
        if not node.field.is_indexed:
            return Hits()
        if among is None or numbers.has_lists:
            return numbers.between(self._view, low, high)
        return numbers.first_between(among, low, high)

    def _tags(self, node: tree.Tags) -> Steps[Hits]:
        tags, names = self._index.tags[node.field.name], []
        for value in node.values:
            if isinstance(value, bytes):
                names.append(value)
            else:
                names += yield from matching_terms(tags, value.prefix, value.glob)
        size = _STEP_HITS // _TERM_HITS
        hits = tags.frequencies(self._view, names[:size], None)
        for start in range(size, len(names), size):
            yield
            hits.extend(tags.frequencies(self._view, names[start : start + size], None))
        return hits.settle(Merging.MAX)

    def _shapes(self, node: tree.Shape, among: Hits | None) -> Steps[Hits]:
        """Shapes have no index."""
        source, found = self._index.sources[node.field.name], []
        is_json = self._index.schema.is_json
        for doc in self._copy(among).docs():
            [text] = source.texts(self._view, [doc], is_json)
            for stored in geometries_in(text, is_json) if text else ():
                yield
                if (yield from is_related(stored, node.relation, node.geometry)):
                    found.append(doc)
                    break
            yield
        return hits_of(found, 0)

    # Text

    def frequencies(self, root: tree.Node) -> Steps[dict[bytes, int]]:
        index, counts = self._index, {}
        for node in tree.walk(root):
            if isinstance(node, tree.Word | tree.Pattern | tree.Fuzzy):
                for names, are_forms, _, label in (yield from self._groups(node)):
                    counts[label] = len(
                        index.words.frequencies(self._view, names, index.weights(None, are_forms))
                    )
                    yield
        return counts

    def _groups(self, node: tree.Word | tree.Pattern | tree.Fuzzy) -> Steps[list[_Group]]:
        """As in Redis, the weight of a word does not apply to its other forms."""
        index = self._index
        if not isinstance(node, tree.Word):
            if isinstance(node, tree.Pattern):
                terms = yield from matching_terms(index.words, node.prefix, node.glob)
            else:
                terms = yield from similar_terms(index.words, node.text, node.distance)
            return [([term], False, node.weight, b"=" + term) for term in terms]
        groups: list[_Group] = [([node.text], False, node.weight, b"=" + node.text)]
        if node.is_verbatim or self._options.is_verbatim:
            return groups
        stem = stemmer_of(self._options.language or index.schema.language)(node.text)
        if forms := index.stems.forms.get(stem):
            groups.append((list(forms), True, 1, b"+" + stem))
        if stem != node.text:
            groups.append(([stem], True, 1, b"-" + stem))
        if names := index.schema.synonyms.get(node.text):
            synonyms = {term for name in names for term in index.schema.synonym_groups[name]} - {node.text}
            groups.append((sorted(synonyms), False, node.weight, b"~" + node.text))
        return groups

    def _text(self, node: tree.Word | tree.Pattern | tree.Fuzzy, among: Hits | None) -> Steps[Hits]:
        """A word's frequency and rarity are those in all fields, even if it must be in some."""
        index, view = self._index, self._view
        hits = None
        for names, are_forms, weight, label in (yield from self._groups(node)):
            found = index.words.frequencies(view, names, index.weights(None, are_forms))
            having = len(found)
            if having:
                self._words += names
                if among is not None:
                    found.join(among, True, False, False)
                if node.fields is not None:
                    placed = index.words.frequencies(view, names, index.weights(node.fields, are_forms))
                    found.join(placed, True, False, False)
                found = self._scored(found, weight, self._statistics.frequencies.get(label) or having)
                hits = found if hits is None else hits.extend(found)
            self._read_hits += _TERM_HITS + having
            if self._read_hits > _STEP_HITS:
                self._read_hits = 0
                yield
        return Hits() if hits is None else hits.settle(self._union)

    def _positions(self, leaves: list[tree.Word | tree.Pattern | tree.Fuzzy], among: Hits) -> Steps[Hits]:
        positions = Hits()
        for leaf in leaves:
            for names, are_forms, _, _ in (yield from self._groups(leaf)):
                weights = self._index.weights(leaf.fields, are_forms)
                positions.extend(self._index.words.positions(among, names, weights))
                yield
        return positions.settle(Merging.KEEP)


def _text_leaves(node: tree.Node) -> Iterator[tree.Word | tree.Pattern | tree.Fuzzy]:
    """The terms whose positions stand for a clause."""
    if isinstance(node, tree.Word | tree.Pattern | tree.Fuzzy):
        yield node
    elif isinstance(node, tree.And | tree.Or):
        for child in node.children:
            yield from _text_leaves(child)
