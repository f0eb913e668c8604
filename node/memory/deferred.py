"""Memory that no write has added, and that counts toward maxmemory only gradually, as writes arrive.

Otherwise a read, a restart or a slot move would evict keys. A higher limit absorbs such memory as far as it
can, and a lower one counts all of it at once.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from node.base.free_memory import can_allocate
from node.dataset.changes import Changes
from node.dispatch.effects import first_use_bytes

USE_BYTES = 4  # of a key's LRU/LFU data
_READERS_BYTES = 2 << 20  # for the connections and first commands of clients that return during a scan
_ROOM_SHARE = 0.1  # of the limit: the most that a surplus leaves free
_WARM_BYTES = 2 << 20  # what a process allocates only after its load, such as the buffers of its threads
_HOVER_SHARE = 0.05  # of the limit: a full cache may be above it for a moment
_SPARE_BYTES = 64 << 20  # of the machine's or container's memory


def has_spare_memory() -> bool:
    return can_allocate(_SPARE_BYTES)


class IndexProgress(Protocol):
    """See `node.search.service`."""

    def is_indexing(self) -> bool: ...
    def live_bytes(self) -> int: ...
    def vacant_bytes(self) -> int: ...
    def scanned_bytes(self) -> int: ...


class DeferredUses:
    """A key from before an LRU or LFU policy grows when its first use is recorded, or when it is loaded.

    Each later change makes one key's share of that count.
    """

    def __init__(self, changes: Changes) -> None:
        self._changes = changes
        self.count_all()

    def count_all(self) -> None:
        self._counted_bytes = self._seen_bytes = first_use_bytes()
        self._change_count = self._changes.total

    def count(self, size_bytes: int) -> None:
        left_bytes = max(self.size_bytes() - size_bytes, 0)
        self.count_all()
        self.add(left_bytes)

    def count_some(self) -> None:
        """Counts a share for each change since the last call, out of what had been added by then."""
        share_bytes = USE_BYTES * max(self._changes.total - self._change_count, 0)
        self._counted_bytes = min(self._counted_bytes + share_bytes, self._seen_bytes)
        self._seen_bytes, self._change_count = first_use_bytes(), self._changes.total

    def add(self, size_bytes: int) -> None:
        self._counted_bytes -= size_bytes
        self._change_count = self._changes.total

    def size_bytes(self) -> int:
        return first_use_bytes() - self._counted_bytes


class DeferredEntries:
    """What search indexes take beyond the limit for keys that were loaded, imported or restored.

    They can need more than on the original node, which may have skipped those keys, shared their words with
    other keys, or taken some of their entries for dead. The allowance leaves out what is written during the
    scan beyond `_READERS_BYTES`, and shrinks with the indexes.

    `data_bytes` is the allocators' total, less the memory that does not count for other reasons.
    """

    def __init__(self, indexes: IndexProgress, changes: Changes, data_bytes: Callable[[], int]) -> None:
        self._changes, self._change_count = changes, 0
        self._indexes = indexes
        self._data_bytes = data_bytes
        self.is_growing = False
        self.size_bytes = self._granted_bytes = self._unexplained_bytes = self._initial_bytes = 0
        self._old_bytes: int | None = None

    def shrink(self) -> None:
        """Follows the size of the indexes. That is an estimate, which a purge may raise again."""
        self.size_bytes = min(self._granted_bytes, self._entry_bytes() + self._unexplained_bytes)
        if not self.size_bytes:
            self._granted_bytes = 0

    def _entry_bytes(self) -> int:
        return max(self._indexes.live_bytes() - self._indexes.vacant_bytes(), 0)

    def _other_bytes(self) -> int:
        return self._data_bytes() - self._indexes.scanned_bytes()

    def written_bytes(self) -> int:
        """The growth since `begin` that is not the scan's."""
        return self._other_bytes() - self._initial_bytes

    def begin(self, old_bytes: int | None) -> None:
        """`old_bytes` of the indexes are for other keys. None means that the keys alone do not fit."""
        if not self.is_growing:
            self._old_bytes = None if old_bytes is None else old_bytes - self.size_bytes
        self.is_growing, self._initial_bytes = True, self._other_bytes()
        self._change_count = self._changes.total

    def grow(self, over_bytes: int, error_bytes: int) -> None:
        """Defers an excess as far as new entries explain it. Their size may be off by `error_bytes`."""
        self.is_growing = self._indexes.is_indexing()
        if self._changes.total != self._change_count:
            over_bytes -= max(self.written_bytes() - _READERS_BYTES, 0)
        if over_bytes <= 0:
            return
        live_bytes = max(self._indexes.live_bytes(), 0)
        most_bytes = min(error_bytes, live_bytes)
        if self._old_bytes is not None and has_spare_memory():
            most_bytes += max(live_bytes - max(self._old_bytes, 0), 0)
        self._grant(max(self.size_bytes, min(self.size_bytes + over_bytes, most_bytes)))

    def add(self, size_bytes: int) -> None:
        """Defers entries that no scan has built."""
        if size_bytes > 0 and has_spare_memory():
            self._grant(self.size_bytes + size_bytes)

    def _grant(self, size_bytes: int) -> None:
        self.size_bytes = self._granted_bytes = size_bytes
        self._unexplained_bytes = max(self._granted_bytes - self._entry_bytes(), 0)

    def count(self, size_bytes: int) -> int:
        """Returns the part of `size_bytes` that is left over."""
        counted_bytes = min(max(size_bytes, 0), self._granted_bytes)
        self._granted_bytes -= counted_bytes
        self.size_bytes = min(self.size_bytes, self._granted_bytes)
        return size_bytes - counted_bytes

    def count_all(self) -> None:
        self.size_bytes, self._granted_bytes, self.is_growing = 0, 0, False


