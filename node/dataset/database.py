"""A database: keys and values by hash slot, and expiry times.

Partitioning by slot makes counting, listing, scanning, sampling, migrating and snapshotting a slot cheap. A
partition is created when its slot gets its first key. It is a table of records
(`node.engine.keyspace.partition`) that the engine reads and changes. Python code sees its strings as `bytes`,
or as `int` if they are an integer in canonical form, and all other values as engine objects. Every method
here treats an expired key as gone: a primary removes it at once and records that, while a replica only hides
it, because its primary decides.

Hash fields have expiry times too, which the hash manages itself. `field_expiries` holds the time to check
each such key. That time is never after its first field is due, but may be earlier if that field has been
removed.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from itertools import islice
from typing import Any

from gossip.slots import SlotSet, database_slot
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.base.size_limits import DEFAULT
from node.dataset.changes import Changes, EventClass
from node.engine.hashes.common import expire_fields
from node.engine.hashes.object import Hash
from node.engine.keyspace.database import Keyspace
from node.engine.keyspace.database import Policy as Policy
from node.engine.keyspace.field_expiry import FieldExpiries
from node.engine.keyspace.key_expiry import KeyExpiries
from node.engine.keyspace.names import name_batches
from node.engine.keyspace.partition import Table
from node.engine.keyspace.slots import Slots

Value = Any
"""`bytes`, `int`, or an object of the engine (`Hash`, `List`, …)."""

Partition = Table

_SIZE_SAMPLES = 10_000
_UNCHECKED_BYTES = 256 * 1024
_BATCH_KEYS = 512
_LISTED_BYTES = 160  # for each name: its object, and its entries in lists, changes or a join
_LISTED_COPIES = 4


def can_list(count: int, name_bytes: int) -> bool:
    """Whether there is memory to list names of this total length, and to send or propagate them."""
    size_bytes = count * _LISTED_BYTES + name_bytes * _LISTED_COPIES
    return size_bytes <= _LISTED_COPIES * _UNCHECKED_BYTES or can_allocate(size_bytes)


def count_in_slots(databases: Iterable[Database], slots: SlotSet | tuple[int, ...]) -> int:
    """The number of keys in these slots, summed over the databases."""
    return sum(sum(map(database.slot_count, slots)) for database in databases if database.count)


class Database(Keyspace):
    """One numbered database. `slots[n]` is the partition of slot n, None until the slot gets a key.

    An unsharded database has all its keys in `only_slot`. Use `key_slot` for the slot of a key.

    `on_slots_replaced` gets the slots whose keys came or went at once, without a change each; None: all.
    `on_mark` of database 0 gets the marks of a primary or an AOF (`node.formats.stream_marks`).
    """

    __slots__ = ("on_mark", "on_slots_replaced")

    def __init__(self, index: int, changes: Changes, policy: Policy, *, is_unsharded: bool = False) -> None:
        self.index = index
        if is_unsharded:
            self.only_slot = database_slot(index)
        self.slots = Slots()
        self.expiries = KeyExpiries(self.slots, self.only_slot)
        self.field_expiries = FieldExpiries()
        self.limits = DEFAULT  # compact-encoding thresholds; kept up to date by node.app
        self.count = 0
        self.hits = 0
        self.misses = 0
        self.expired_total = 0
        self.changes = changes
        self.policy = policy
        self.uses = policy.uses
        self.on_slots_replaced: list[Callable[[list[int] | None], None]] = []
        self.on_mark: list[Callable[[bytes], None]] = []

    @property
    def is_unsharded(self) -> bool:
        return self.only_slot >= 0

    def empty_copy(self, changes: Changes, policy: Policy) -> Database:
        """A database with the same number, slots and limits, for keys that no client sees yet."""
        copy = Database(self.index, changes, policy, is_unsharded=self.is_unsharded)
        copy.limits = self.limits
        return copy

    # Reading

    def read(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The value a client reads, None when there is none; counts a hit or a miss."""
        value = self.peek(key, slot, now_ms)
        if value is None:
            self.misses += 1
            self.changes.missed(self.index, key)
        else:
            self.hits += 1
        return value

    def peek(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The value for a command that will write or only inspect: like `read`, without counting."""
        partition = self.slots[slot]
        if partition is None:
            return None
        value = partition.get(key)
        at_ms = self.expiries.get(key)
        if at_ms is not None and at_ms <= now_ms and self.expire_found(key, slot):
            return None
        return value

    def can_copy(self, key: bytes, samples: int = _SIZE_SAMPLES, copies: int = 1) -> bool:
        """Whether the process has memory for more copies of the value. Even a lookup copies a string.

        Its size is estimated from `samples` elements (0: all).
        """
        partition = self.slots[self.key_slot(key)]
        size_bytes = 0 if partition is None else partition.value_bytes(key, samples)
        return size_bytes < _UNCHECKED_BYTES or can_allocate(copies * size_bytes)

    def expiry(self, key: bytes) -> int | None:
        """When `key` expires, Unix milliseconds; None when it does not."""
        at_ms: int | None = self.expiries.get(key)
        return at_ms

    # Writing

    def partition(self, slot: int) -> Partition:
        """The slot's partition, created if needed; it may be empty."""
        partition = self.slots[slot]
        if partition is None:
            partition = self.slots[slot] = Table()
        return partition

    def put(self, key: bytes, slot: int, value: Value) -> None:
        """Stores a value and clears the key's expiry time, as SET does."""
        partition = self.partition(slot)
        before = len(partition)
        if key in self.expiries:
            self.expiries.forget_one(slot)
        partition[key] = value
        if len(partition) != before:
            self.count += 1
            self.longest = max(self.longest, before + 1)
            if self.changes.records_new:
                self.changes.log.append((EventClass.NEW, b"new", key, self.index))
        elif self.field_expiries.at:
            self.field_expiries.discard(key)

    def adopt(self, key: bytes, slot: int, value: Value, expire_at_ms: int | None) -> None:
        """Stores a value that was made elsewhere (another key, a file), whose fields may expire."""
        self.put(key, slot, value)
        if expire_at_ms is not None:
            self.set_expiry(key, expire_at_ms)
        if type(value) is Hash:
            self._watch_fields(key, value)

    def adopt_strings(self, keys: list[bytes], values: list[bytes | int]) -> int:
        """Stores values without expiry under keys that should be new; returns how many already existed."""
        slots, expiries = self.slots, self.expiries
        there = 0
        for key, value, slot in zip(keys, values, map(self.key_slot, keys), strict=False):
            partition = slots[slot]
            if partition is None:
                partition = slots[slot] = Table()
            before = len(partition)
            if expiries and key in expiries:
                expiries.forget_one(slot)
            partition[key] = value
            if len(partition) == before:
                there += 1
            elif before == self.longest:
                self.longest += 1
        self.count += len(keys) - there
        return there

    def remove(self, key: bytes, slot: int) -> Value | None:
        """Removes a key with its expiry time; returns its value, None when there was none."""
        partition = self.slots[slot]
        if partition is None:
            return None
        was_timed = key in self.expiries
        value = partition.pop(key, None)
        if value is not None:
            self.forget_removed(key, was_timed)
        return value

    def free(self, key: bytes, slot: int, reason: int) -> bool:
        """Like `remove`, but frees the value: see node.engine.core.lazyfree. False if the key was missing."""
        partition = self.slots[slot]
        was_timed = key in self.expiries
        if partition is None or not partition.free(key, reason):
            return False
        self.forget_removed(key, was_timed)
        return True

    def forget_removed(self, key: bytes, was_timed: bool) -> None:
        """Call for each key that was removed directly from its partition."""
        self.count -= 1
        if was_timed:
            self.expiries.forget_one(self.key_slot(key))
        if self.field_expiries.at:
            self.field_expiries.discard(key)

    def trim(self, slot: int) -> None:
        """Releases a slot's table if it has no keys left."""
        if not self.slots[slot]:
            self.slots[slot] = None

    def set_expiry(self, key: bytes, expire_at_ms: int) -> None:
        """Sets the expiry time of a key, which must exist."""
        self.expiries.set(key, expire_at_ms)

    # Key usage, for LRU and LFU

    def lru_of(self, key: bytes, slot: int) -> int:
        """The key's LRU/LFU data (`node.engine.keyspace.use_clock`); 0 if it has none."""
        partition = self.slots[slot]
        return 0 if partition is None else partition.lru_of(key)

    def set_lru(self, key: bytes, slot: int, lru: int) -> None:
        """Does nothing if the key is missing."""
        partition = self.slots[slot]
        if partition is not None:
            partition.set_lru(key, lru)

    # Expiry times of fields

    def _watch_fields(self, key: bytes, value: Hash) -> None:
        due_ms = value.next_expiry()
        if due_ms is None:
            self.field_expiries.discard(key)
        else:
            self.field_expiries.set(key, due_ms)

    def clear(self) -> list[Partition]:
        """Removes all keys; returns their partitions, for `LazyFree` to free."""
        partitions = list(self.partitions())
        self.slots.clear()
        self.expiries = KeyExpiries(self.slots, self.only_slot)
        self.field_expiries = FieldExpiries()
        self.count = self.longest = 0
        self.slots_replaced(None)
        return partitions

    def lift_slot(self, slot: int) -> Partition | None:
        """Detaches a slot's partition, hiding all its keys at once, and returns it."""
        partition = self.slots[slot]
        if not partition:
            return None
        self.slots[slot] = None
        self.count -= len(partition)
        self.expiries.forget_slot(slot)
        if self.field_expiries.at:
            self.field_expiries.discard_all(partition)
        self.slots_replaced([slot])
        return partition

    def absorb(self, other: Database) -> None:
        """Moves in all keys of `other`, whose slots must be empty here. Fast, however many keys there are."""
        slots = self.slots
        for slot, partition in other.slots.filled():
            assert not slots[slot], "the slot has keys here"
            slots[slot] = partition
        self.count += other.count
        self.longest = max(self.longest, other.longest)
        self.expiries.absorb(other.expiries)
        self.field_expiries.absorb(other.field_expiries)
        self.slots_replaced([slot for slot, _ in other.slots.filled()])
        other.slots.clear()
        other.count = 0

    def swap_contents(self, other: Database) -> None:
        """SWAPDB: the two keep their numbers and counters and exchange everything else."""
        self.slots, other.slots = other.slots, self.slots
        self.expiries, other.expiries = other.expiries, self.expiries
        self.field_expiries, other.field_expiries = other.field_expiries, self.field_expiries
        self.count, other.count = other.count, self.count
        self.longest, other.longest = other.longest, self.longest
        self.slots_replaced(None)
        other.slots_replaced(None)

    def slots_replaced(self, slots: list[int] | None) -> None:
        for hear in self.on_slots_replaced:
            hear(slots)

    # Iteration

    def slot_count(self, slot: int) -> int:
        partition = self.slots[slot]
        return len(partition) if partition else 0

    def slot_keys(self, slot: int, limit: int) -> list[bytes]:
        """Up to `limit` keys of a slot, for a reply. Raises CommandError if there is no memory for that."""
        keys: list[bytes] = []
        batches, size_bytes = name_batches(lambda: self.slots[slot], min(limit, _BATCH_KEYS)), 0
        while len(keys) < limit and (batch := next(batches, None)) is not None:
            del batch[limit - len(keys) :]
            keys += batch
            size_bytes += sum(map(len, batch))
            if not can_list(len(keys), size_bytes):
                raise CommandError(NO_MEMORY_FOR_COMMAND)
        return keys

    def slot_batches(self, slot: int) -> Iterator[list[bytes]]:
        """The keys of a slot, which may change meanwhile: see `name_batches`."""
        return name_batches(lambda: self.slots[slot], _BATCH_KEYS)

    def partitions(self) -> Iterator[Partition]:
        """The non-empty partitions, in slot order."""
        return (partition for _, partition in self.slots.filled()) if self.count else iter(())

    def keys(self) -> Iterator[bytes]:
        """Every key, including expired ones. The database must not change during iteration."""
        return (key for slot, _ in self.slots.filled() for batch in self.slot_batches(slot) for key in batch)

    def expire_due_fields(
        self,
        now_ms: int,
        limit: int,
        spared: Container[tuple[int, bytes]] = (),
        spared_slots: Container[int] = (),
    ) -> int:
        """Removes up to `limit` expired fields from each of up to `limit` hashes; returns the hash count.

        Hashes that a snapshot must write first stay due, and are not counted. So do those that are `spared`,
        by database index and key, or by slot.
        """
        visited, skipped = 0, []
        for key in islice(self.field_expiries.due(now_ms), limit):
            is_spared = (self.index, key) in spared or self.key_slot(key) in spared_slots
            if not is_spared and expire_fields(self, key, now_ms, limit, may_skip=True):
                visited += 1
            else:
                skipped.append(key)
        for key in skipped:
            self._watch_fields(key, self.partition(self.key_slot(key))[key])
        return visited

    def check(self) -> None:
        """Asserts the invariants: counts, keys in their slots, expiry times only of keys that exist."""
        total = 0
        for _, partition in self.slots.filled():
            for key, value in partition.items():
                slot = self.key_slot(key)
                assert self.slots[slot] == partition
                assert type(value) is not Hash or value.next_expiry() is None or key in self.field_expiries.at
                total += 1
            partition.check()
            assert len(partition) <= self.longest
        assert total == self.count
        self.slots.check()
        self.expiries.check()
        for key, due_ms in self.field_expiries.at.items():
            held = self.slots[self.key_slot(key)]
            assert held is not None
            value = held.get(key)
            assert type(value) is Hash
            assert due_ms <= (value.next_expiry() or due_ms)
        self.field_expiries.check()
