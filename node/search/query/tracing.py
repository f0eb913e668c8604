"""Keeps the iterators of a query as a tree, for FT.PROFILE and EXPLAINSCORE."""

from dataclasses import dataclass, field
from typing import Any

from node.base.steps import Steps
from node.search.index.hits import Hits, hits_of
from node.search.index.iterators import Matches, Scored
from node.search.query import tree
from node.search.query.explain import leaf_text
from node.search.query.matching import Matcher
from node.search.query.selection import Selection

_LINE_BYTES = 768  # of a clause, or a line about it, in all its copies
_SHOWN_BYTES = 128
_TYPES: dict[type, bytes] = {
    tree.And: b"INTERSECT", tree.Or: b"UNION", tree.Not: b"NOT", tree.Optional: b"OPTIONAL",
    tree.Word: b"UNION", tree.Pattern: b"UNION", tree.Fuzzy: b"UNION", tree.Tags: b"TAG",
    tree.NumericRange: b"NUMERIC", tree.Circle: b"GEO", tree.Shape: b"GEOSHAPE", tree.Missing: b"MISSING",
    tree.VectorRange: b"VECTOR", tree.Nearest: b"VECTOR", tree.Everything: b"WILDCARD",
}  # fmt: skip


@dataclass(slots=True)
class Clause:
    """A traced clause of a query.

    A scored term also has its `frequencies`, and the number of documents `having` it.
    """

    kind: bytes
    text: bytes
    weight: float
    matches: Matches
    children: list[Clause] = field(default_factory=list)
    frequencies: Matches | None = None
    having: int = 0
    count: int = 0

    def counted(self, hits: Hits) -> Hits:
        self.count += len(hits)
        return hits


class TracingMatcher(Matcher):
    """Appends the root clause to `QueryOptions.traces`."""

    def select(self, root: tree.QueryNode) -> Steps[Selection]:
        assert self._options.traces is not None
        self._siblings: list[Clause] = self._options.traces
        self._named_words = 0
        return super().select(root)

    def _match(self, node: tree.QueryNode, among: list[Matches]) -> Steps[Matches]:
        siblings, self._siblings = self._siblings, []
        matches = yield from super()._match(node, among)
        children, self._siblings = self._siblings, siblings
        if type(node) is tree.Word and len(children) == 1:
            siblings += children
            return matches
        kind = b"TEXT" if type(node) is tree.Word and not children else _TYPES.get(type(node), b"EMPTY")
        weight = 1 if isinstance(node, tree.Word | tree.Pattern | tree.Fuzzy) else node.weight
        return self._traced(Clause(kind, _text_of(node)[:_SHOWN_BYTES], weight, matches, children))

    def _nearest(self, node: tree.Nearest, among: Hits | None) -> Steps[Matches]:
        matches = yield from super()._nearest(node, among)
        return self._traced(Clause(b"VECTOR", _text_of(node), 1, matches, [self._siblings.pop()]))

    def _scored(self, frequencies: Matches, weight: float, having: int) -> Matches:
        matches = super()._scored(frequencies, weight, having)
        words, self._named_words = self._words[self._named_words :], len(self._words)
        if not words:
            return matches
        text = b"|".join(sorted(words))[:_SHOWN_BYTES]
        return self._traced(Clause(b"TEXT", text, weight, matches, [], frequencies, having))

    def _traced(self, clause: Clause) -> Matches:
        self._budget.charge(_LINE_BYTES)
        self._siblings.append(clause)
        return Scored(clause.matches, clause.counted)


def _text_of(node: tree.QueryNode) -> bytes:
    if isinstance(node, tree.Tags | tree.Nearest):
        return b"@" + node.field.name
    return b"" if isinstance(node, tree.And | tree.Or | tree.Not | tree.Optional) else leaf_text(node)


def explanations(selection: Selection, root: Clause, scorer: bytes, docs: list[int]) -> Steps[list[Any]]:
    """Explains the scores of documents. An explanation is a line, or a line and a list of explanations."""
    view, found = selection.view, (yield from _explained(selection, root, docs))
    own_scores = view.finish_scores(hits_of(docs, 1), True, 0).scores(docs)
    line = b"Final %b %.6g : words %.6g, document score %.6g (%d documents, average length %.6g)"
    return [
        [
            line
            % (scorer, score or 0, words or 0, own or 0, view.count, view.total_length / (view.count or 1)),
            [found[doc]] if doc in found else [],
        ]
        for doc, score, words, own in zip(
            docs, selection.scores(docs), _scores(selection, root.matches, docs), own_scores, strict=True
        )
    ]


def _scores(selection: Selection, matches: Matches, docs: list[int]) -> list[float | None]:
    return matches.read(0, selection.view.end, hits_of(docs, 0)).scores(docs)


def _explained(selection: Selection, clause: Clause, docs: list[int]) -> Steps[dict[int, Any]]:
    """Leaves out the documents to whose score the clause adds nothing."""
    scores = {
        doc: each for doc, each in zip(docs, _scores(selection, clause.matches, docs), strict=True) if each
    }
    docs = list(scores)
    selection.budget.charge(_LINE_BYTES * len(docs))
    yield
    if clause.frequencies is not None:
        line = b"%b: (%.6g : weight %.6g, frequency %.6g, in %d documents)"
        return {
            doc: line % (clause.text, scores[doc], clause.weight, frequency or 0, clause.having)
            for doc, frequency in zip(docs, _scores(selection, clause.frequencies, docs), strict=True)
        }
    found: dict[int, Any] = {
        doc: [b"%b: (%.6g : weight %.6g)" % (clause.text or clause.kind, score, clause.weight), []]
        for doc, score in scores.items()
    }
    for child in clause.children if docs else ():
        for doc, explanation in (yield from _explained(selection, child, docs)).items():
            found[doc][1].append(explanation)
    return found
