"""A database: keys and values by hash slot, and deadlines.

Partitioning by slot makes counting, listing, scanning, sampling, migrating and snapshotting a slot cheap. A
partition is made when its slot gets its first key: a table of records (`node.compiled.table`), which the
engine reads and changes, and which shows Python code its values: strings as `bytes`, or as `int` when they
are an integer in canonical form, all else as objects of the engine. A key whose deadline has passed is as
good as gone for every method here: on a primary it is removed at once and reported, on a replica (whose
primary decides) it only is not seen.

Fields of hashes have deadlines too, which are the hash's own affair. `field_deadlines` says of each such key
when to look: not after the first of its fields is due, a little before perhaps where that field has gone.
"""

from __future__ import annotations

import random
from binascii import crc_hqx
from collections.abc import Iterable, Iterator
from itertools import chain, islice, repeat
from typing import Any

from gossip.slots import SLOT_COUNT, TAG_START, SlotSet, key_slot
from node.compiled.deadlines import Deadlines
from node.compiled.key_deadlines import KeyDeadlines
from node.compiled.slots import Slots
from node.compiled.table import Table
from node.compiled.use_clock import UseClock
from node.engine.disposal import EXPIRED
from node.engine.hashes.object import Hash, take_due
from node.engine.keyspace import Keyspace
from node.keyspace.changes import Changes
from node.values.limits import DEFAULT

Value = Any
"""`bytes`, `int`, or an object of the engine (`Hash`, `List`, …)."""

Partition = Table

PARTITION_KEYS = 1024
"""A slot with more keys is a big one: of a hash tag, or of a keyspace of many millions. Random keys are drawn
by trying places, of which each slot that is not big has as many as the longest.
"""

_LONGEST_FIRST = 1
_RANDOM_TRIES = 100


def count_in_slots(databases: Iterable[Database], slots: SlotSet | tuple[int, ...]) -> int:
    """How many keys of some slots there are in all of these databases."""
    return sum(sum(map(database.slot_count, slots)) for database in databases if database.count)


class Policy:
    """What role and settings let databases do, and notes of the use of keys; one object shared by all
    databases of a node.
    """

    __slots__ = ("active_expiry", "expires", "imports", "obeys", "uses")

    def __init__(self) -> None:
        self.expires = True  # False on replicas: keys whose time is over are hidden, not removed
        self.active_expiry = True  # False after DEBUG SET-ACTIVE-EXPIRE 0: keys expire when they are touched
        self.obeys = False  # True while a command of the primary runs: no key's time is over then
        self.imports = False  # another server decides when keys expire: see node.server.importing
        self.uses = UseClock(random.Random())


