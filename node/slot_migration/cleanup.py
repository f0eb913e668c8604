"""Keys of slots that other nodes now own: hidden at once, deleted incrementally.

The slot's tables are removed from the databases, so no command finds or counts its keys. The remaining work
takes time per key: freeing the value, and propagating the DEL to replicas and the AOF. If a slot comes back
before that is done, its cleanup is completed first (`finish`), because a late DEL would delete the new key.

After a demotion the work is suspended: the keys are still in the AOF, and in the stream at this node's
offset. So the node cannot continue that stream. A full sync drops them, and a promotion resumes the work.
"""

import time
from collections.abc import Callable, Iterable, Iterator

import trio

from gossip.slots import SlotSet
from node.dataset.database import Database, Partition
from node.engine.core.lazyfree import REPLACED
from node.engine.keyspace.names import name_batches

DELETE_BATCH = 128

Lifted = list[tuple[Database, Partition]]
"""The tables of one slot, each with the database that it was in."""


class SlotCleanup:
    """Deletes the keys of slots that other nodes now own.

    `propagate` comes from node.dispatch.propagation; `wanted` is set when there is work.
    """

    def __init__(self, databases: list[Database], propagate: Callable[[int, list[bytes]], None]) -> None:
        self._databases = databases
        self._propagate = propagate
        self._slots: dict[int, Lifted] = {}
        self._batches: Iterator[list[bytes]] = iter(())  # of `_partition`
        self._partition: Partition | None = None
        self.wanted = trio.Event()
        self.count = 0
        self.is_suspended = False

    @property
    def slots(self) -> SlotSet:
        """The slots that still have keys to delete."""
        return SlotSet(self._slots)

    def take(self, slots: Iterable[int]) -> int:
        """Removes the slots from the databases; returns how many keys they have."""
        slots = list(slots)
        taken = 0
        lifted: dict[int, Lifted] = {}
        for database in self._databases:
            before = database.count
            for slot in slots if before else ():
                if (partition := database.lift_slot(slot)) is not None:
                    lifted.setdefault(slot, []).append((database, partition))
            taken += before - database.count
        self.finish(lifted.keys() & self._slots.keys())
        self._slots |= lifted
        self.count += taken
        if taken:
            self.wanted.set()
        return taken

    def pending(self, slots: Iterable[int]) -> int:
        """How many keys of these slots are still to be deleted."""
        return sum(_count(self._slots[slot]) for slot in slots if slot in self._slots)

    def finish(self, slots: Iterable[int]) -> None:
        """Deletes what is left of these slots now."""
        for slot in slots:
            while slot in self._slots:
                self._delete_some(slot)

    def drop(self) -> None:
        """Discards all pending work, because the whole data set is being replaced."""
        self._slots.clear()
        self._partition = None
        self.count = 0
        self.is_suspended = False

    def suspend(self) -> None:
        self.is_suspended = bool(self._slots)

    def resume(self) -> None:
        if self.is_suspended:
            self.is_suspended = False
            self.wanted.set()

    def work(self, slice_s: float) -> bool:
        """Deletes keys for about `slice_s`; returns whether there is more to do."""
        if self.is_suspended:
            return False
        end_s = time.monotonic() + slice_s
        while self._slots and time.monotonic() < end_s:
            self._delete_some(next(iter(self._slots)))
        return bool(self._slots)

    def _delete_some(self, slot: int) -> None:
        lifted = self._slots[slot]
        database, partition = lifted[0]
        if partition is not self._partition:
            self._partition, self._batches = partition, name_batches(lambda: self._partition, DELETE_BATCH)
        batch = next(self._batches, [])
        for key in batch:
            partition.free(key, REPLACED)
        if batch:
            self._propagate(database.index, [b"DEL", *batch])
        self.count -= len(batch)
        if not partition:
            self._partition = None
            del lifted[0]
            if not lifted:
                del self._slots[slot]
            if not self._slots:
                self._slots.clear()  # frees its table


def _count(lifted: Lifted) -> int:
    return sum(len(partition) for _, partition in lifted)
