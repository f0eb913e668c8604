"""Makes a restored index skip the keys that its original had skipped: see `node.search.catalog.skipping`.

A snapshot lists the indexed keys. The cluster is told the others after each batch, so its own keys stay
indexed. A node that refuses the hints indexes all keys.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

import msgpack

from ctl.backup.execute.restore.indexes import IndexLoader
from ctl.execute.call import call_each
from ctl.execute.rdb import Catalog, Entry, IndexVersion
from ctl.execute.routes import SlotRouter
from ctl.snapshot import Address
from gossip.slots import SlotSet, key_slot
from node.formats.rdb.foreign import ModuleAux
from node.formats.stream_marks import INDEXED, SKIPPED


class SkippedKeys:
    """Those of one snapshot."""

    def __init__(self, indexes: IndexLoader) -> None:
        self._indexes = indexes
        self._indexed: dict[bytes, set[bytes]] = defaultdict(set)
        self._slots: dict[IndexVersion, SlotSet] = {}

    async def load_indexes(self, record: Catalog | ModuleAux, hints: list[bytes]) -> None:
        """Empties `hints`. Raises LinkError."""
        skipping: dict[bytes, tuple[int, SlotSet]] = {}
        while hints:
            with suppress(ValueError, TypeError):  # of a newer release
                name, _, field_count, keys, bitmap = msgpack.unpackb(hints.pop().removeprefix(INDEXED))
                self._indexed[name].update(keys)
                if bitmap:
                    skipping[name] = field_count, SlotSet.from_bitmap(bitmap)
        self._indexes.skipping.update(skipping)
        await self._indexes.load(record)
        for name, (field_count, slots) in skipping.items():
            self._slots[name, None if self._indexes.has_created(name) else b"", field_count] = slots
            await self._indexes.wait_for_scan(name)  # which would index skipped keys again

    def marked(self, entries: list[Entry]) -> list[Entry]:
        return list(map(self._marked, entries)) if self._slots else entries

    def _marked(self, entry: Entry) -> Entry:
        if entry.db or entry.string is not None:
            return entry
        indexes = (index for index, slots in self._slots.items() if key_slot(entry.key) in slots)
        return entry._replace(skipped_by=tuple(i for i in indexes if entry.key not in self._indexed[i[0]]))


async def send_skipped(routes: SlotRouter, written: Iterable[Entry]) -> None:
    skipped: dict[tuple[Address, IndexVersion], list[bytes]] = defaultdict(list)
    for entry in written:
        for index in entry.skipped_by:
            skipped[routes.owner(key_slot(entry.key)), index].append(entry.key)
    for (node, index), keys in skipped.items():
        await call_each(routes.fleet, [node], ("_HINT", SKIPPED + msgpack.packb((*index, keys, b""))))