class DataUsage(NamedTuple):
    """The memory that counts toward maxmemory, and the surplus that does not.

    `other_bytes` is what a copy may get only later: search indexes, the backlog, subscriptions, tracked
    keys, and the `object_bytes` of Python's objects, such as connections and scripts.
    """

    key_bytes: int
    other_bytes: int
    surplus_bytes: int
    object_bytes: int = 0


class DeferredSurplus:
    """What the keys of a copy take beyond those of its original, for whatever reason.

    A value's size depends on its history, so equal data may differ in size. The surplus is deferred as
    far as that leaves the copy the room that the original had, up to `_ROOM_SHARE`. Once the copy is on its
    own, the allowance (`most_bytes`) only shrinks. It outlasts deletions, since the same data may be written
    again, and nothing tells whether the deleted keys had any of the surplus.
    """

    def __init__(self) -> None:
        self._original = DataUsage(0, 0, 0)
        self.size_bytes = self.most_bytes = self._needed_bytes = self._own_key_bytes = 0
        self.is_settled = False  # for the present original and limit
        self.repacked_bytes = 0  # freed since the last `settle`

    def _key_bytes(self, own: DataUsage) -> int:
        """Includes the objects beyond the original's, since modules' values consist of them."""
        return own.key_bytes + own.surplus_bytes + max(own.object_bytes - self._original.object_bytes, 0)

    def compare(self, own: DataUsage, original: DataUsage, error_bytes: int) -> None:
        """Both must describe the same data. Our keys' size may be too high by `error_bytes`, or lack
        `_WARM_BYTES`. Within those bounds the original's surplus stands, or every restart would shift it.
        """
        self._original, self.is_settled = original, False
        size_bytes = self._key_bytes(own) - original.key_bytes
        missing_bytes = original.surplus_bytes - size_bytes
        if error_bytes and not original.surplus_bytes and size_bytes > _WARM_BYTES:
            missing_bytes = _WARM_BYTES // 2  # the usual amount, since no earlier surplus shows it
        if 0 < missing_bytes <= min(size_bytes, _WARM_BYTES):
            size_bytes += missing_bytes
            self._original = original._replace(
                key_bytes=original.key_bytes - missing_bytes, other_bytes=original.other_bytes + missing_bytes
            )
        self.most_bytes = max(size_bytes - error_bytes, min(size_bytes, original.surplus_bytes), 0)
        self.size_bytes = self.most_bytes

    def for_copies(self, own: DataUsage, limit_bytes: int) -> DataUsage:
        """The original's other memory is still expected. Reads can take such memory above the limit, but
        the keys have fitted all the same.
        """
        other_bytes, object_bytes = own.other_bytes, own.object_bytes
        if self.size_bytes:
            other_bytes = max(other_bytes, self._original.other_bytes)
            object_bytes = max(object_bytes, self._original.object_bytes)
        other_bytes = min(other_bytes, max(limit_bytes - own.key_bytes, 0))
        return own._replace(other_bytes=other_bytes, object_bytes=object_bytes)

    def fit(self, own: DataUsage, limit_bytes: int, margin_bytes: int, incoming_bytes: int = 0) -> None:
        """Eviction frees `margin_bytes` beyond the limit, and that must remain room for writes."""
        usable_bytes = limit_bytes - self._original.other_bytes
        room_bytes = min(usable_bytes - self._original.key_bytes, int(_ROOM_SHARE * limit_bytes))
        self._own_key_bytes = self._key_bytes(own)
        over_bytes = self._own_key_bytes - usable_bytes
        wanted_bytes = max(over_bytes + max(room_bytes, incoming_bytes + 2 * margin_bytes), 0)
        has_fitted = room_bytes >= -_HOVER_SHARE * limit_bytes
        self._needed_bytes = min(wanted_bytes, self.most_bytes) if has_fitted else 0
        if self._needed_bytes and over_bytes > 0 and not has_spare_memory():
            self.size_bytes = min(self._needed_bytes, self.size_bytes, over_bytes + 2 * margin_bytes)
        else:
            self.size_bytes = self._needed_bytes

    def settle(self) -> None:
        """Call after `fit`. First gives up the part that it has found unnecessary, and later the part that
        has been repacked, or exceeds all the keys that are left.
        """
        kept_bytes = min(self.most_bytes - max(self.repacked_bytes, 0), self._own_key_bytes)
        self.most_bytes = max(self._needed_bytes, kept_bytes if self.is_settled else 0)
        self.is_settled, self.repacked_bytes = True, 0

    def count(self, size_bytes: int) -> None:
        self.most_bytes = max(self.most_bytes - max(size_bytes, 0), 0)
        self.size_bytes = max(self.size_bytes - max(size_bytes, 0), 0)

    def count_all(self) -> None:
        self.size_bytes = self.most_bytes = 0
