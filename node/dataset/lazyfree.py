"""Lazy freeing of the keys of databases that were flushed with ASYNC or replaced.

Like large values, they are freed in the cron's time slices, slot by slot: see `node.engine.core.lazyfree`.
"""

import time
from collections.abc import Iterable, Sized

from node.engine.core import lazyfree as engine
from node.engine.core.memory import counted_bytes


class LazyFree:
    """Frees flushed databases in slices.

    It only drops references, so a partition that is held elsewhere stays intact.
    """

    def __init__(self) -> None:
        self._partitions: list[Sized] = []
        self._keys = 0  # in those partitions
        self._keys_going = 0  # in the partition that is being freed
        self._keys_freed = 0
        self._ceiling_bytes = 0

    @property
    def pending(self) -> int:
        """How many values are yet to be freed."""
        return self._keys + engine.pending()

    @property
    def freed(self) -> int:
        """How many values were freed lazily since the last `reset_freed`."""
        return self._keys_freed + engine.freed()

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left."""
        return not self._keys and engine.is_idle()

    def reset_freed(self) -> None:
        """Resets `freed` to zero."""
        self._keys_freed = 0
        engine.reset_freed()

    def keep_pace(self) -> None:
        """As in the engine's queue, memory has a ceiling while partitions wait. This frees down to it."""
        while self._keys and counted_bytes() > self._ceiling_bytes:
            self.work(0)

    def take(self, partitions: Iterable[Sized | None]) -> None:
        """Takes over partitions that their database has already dropped."""
        self.keep_pace()
        if not self._keys:
            self._ceiling_bytes = counted_bytes() + engine.GROWTH_BYTES
        for partition in filter(None, partitions):
            self._partitions.append(partition)
            self._keys += len(partition)

    def work(self, slice_s: float) -> bool:
        """Frees for about `slice_s` seconds; True when something is left."""
        end_s = time.monotonic() + slice_s
        while not engine.free_for(end_s - time.monotonic()):
            self._keys -= self._keys_going
            self._keys_freed += self._keys_going
            self._keys_going = 0
            if not self._partitions:
                return False
            self._keys_going = len(self._partitions[-1])
            engine.drop_last(self._partitions)
            if time.monotonic() >= end_s:
                break
        return True
