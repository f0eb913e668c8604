"""A heap of deadlines, so that waiting costs nothing per member.

Each key (a member, or one of the core's own duties) has at most one deadline. Moving a deadline leaves its
old entry in the heap, to be dropped when it reaches the top. Prefer not to postpone a deadline: let it fire,
and let its handler check again and set a new one.
"""

from collections.abc import Hashable
from heapq import heapify, heappop, heappush


class DeadlineHeap[K: Hashable]:
    """Deadlines in Unix milliseconds by key."""

    def __init__(self) -> None:
        self._due: dict[K, int] = {}
        self._heap: list[tuple[int, int, K]] = []
        self._count = 0

    def at(self, key: K, due_ms: int) -> None:
        """Set the key's deadline, replacing any previous one."""
        if self._due.get(key) == due_ms:
            return
        self._due[key] = due_ms
        self._count += 1
        heappush(self._heap, (due_ms, self._count, key))
        if len(self._heap) > 64 + 4 * len(self._due):
            self._heap = [entry for entry in self._heap if self._due.get(entry[2]) == entry[0]]
            heapify(self._heap)

    def by(self, key: K, due_ms: int) -> None:
        """Make the key due at this time at the latest."""
        current_ms = self._due.get(key)
        if current_ms is None or due_ms < current_ms:
            self.at(key, due_ms)

    def cancel(self, key: K) -> None:
        self._due.pop(key, None)

    def next_ms(self) -> int | None:
        """The earliest deadline, or None if there is none."""
        heap = self._heap
        while heap:
            due_ms, _, key = heap[0]
            if self._due.get(key) == due_ms:
                return due_ms
            heappop(heap)
        return None

    def pop(self, now_ms: int) -> K | None:
        """Return one key that is due and remove its deadline; None if no key is due."""
        heap = self._heap
        while heap and heap[0][0] <= now_ms:
            due_ms, _, key = heappop(heap)
            if self._due.get(key) == due_ms:
                del self._due[key]
                return key
        return None