class Database(Keyspace):
    """One numbered database. `slots[n]` is the partition of slot n, None while it never had a key.

    `_big_slots` are those that have got more than `PARTITION_KEYS` keys, and no other has more than
    `longest`: `random_key` needs both, and putting keys keeps them at no cost.
    """

    __slots__ = ("_big_slots", "_changes", "_policy", "expired_fields_total", "expired_total")

    def __init__(self, index: int, changes: Changes, policy: Policy) -> None:
        self.index = index
        self.slots = Slots()
        self.deadlines = KeyDeadlines(self.slots)
        self.field_deadlines = Deadlines()
        self.limits = DEFAULT  # up to where collections are compact; kept up to date by node.app
        self.count = 0
        self.hits = 0
        self.misses = 0
        self.expired_total = 0
        self.expired_fields_total = 0
        self._changes = changes
        self._policy = policy
        self.uses = policy.uses
        self.longest = _LONGEST_FIRST
        self._big_slots: set[int] = set()

    # Reading

    def read(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The value a client reads, None when there is none; counts a hit or a miss."""
        value = self.peek(key, slot, now_ms)
        if value is None:
            self.misses += 1
        else:
            self.hits += 1
        return value

    def peek(self, key: bytes, slot: int, now_ms: int) -> Value | None:
        """The value for a command that will write or only inspect: like `read`, without counting."""
        partition = self.slots[slot]
        if partition is None:
            return None
        value = partition.get(key)
        at_ms = self.deadlines.get(key)
        if at_ms is not None and at_ms <= now_ms and self.expire_found(key, slot):
            return None
        return value

    def deadline(self, key: bytes) -> int | None:
        """When `key` expires, Unix milliseconds; None when it does not."""
        at_ms: int | None = self.deadlines.get(key)
        return at_ms

    def is_over(self, deadline_ms: int, now_ms: int) -> bool:
        """Whether a key that gets this deadline now is to be removed instead; never so on a replica."""
        return deadline_ms <= now_ms and self._policy.expires and not self._policy.imports

    def expire_found(self, key: bytes, slot: int) -> bool:
        """Called for a key whose time is over; whether it is gone or hidden now."""
        if self._policy.obeys:
            return False
        if self._policy.expires:
            if not self.free(key, slot, EXPIRED):
                return True  # its slot has been lifted out
            self.expired_total += 1
            self._changes.key_expired(self.index, key)
        return True

    # Writing

    def partition(self, slot: int) -> Partition:
        """That of a slot, which may be without keys."""
        partition = self.slots[slot]
        if partition is None:
            partition = self.slots[slot] = Table()
        return partition

    def put(self, key: bytes, slot: int, value: Value) -> None:
        """Stores a value and clears the key's deadline, as SET does."""
        partition = self.partition(slot)
        before = len(partition)
        if key in self.deadlines:
            self.deadlines.forget_one(slot)
        partition[key] = value
        if len(partition) != before:
            self.count += 1
            if before == self.longest:
                self.outgrown(slot)
        elif self.field_deadlines.at:
            self.field_deadlines.discard(key)

    def adopt(self, key: bytes, slot: int, value: Value, deadline_ms: int | None) -> None:
        """Stores a value that was made elsewhere (another key, a file), whose fields may have deadlines."""
        self.put(key, slot, value)
        if deadline_ms is not None:
            self.set_deadline(key, deadline_ms)
        if type(value) is Hash:
            self._watch_fields(key, value)

    def adopt_strings(self, keys: list[bytes], values: list[bytes | int]) -> int:
        """Stores values without deadlines under keys that are not there; returns how many of them were."""
        slots, deadlines = self.slots, self.deadlines
        longest = self.longest
        there = 0
        for key, value, crc in zip(keys, values, map(crc_hqx, keys, repeat(0)), strict=False):
            slot = crc & 16383 if TAG_START not in key else key_slot(key)
            partition = slots[slot]
            if partition is None:
                partition = slots[slot] = Table()
                partition[key] = value
                continue
            before = len(partition)
            if deadlines and key in deadlines:
                deadlines.forget_one(slot)
            partition[key] = value
            if len(partition) == before:
                there += 1
            elif before == longest:
                self.outgrown(slot)
                longest = self.longest
        self.count += len(keys) - there
        return there

    def outgrown(self, slot: int) -> None:
        """Called when a slot has got one key more than `longest`."""
        if slot in self._big_slots:
            return
        if self.longest < PARTITION_KEYS:
            self.longest = min(self.longest * 2, PARTITION_KEYS)
            return
        self._big_slots.add(slot)

    def remove(self, key: bytes, slot: int) -> Value | None:
        """Removes a key with its deadline; returns its value, None when there was none."""
        partition = self.slots[slot]
        if partition is None:
            return None
        was_timed = key in self.deadlines
        value = partition.pop(key, None)
        if value is not None:
            self.forget_removed(key, was_timed)
        return value

    def free(self, key: bytes, slot: int, reason: int) -> bool:
        """The same for a value that nobody wants: see node.engine.disposal. False when there was none."""
        partition = self.slots[slot]
        was_timed = key in self.deadlines
        if partition is None or not partition.free(key, reason):
            return False
        self.forget_removed(key, was_timed)
        return True

    def forget_removed(self, key: bytes, was_timed: bool) -> None:
        """To be called for each key that was taken out of its partition directly."""
        self.count -= 1
        if was_timed:
            self.deadlines.forget_one(key_slot(key))
        if self.field_deadlines.at:
            self.field_deadlines.discard(key)

    def trim(self, slot: int) -> None:
        """Lets go of a slot's table when it has no keys left."""
        if not self.slots[slot]:
            self.slots[slot] = None
            self._big_slots.discard(slot)

    def set_deadline(self, key: bytes, deadline_ms: int) -> None:
        """The key must exist."""
        self.deadlines.set(key, deadline_ms)

    # Notes of use

    def note_of(self, key: bytes, slot: int) -> int:
        """What is noted of a key's use (`node.compiled.use_clock`), 0 for nothing."""
        partition = self.slots[slot]
        return 0 if partition is None else partition.note_of(key)

    def set_note(self, key: bytes, slot: int, note: int) -> None:
        """Nothing happens when the key is not there."""
        partition = self.slots[slot]
        if partition is not None:
            partition.set_note(key, note)

    # Deadlines of fields

    def fields_ms(self, now_ms: int) -> int:
        """The time by which a replica hides fields from its clients; 0, which hides none, while the primary's
        commands run.
        """
        return 0 if self._policy.obeys else now_ms

    def expire_fields(
        self, key: bytes, slot: int, now_ms: int, limit: int, named: Iterable[bytes] = ()
    ) -> bool:
        """Removes fields of a hash whose time is over: those among `named` and up to `limit` others; the key
        goes with the last one. Returns whether there were any.

        Called for keys of which `field_deadlines` says so. Nothing is removed on a replica.
        """
        if not self._policy.expires or self._policy.obeys:
            return False
        partition: Any = self.slots[slot]
        over = take_due(partition, key, now_ms, limit, named)
        value: Hash = partition.get(key)
        emptied = not len(value)
        if emptied:
            self.remove(key, slot)
        else:
            self._watch_fields(key, value)
        if over:
            self.expired_fields_total += len(over)
            self._changes.fields_expired(self.index, key, over, emptied)
        return bool(over)

    def _watch_fields(self, key: bytes, value: Hash) -> None:
        due_ms = value.next_deadline()
        if due_ms is None:
            self.field_deadlines.discard(key)
        else:
            self.field_deadlines.set(key, due_ms)

    def clear(self) -> list[Partition]:
        """Removes all keys; returns their partitions, for `Disposal` to free."""
        partitions = list(self.partitions())
        self.slots.clear()
        self.deadlines = KeyDeadlines(self.slots)
        self.field_deadlines = Deadlines()
        self.count = 0
        self.longest = _LONGEST_FIRST
        self._big_slots = set()
        return partitions

    def lift_slot(self, slot: int) -> Partition | None:
        """Takes a slot's keys out at once, out of sight."""
        partition = self.slots[slot]
        if not partition:
            return None
        self.slots[slot] = None
        self._big_slots.discard(slot)
        self.count -= len(partition)
        self.deadlines.forget_slot(slot)
        if self.field_deadlines.at:
            for key in partition:
                self.field_deadlines.discard(key)
        return partition

    def absorb(self, other: Database) -> None:
        """Moves all of another database in here, whose slots are empty here: at once, however many keys."""
        slots = self.slots
        for slot, partition in other.slots.filled():
            assert not slots[slot], "the slot has keys here"
            slots[slot] = partition
            if slot in other._big_slots:
                self._big_slots.add(slot)
        self.count += other.count
        self.longest = max(self.longest, other.longest)
        self.deadlines.absorb(other.deadlines)
        self.field_deadlines.absorb(other.field_deadlines)
        other.slots.clear()
        other.count = 0

    def swap_contents(self, other: Database) -> None:
        """SWAPDB: the two keep their numbers and counters and exchange all else."""
        self.slots, other.slots = other.slots, self.slots
        self.deadlines, other.deadlines = other.deadlines, self.deadlines
        self.field_deadlines, other.field_deadlines = other.field_deadlines, self.field_deadlines
        self.count, other.count = other.count, self.count
        self.longest, other.longest = other.longest, self.longest
        self._big_slots, other._big_slots = other._big_slots, self._big_slots

    # Walking

    def slot_count(self, slot: int) -> int:
        partition = self.slots[slot]
        return len(partition) if partition else 0

    def slot_keys(self, slot: int, limit: int) -> list[bytes]:
        """Up to `limit` keys of a slot."""
        return list(islice(self.slots[slot] or (), limit))

    def partitions(self) -> Iterator[Partition]:
        """Those with keys, by slot."""
        return (partition for _, partition in self.slots.filled()) if self.count else iter(())

    def keys(self) -> Iterator[bytes]:
        """Every key, those whose time is over too. The database must not change meanwhile."""
        return chain.from_iterable(self.partitions())

    def random_key(self, rng: random.Random) -> bytes | None:
        """A key chosen evenly among all, None when there is none."""
        if not self.count:
            return None
        target = int(rng.random() * self.count)
        for slot in self._big_slots:
            partition = self.slots[slot]
            assert partition is not None
            if target < len(partition):
                return partition.random_key(rng)
            target -= len(partition)
        return self._random_key_in_small(rng, target)

    @property
    def is_even(self) -> bool:
        """Whether no slot has more than `longest` keys."""
        return not self._big_slots

    @property
    def is_sparse(self) -> bool:
        """Whether slots are so empty that to look for a random key is to look at many of them."""
        return self.count * _RANDOM_TRIES < SLOT_COUNT * self.longest

    def random_keys(self, rng: random.Random, count: int) -> list[bytes]:
        """`count` keys or a few more, perhaps some twice: each as likely, in little more time than one.

        Those of one slot come together, at even steps: hashes put keys of all ages into each slot, and steps
        spread over them. A slot is taken as often as its keys make up for. Only for one that is not sparse.
        """
        slots, longest = self.slots, self.longest
        keys: list[bytes] = []
        for _ in range(0 if self._big_slots else _RANDOM_TRIES * count):
            place = rng.random() * SLOT_COUNT
            slot = int(place)
            partition = slots[slot]
            if partition and (size := max(count, len(partition))) > (place - slot) * longest:
                there = list(partition)
                if size == count:
                    keys += there
                else:
                    first, step = int(rng.random() * size), size // count
                    keys += [there[(first + nth) % size] for nth in range(0, count * step, step)]
                if len(keys) >= count:
                    return keys
        return [key for _ in range(count) if (key := self.random_key(rng)) is not None]

    def _random_key_in_small(self, rng: random.Random, target: int) -> bytes:
        """A key of the slots that are not big; `target` is a random number below how many they have.

        A slot and a place in it are tried, each place with the same chance and as many to each slot as the
        longest has. With few keys that is hopeless, but then counting up to the target is quick.
        """
        slots, longest = self.slots, self.longest
        for _ in range(0 if self.is_sparse else _RANDOM_TRIES):
            place = rng.random() * SLOT_COUNT
            slot = int(place)
            partition = slots[slot]
            if partition and slot not in self._big_slots and int((place - slot) * longest) < len(partition):
                return partition.random_key(rng)
        big = {id(slots[slot]) for slot in self._big_slots}
        for small in self.partitions():
            if id(small) not in big:
                if target < len(small):
                    return next(islice(small, target, None))
                target -= len(small)
        raise AssertionError("count says more keys than the slots hold")

    def expire_due(self, now_ms: int, limit: int) -> int:
        """Removes up to `limit` keys whose time is over; returns how many."""
        removed = 0
        while removed < limit and (key := self.deadlines.first_due(now_ms)) is not None:
            self.expire_found(key, key_slot(key))
            removed += 1
        return removed

    def expire_due_fields(self, now_ms: int, limit: int) -> int:
        """Removes fields whose time is over, up to `limit` of up to `limit` hashes; returns of how many."""
        visited = 0
        for key in self.field_deadlines.due(now_ms):
            self.expire_fields(key, key_slot(key), now_ms, limit)
            visited += 1
            if visited == limit:
                break
        return visited

    def check(self) -> None:
        """Asserts the invariants: counts, keys in their slots, deadlines only of keys that exist."""
        total = 0
        for _, partition in self.slots.filled():
            for key, value in partition.items():
                slot = key_slot(key)
                assert self.slots[slot] is partition
                assert (
                    type(value) is not Hash or value.next_deadline() is None or key in self.field_deadlines.at
                )
                total += 1
            partition.check()
            assert slot in self._big_slots or len(partition) <= self.longest <= PARTITION_KEYS
        assert total == self.count
        self.slots.check()
        self.deadlines.check()
        for key, due_ms in self.field_deadlines.at.items():
            held = self.slots[key_slot(key)]
            assert held is not None
            value = held.get(key)
            assert type(value) is Hash
            assert due_ms <= (value.next_deadline() or due_ms)
        self.field_deadlines.check()
