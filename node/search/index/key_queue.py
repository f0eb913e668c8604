"""The keys that a scan must index in slots that it otherwise skips."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

import msgpack

from node.observe.python_heap import exempted

BATCH_KEYS = 2048


def batches_of(keys: list[bytes]) -> Iterator[list[bytes]]:
    return (keys[at : at + BATCH_KEYS] for at in range(0, len(keys), BATCH_KEYS))


class KeyQueue:
    """Keeps batches of keys outside `maxmemory`. `loose` has single ones, until the queue is read."""

    def __init__(self) -> None:
        self.loose: set[bytes] = set()
        self._batches: deque[bytes] = deque()

    def __bool__(self) -> bool:
        return bool(self.loose or self._batches)

    def add(self, keys: list[bytes]) -> None:
        self._batches.extend(exempted(msgpack.packb(batch)) for batch in batches_of(keys))

    def copy(self) -> Iterator[list[bytes]]:
        """The batches as of this call."""
        self._pack()
        return map(msgpack.unpackb, list(self._batches))

    def drain(self) -> Iterator[list[bytes]]:
        """A batch stays in the queue until the next is asked for."""
        while self:
            self._pack()
            yield msgpack.unpackb(self._batches[0])
            self._batches.popleft()

    def _pack(self) -> None:
        self.add(list(self.loose))
        self.loose = set()
