"""The memory that search indexes will need for imported keys.

A target indexes them only after it has taken their slots, when the import can no longer fail. So the source
announces the size of their entries, and the target counts that as used until it has indexed them.
"""

from __future__ import annotations

from typing import Protocol

from gossip.slots import SlotSet
from node.base.steps import Steps


class IndexSizes(Protocol):
    """See `node.search.service`."""

    def is_indexing(self) -> bool: ...
    def live_bytes(self) -> int: ...
    def bytes_in(self, slots: SlotSet) -> Steps[tuple[int, int]]: ...
    def vocabulary_bytes(self) -> int: ...


class IndexRoom:
    """What the indexes have yet to take for finished imports."""

    def __init__(self, indexes: IndexSizes) -> None:
        self._indexes = indexes
        self._final_bytes = 0

    def needed_bytes(self, size_bytes: int, vocabulary_bytes: int) -> int:
        """Our indexes may have the same words already. In doubt a move that fits must not fail."""
        return max(size_bytes - min(vocabulary_bytes, self._indexes.vocabulary_bytes()), 0)

    def reserve(self, size_bytes: int) -> None:
        """Call before the keys are published."""
        self._final_bytes = self._indexes.live_bytes() + self.reserved_bytes() + size_bytes

    def reserved_bytes(self) -> int:
        if self._final_bytes and not self._indexes.is_indexing():
            self._final_bytes = 0
        return self._final_bytes and max(self._final_bytes - self._indexes.live_bytes(), 0)
