"""The memory of snapshots outside their queues, which maxmemory must not count either.

These are the undo logs of vector graphs, and the bytes that only a thread holds, while it waits for the disk.
"""

from __future__ import annotations

from typing import Protocol
from weakref import WeakValueDictionary


class SideBuffer(Protocol):
    @property
    def nbytes(self) -> int: ...


_buffers: WeakValueDictionary[int, SideBuffer] = WeakValueDictionary()


def add(*buffers: SideBuffer) -> None:
    """Includes them in `size_bytes` for as long as they exist."""
    for each in buffers:
        _buffers[id(each)] = each


def size_bytes() -> int:
    return sum(each.nbytes for each in _buffers.values()) if _buffers else 0
