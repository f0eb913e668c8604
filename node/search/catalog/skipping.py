"""Makes the copies of an index skip the same keys as it does, after SKIPINITIALSCAN.

Otherwise a restart, a sync or a move would index them, and evict for their entries. There are two hints:

    INDEXED   lists the indexed keys of a snapshot, and is applied after its keys. The last one has the slots
              whose other keys are skipped. Later writes in an AOF or a slot move reach `note_written`.
    SKIPPED   follows keys that MIGRATE or ctl has sent, and lists those that are not indexed.

A node that misses the hints, or has another definition, indexes all keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain

import msgpack

from gossip.slots import SlotSet
from node.dataset.database import Database
from node.formats.stream_marks import INDEXED, SKIPPED
from node.search.index.index import Index
from node.search.index.schema import Schema


def _hint(kind: bytes, schema: Schema, keys: list[bytes], bitmap: bytes = b"") -> bytes:
    packed: bytes = msgpack.packb((schema.name, schema.identity, len(schema.fields), keys, bitmap))
    return kind + packed


def _indexed_hints(index: Index, slots: SlotSet) -> Iterator[bytes]:
    schema = index.schema
    lists = (_hint(INDEXED, schema, keys) for keys in index.included_keys(slots))
    return chain(lists, [_hint(INDEXED, schema, [], slots.bitmap())])


class Skipping:
    """See `node.dataset.database.PartialIndexes`. `indexes` are all of the node's, by name."""

    def __init__(self, indexes: Mapping[bytes, Index], database: Database) -> None:
        self._indexes = indexes
        self._database = database
        self._tables = database.slots
        self._partial: dict[Index, None] = {}
        database.partial_indexes = self
        database.on_slots_replaced.append(self._follow_slots)

    def __bool__(self) -> bool:
        return any(index.skipped_slots for index in self._partial)

    def begin(self, index: Index) -> None:
        """Makes a new index skip the keys that exist."""
        if self._database.count:
            index.skipped_slots, self._partial[index] = SlotSet.all(), None

    def forget(self, index: Index) -> None:
        self._partial.pop(index, None)

    def _follow_slots(self, slots: list[int] | None) -> None:
        """Keys that replace skipped ones are indexed. The end of a load replaces none."""
        if slots is None and self._database.count and self._tables is self._database.slots:
            return
        self._tables = self._database.slots
        for index in self._partial:
            index.skipped_slots -= SlotSet.all() if slots is None else SlotSet(slots)

    def indexed_hints(self, slots: SlotSet, name: bytes | None = None) -> Iterator[bytes]:
        """The hints for a snapshot of these slots as of this call, for one index or all."""
        chosen = [index for index in self._partial if name in (None, index.schema.name)]
        return chain(*(_indexed_hints(each, some) for each in chosen if (some := each.skipped_slots & slots)))

    def skipped_hints(self, keys: list[bytes]) -> list[bytes]:
        return [
            _hint(SKIPPED, index.schema, skipped)
            for index in self._partial
            if (skipped := list(filter(index.skips, keys)))
        ]

    def take(self, hint: bytes) -> bytes:
        """Applies a hint, and returns the form to propagate; empty if it is invalid, or for another index.

        ctl knows no identity. It sends None for any index of that name, or an empty one for an index that
        skips keys already. A replica gets the real one, since it may lag behind a new index.
        """
        try:
            name, identity, field_count, keys, bitmap = msgpack.unpackb(hint.partition(b" ")[2])
            index, slots = self._indexes[name], SlotSet.from_bitmap(bitmap) if bitmap else SlotSet()
        except (ValueError, TypeError, KeyError):
            return b""
        identities = None, index.schema.identity, b"" if index.skipped_slots else None
        is_same = identity in identities and field_count == len(index.schema.fields)
        if not is_same or type(keys) is not list or {*map(type, keys)} - {bytes}:
            return b""
        self._partial[index] = None
        if hint.startswith(SKIPPED):
            index.skip(keys)
            return _hint(SKIPPED, index.schema, keys)
        index.include(keys)
        index.skipped_slots |= slots
        return hint

    def note_written(self, key: bytes) -> None:
        for index in self._partial:
            index.note_written(key)
