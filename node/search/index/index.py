"""An index on one node: its structures, and the background work on them.

A *scan* indexes the keys of slots that came or went without a signal for each: at first all of them, later
those of a file or a migration. A query waits for the scan by doing its steps, so it misses no key.
"""

import math
from array import array
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from time import monotonic_ns
from typing import IO, ClassVar

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.steps import Steps
from node.dataset.database import Database
from node.engine.core.memory import counted_bytes
from node.fanout.query import REPORTED, KeyScope
from node.search.budget import Budget
from node.search.index.documents import Documents, View
from node.search.index.expansion import matching_terms, similar_terms
from node.search.index.graph_snapshot import GraphSnapshot
from node.search.index.indexer import Column, Indexer, IndexTotals
from node.search.index.iterators import Everything, Term
from node.search.index.languages import Stems
from node.search.index.numbers import Numbers
from node.search.index.phonetics import PhoneticIndex
from node.search.index.reading import Source
from node.search.index.rules import IndexRules
from node.search.index.schema import TEXT_FIELDS_MAX, Field, FieldType, Schema
from node.search.index.shapes import parse_geometry
from node.search.index.sort_keys import SortKeys
from node.search.index.terms import Terms
from node.search.index.vectors import Vectors
from node.search.index.windows import count_in_scope, windows

ALL_FIELDS, STEMMED_FIELDS, PHONETIC_FIELDS = range(3)
"""Kinds of TEXT fields."""

_STEM_BYTES, _SOUND_BYTES = 190, 350  # Python's objects for one with a single word
_STEP_KEYS, _STEP_BYTES = 2048, 1 << 20
_WEIGHTS_MAX = 256
_PURGE_DELAY_MS = 1000
_DEAD_BYTES_MIN = 1 << 20  # a few large documents start a purge once they leave this much
_DEAD_SHARE, _DEAD_SHARE_WHEN_FULL = 1 / 5, 1 / 40  # of the entries
_ALL_SLOTS = b"\1" * SLOT_COUNT


