"""The documents that a query has matched on this node, and their values."""

import math
from collections.abc import Iterator

from node.base.steps import Steps
from node.search.budget import Budget
from node.search.index.documents import View
from node.search.index.hits import Hits, hits_of
from node.search.index.index import Index
from node.search.index.iterators import Matches
from node.search.index.reading import Source, contents
from node.search.index.schema import KEY, FieldType
from node.search.index.tokens import fold
from node.search.index.windows import STEP_WORK, windows

BATCH = 1024
SCORE = b"__score"
_UNCHARGED_HITS = 256

Value = bytes | float | None


class Selection:
    """The documents that a query matched at one instant.

    A document is a number, which only its selection understands.

    Text is read from the keys when it is asked for. It is missing for a key that was removed meanwhile.
    `distances` has those of vector clauses by their names, and `terms` the indexed words that were looked up.
    """

    def __init__(
        self,
        index: Index,
        view: View,
        *,
        matches: Matches,
        clauses: int,
        distances: dict[bytes, Hits],
        terms: list[bytes],
        dialect: int,
        budget: Budget,
    ) -> None:
        self.index, self.view, self.distances, self.terms = index, view, distances, terms
        self.matches, self.budget = matches, budget
        self._clauses = clauses
        self._window = Hits()
        self._window_max = 0  # bytes
        self._count: int | None = None
        self._lists_matches = index.schema.is_json and dialect >= 3

    def windows(self) -> Iterator[Hits]:
        """Streams the matches with their scores. A window is about a step's work, and may be empty."""
        count = 0
        for hits in windows(self.view, self.matches, self._clauses):
            if (size := hits.memory_bytes()) > self._window_max:
                self.budget.charge(2 * (size - self._window_max))
                self._window_max = size
            self._window = self.view.restrict(hits)
            count += len(hits)
            yield hits
        self._count = count

    def only_window(self) -> Hits | None:
        """Returns all matches if they are few and quick to find, which saves setting up a stream."""
        matches, view = self.matches, self.view
        if matches.estimate > _UNCHARGED_HITS or matches.work > STEP_WORK:
            return None
        hits = self._window = view.restrict(matches.read(0, view.end, None))
        self._count = len(hits)
        return hits

    def batches(self, size: int = BATCH) -> Iterator[list[int]]:
        """Streams the documents. A batch is about a step's work, and may be empty."""
        for hits in self.windows():
            for start in range(0, len(hits) or 1, size):
                yield hits.part(start, size).docs()

    def count(self) -> Steps[int]:
        """Counts the matches. That costs nothing once a stream has been read to its end."""
        if self._count is None:
            for _ in self.windows():
                yield
        return self._count or 0

    def highest(self) -> Steps[float]:
        """Returns the highest score."""
        highest = -math.inf
        for hits in self.windows():
            highest = max(highest, hits.highest())
            yield
        return highest

    def scores(self, docs: list[int]) -> list[float | None]:
        """Returns the scores of matches. Those before the latest window are computed again."""
        scores = self._window.scores(docs)
        if None in scores:
            return self.matches.read(0, self.view.end, hits_of(docs, 0)).scores(docs)
        return scores

    def keys(self, docs: list[int]) -> list[bytes]:
        return self.view.keys(docs)

    def texts(self, docs: list[int], name: bytes) -> list[bytes | None]:
        """What is stored under a field's name, or else under this field of a hash or this JSON path.

        From dialect 3 on, a path gives a JSON array of all its matches. Raises CommandError for a bad path.
        """
        schema = self.index.schema
        source = self.index.sources.get(name) or Source(name, schema.is_json)
        return source.texts(self.view, docs, self._lists_matches, self.budget.check)

    def values(self, docs: list[int], name: bytes) -> list[Value]:
        """Returns a field's values for sorting and expressions.

        Numbers are floats, and SORTABLE text is folded unless it is UNF.

        `name` may also be KEY, SCORE or that of a distance.
        """
        if name == KEY:
            return [*self.keys(docs)]
        if name == SCORE:
            return [*self.scores(docs)]
        if (scores := self.distances.get(name)) is not None:
            return [*scores.scores(docs)]
        field = self.index.schema.by_name.get(name)
        if field is not None and field.kind is FieldType.NUMERIC:
            return [*self.index.numbers[name].values(docs)]
        if field is None:
            return [*self.texts(docs, name)]
        texts = self.index.sources[name].texts(self.view, docs, False, self.budget.check)
        if field.is_sortable and not field.is_unnormalized and not field.is_case_sensitive:
            return [text and fold(text) for text in texts]
        return [*texts]

    def contents(self, docs: list[int]) -> list[list[bytes]]:
        """Names and values in turn: a hash's fields, or `$` and the JSON text."""
        return contents(self.view, docs, self._lists_matches, self.budget.check)