class Index:
    """A search index on one node, with its structures by field name. All TEXT fields share `words`."""

    scanned_bytes: ClassVar[int] = 0  # what the scans of all indexes have added to `counted_bytes`

    def __init__(self, schema: Schema, database: Database, clock: Clock, totals: IndexTotals) -> None:
        self.schema = schema
        self.uses, self.used_ms = 0, clock.now_ms
        self.dialects: set[int] = set()  # of its queries
        self._purges = Counter[str]()
        self._purge_from_ms = 0
        self.is_dropped = self.is_closed = False
        self.documents = Documents(database)
        self.words = Terms(self.documents, True)
        self.missing = Terms(self.documents, False)
        self.stems = Stems()
        self.sounds = PhoneticIndex()
        self.partial_kinds: set[int] = set()  # those that leave out some TEXT field
        self.sort_keys: dict[bytes, SortKeys] = {}
        self.tags: dict[bytes, Terms] = {}
        self.numbers: dict[bytes, Numbers] = {}
        self.vectors: dict[bytes, Vectors] = {}
        self.sources: dict[bytes, Source] = {}
        self.indexer = Indexer(
            schema, IndexRules(schema), self.stems, self.documents, self.missing, clock, totals
        )
        self.failures = self.indexer.failures
        self._database = database
        self._clock = clock
        self.text_fields: list[Field] = []
        self._weights: dict[tuple[frozenset[bytes] | None, int], bytes] = {}
        self._unscanned = SlotSet()
        self._slots_left = 0  # of the scan's current pass
        self.lacks_keys = False  # if not, the scan is only for `_added`
        self._lacks_all = False  # the scan is of all slots, not only of some that have moved
        self._added: set[bytes] = set()  # fields
        self._scan: Steps[None] | None = None
        self._upkeep: Steps[None] | None = None
        for field in schema.fields:
            self._add_field(field)

    def extend(self, schema: Schema) -> bool:
        """Takes a later definition of itself; False if the index must be built anew for it."""
        old, added = self.schema, schema.fields[len(self.schema.fields) :]
        if (
            replace(old, fields=old.fields + added, aliases=schema.aliases, synonyms=schema.synonyms)
            != schema
        ):
            return False
        self.schema = schema
        for field in added:
            self._add_field(field)
            self._added.add(field.name)
        if added:
            self._unscanned = SlotSet.all()
        return True

    def _add_field(self, field: Field) -> None:
        source = self.sources[field.name] = Source(field.identifier, self.schema.is_json)
        store: object = parse_geometry
        if field.kind is FieldType.TEXT:
            store = self.words
            self.text_fields.append(field)
            self.partial_kinds |= {kind for kind, weight in enumerate(_weights_of(field)) if weight < 0}
            self._weights.clear()
        elif field.kind is FieldType.TAG:
            store = self.tags[field.name] = Terms(self.documents, False)
        elif field.kind in (FieldType.NUMERIC, FieldType.GEO):
            store = self.numbers[field.name] = Numbers(self.documents)
        elif field.vector is not None:
            store = self.vectors[field.name] = Vectors(self.documents, field.vector)
        column = Column(field, source, store, len(self.text_fields) - 1)
        if field.is_sortable and field.kind in (FieldType.TEXT, FieldType.TAG):
            folds = not field.is_unnormalized and not field.is_case_sensitive
            column.sort_keys = self.sort_keys[field.name] = SortKeys(self.documents, folds)
        if field.is_phonetic:
            column.sounds = self.sounds
        self.indexer.columns.append(column)

    # Queries

    def view_for(self, names: Callable[[], set[bytes]], scope: KeyScope) -> Steps[View]:
        """Waits until all keys and the fields with these names are indexed. Raises CommandError."""
        while self.lacks_keys or (self._added and not self._added.isdisjoint(names())):
            self._scan_some()
            yield
        return self._view(scope)

    def finish_short_scan(self) -> Steps[None]:
        """Waits for the scan of slots that have moved, or of a database whose keys make one batch."""
        while self.lacks_keys and (not self._lacks_all or self._database.count <= _STEP_KEYS):
            self._scan_some()
            yield

    def count(self, scope: KeyScope) -> Steps[int]:
        """The documents in scope that have been indexed."""
        view = self._view(scope)
        return (yield from count_in_scope(view, Everything(view)))

    def wait_for(self, names: list[bytes]) -> Steps[None]:
        """Waits until these fields are indexed, for a query that reads or sorts by them."""
        while not self._added.isdisjoint(names):
            self._scan_some()
            yield

    def tag_values(self, name: bytes, scope: KeyScope, budget: Budget) -> Steps[list[bytes]]:
        """Returns the tags in use, sorted."""
        yield from self.scanned()
        view, tags, used = self._view(scope), self.tags[name], []
        for number, tag in enumerate((yield from matching_terms(tags, b"", b"*", budget)), 1):
            if tags.is_used(view, tag):
                used.append(tag)
            if not number % _STEP_KEYS:
                yield
        return used

    def similar_terms(
        self,
        word: bytes,
        distance: int,
        scope: KeyScope,
        budget: Budget,
        fields: frozenset[bytes] | None = None,
    ) -> Steps[dict[bytes, int]]:
        """The words within an edit distance, each with the number of documents that have it in the fields."""
        yield from self.scanned()
        view, counts = self._view(scope), {}
        weights = None if fields is None else self.weights(fields, ALL_FIELDS)
        for term in (yield from similar_terms(self.words, word, distance, budget)) if distance else [word]:
            if count := (yield from count_in_scope(view, Term(self.words, view, term, weights))):
                counts[term] = count
        return counts

    def weights(self, names: frozenset[bytes] | None, kind: int) -> bytes:
        """Returns the weights of the TEXT fields of these names and this kind, as `Terms` takes them."""
        weights = self._weights.get((names, kind))
        if weights is None:
            if len(self._weights) == _WEIGHTS_MAX:
                self._weights.clear()
            numbers = [
                _weights_of(field)[kind] if names is None or field.name in names else -1
                for field in self.text_fields
            ]
            padding = [-1.0] * (TEXT_FIELDS_MAX - len(numbers))  # for fields that are added during a query
            weights = self._weights[names, kind] = array("d", numbers + padding).tobytes()
        return weights

    def statistics(self) -> dict[str, int]:
        return {
            "documents": self.documents.count,
            "documents_made": self.documents.made,
            "terms": len(self.words),
            "occurrences": self.words.occurrences,
            "terms_bytes": self.words.memory_bytes(),
            "tags_bytes": sum(each.memory_bytes() for each in (self.missing, *self.tags.values()))
            + sum(each.memory_bytes() for each in self.sources.values()),
            "sort_keys_bytes": sum(each.memory_bytes() for each in self.sort_keys.values()),
            "numbers_bytes": sum(each.memory_bytes() for each in self.numbers.values()),
            "vectors_bytes": sum(each.memory_bytes() for each in self.vectors.values()),
            "documents_bytes": self.documents.memory_bytes(),
            "key_table_bytes": self.documents.key_table_bytes(),
            "indexing_ns": self.indexer.indexing_ns,
            "purging": self._upkeep is not None,
            **self._purges,
            "unscanned_slots": min(len(self._unscanned) + self._slots_left, SLOT_COUNT),
        }

    def memory_bytes(self) -> int:
        sizes = (size for name, size in self.statistics().items() if name.endswith("_bytes"))
        return sum(sizes) + len(self.stems.forms) * _STEM_BYTES + len(self.sounds.words) * _SOUND_BYTES

    def _view(self, scope: KeyScope) -> View:
        now_ms = self._clock.now_ms
        if self.indexer.field_expiries:
            for key in list(self.indexer.field_expiries.due(now_ms)):
                self.indexer.update(key)
        view = View(self.documents, now_ms, scope.slots, scope.excluded)
        if scope.slots is not None and not scope.reported and REPORTED in scope.slots:
            # Not only matches: after a failed MIGRATE, the other node may have an outdated copy that matches.
            for hits in windows(view, Everything(view)):
                scope.reported += view.keys_marked(hits, REPORTED)
        return view

    # Files

    def saved_graphs(self, open_file: Callable[[], IO[bytes]]) -> dict[bytes, GraphSnapshot]:
        """Takes a snapshot of each HNSW graph; returns them by field name."""
        return {
            field.name: GraphSnapshot(self.vectors[field.name], open_file)
            for field in self.schema.fields
            if field.vector is not None and field.vector.algorithm == b"HNSW"
        }

    def load_graph(self, name: bytes, piece: bytes) -> None:
        """Loads a piece of a saved vector graph into an index that is still empty. Raises ValueError."""
        if name not in self.vectors:
            raise ValueError("the index has no such vector field")
        self.vectors[name].load(piece)

    # Background work

    def rescan(self, slots: list[int] | None) -> None:
        self._unscanned |= SlotSet.all() if slots is None else SlotSet(slots)
        self.lacks_keys = bool(self._unscanned) or self.lacks_keys
        self._lacks_all |= slots is None
        self.indexer.failed_keys = set() if self.lacks_keys else None

    @property
    def is_scanning(self) -> bool:
        return self._scan is not None

    def delay_purge(self) -> None:
        """Keeps a purge from starting for a while, since the index is about to be dropped."""
        self._purge_from_ms = self._clock.steady_ms + _PURGE_DELAY_MS

    def has_work(self, *, may_begin_scan: bool = True) -> bool:
        if self.is_dropped:
            is_being_saved = any(each.is_being_saved for each in self.vectors.values())
            return not self.documents.has_readers and not is_being_saved
        if self._unscanned and not self._scan:
            return may_begin_scan
        if self._scan or self._upkeep:
            return True
        return self._needs_purge() and self._clock.steady_ms >= self._purge_from_ms

    def _needs_purge(self) -> bool:
        is_much = self.indexer.dead_bytes > _DEAD_BYTES_MIN and self._is_dead(_DEAD_SHARE)
        return is_much or self.documents.needs_purge()

    def _is_dead(self, share: float) -> bool:
        return self.indexer.dead_bytes > share * self.indexer.entry_bytes and self.documents.can_purge()

    @property
    def can_make_room(self) -> bool:
        """Whether a full node should call `purge_some`."""
        return self._upkeep is not None or self._is_dead(_DEAD_SHARE_WHEN_FULL)

    def work(self) -> None:
        """Does one step of background work."""
        if self.is_dropped:
            self._scan = self._upkeep = None
            stores: list[Terms | Numbers | Vectors | SortKeys | Documents] = [*self._terms()]
            stores += [
                *self.numbers.values(),
                *self.sort_keys.values(),
                *self.vectors.values(),
                self.documents,
            ]
            self.is_closed = not any(store.close_some() for store in stores)
            if self.is_closed:
                self.indexer.close()
        elif self._unscanned or self._scan:
            self._scan_some()
        else:
            self.purge_some()

    def purge_some(self) -> None:
        """Does one step of a purge."""
        stores: list[Terms | Numbers | Documents] = [*self._terms(), *self.numbers.values(), self.documents]
        before, start_ns = sum(each.memory_bytes() for each in stores), monotonic_ns()
        if self._upkeep is None:
            self._upkeep, self._purges["last_purge_ns"] = self._purge(), 0
            self._purges["purges"] += 1
        if next(self._upkeep, True):
            self._upkeep = None
        self.indexer.measure(self._upkeep is not None)
        spent_ns, freed = monotonic_ns() - start_ns, before - sum(each.memory_bytes() for each in stores)
        self._purges.update(purge_ns=spent_ns, last_purge_ns=spent_ns, bytes_purged=freed)

    def _terms(self) -> list[Terms]:
        return [self.words, self.missing, *self.tags.values()]

    def scanned(self) -> Steps[None]:
        while self.lacks_keys or self._added:
            self._scan_some()
            yield

    def _scan_some(self) -> None:
        if self.is_dropped:
            raise CommandError(b"The index was dropped while the query was waiting for it")
        self._scan = self._scan or self._scan_all()
        before_bytes = counted_bytes()
        if next(self._scan, True):
            self._scan = None
        Index.scanned_bytes += counted_bytes() - before_bytes

    def _scan_all(self) -> Steps[None]:
        while self._unscanned:
            scanning, self._unscanned = self._unscanned, SlotSet()
            self._slots_left, marks, start = len(scanning), _marks_of(scanning), 0
            while count := self.documents.batch_size(start, 8 * _STEP_KEYS, _STEP_BYTES):
                self.indexer.enqueue(self.documents.keys_in(marks, start, count) or [])
                start += count
                yield from self._update()
            queued_keys = queued_bytes = 0
            if self._database.count < len(scanning) // 2:  # most slots are empty
                visited = array("H", (slot for slot, _ in self._database.slots.filled() if marks[slot]))
            else:
                visited = array("H", scanning)
            for done, slot in enumerate(visited):
                for batch in self._database.slot_batches(slot):
                    queued_keys, queued_bytes = queued_keys + len(batch), queued_bytes + sum(map(len, batch))
                    self.indexer.enqueue(batch)
                    batch.clear()
                    if queued_keys >= _STEP_KEYS or queued_bytes >= _STEP_BYTES:
                        queued_keys = queued_bytes = 0
                        self._slots_left = len(scanning) * (len(visited) - done) // len(visited)
                        yield from self._update()
            if visited:
                self._slots_left = len(scanning) // len(visited)
                yield from self._update()
            self._slots_left = 0
        self.lacks_keys = self._lacks_all = False
        self.indexer.failed_keys = None
        self._added.clear()
        for vectors in list(self.vectors.values()):
            while not self._unscanned and vectors.drop_unclaimed():
                yield

    def _update(self) -> Steps[None]:
        while self.indexer.update_some():
            yield
        yield

    def _purge(self) -> Steps[None]:
        self.documents.begin_purge()
        for terms in self._terms():
            start: bytes | None = b""
            while start is not None:
                gone, start = terms.purge(start)
                for word in gone:
                    self.stems.remove(word)
                    self.sounds.remove(word)
                yield
        for numbers in list(self.numbers.values()):
            entry: tuple[float, bytes] | None = -math.inf, b""
            while entry is not None:
                entry = numbers.purge(*entry)
                yield
        for sort_keys in list(self.sort_keys.values()):
            doc = 0
            while doc := sort_keys.purge(doc):
                yield
        while self.documents.purge_some():
            yield


def _marks_of(slots: SlotSet) -> bytes:
    marks = bytearray(SLOT_COUNT)
    for first, last in slots.ranges():
        marks[first : last + 1] = b"\1" * (last + 1 - first)
    return bytes(marks)


def _weights_of(field: Field) -> tuple[float, float, float]:
    """Returns a TEXT field's weight for each kind, or -1. Other forms and sounds of a word weigh 1."""
    return field.weight, 1 if field.is_stemmed else -1, 1 if field.is_phonetic else -1
