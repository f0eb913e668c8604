"""Which key goes when memory is full.

The eight values of maxmemory-policy are a choice of keys (all, or those with a deadline) and an order: the
longest unused (lru), the least often used (lfu), the one that ends next (ttl), or any (random).

An exact order by use would have to be kept up by every access, so it is approximated as in Redis: a few keys
are drawn at random and the best of them go into a pool of sixteen, ordered; the best of the pool is evicted,
and what is left of it competes with the next draw. The pool is what makes five keys a draw come close to the
true order: over a few evictions it has seen dozens. Keys in it may be gone or used since; the first is looked
at, the second is not (a draw is seldom old).

The order by deadline could be exact, since deadlines are filed by time. It is not, as a new key with the
nearest deadline would go with the next write: drawing gives it time to be used.

Keys are drawn from random slots, since each slot's table is small; where only keys with a deadline may go,
until enough of them have one. When too few have, or when most slots are empty, a batch is taken with one pass
over all, at even steps from a random place, and used up key by key.

Where drawing among all keys finds some that may go, `node.compiled.victims` ranks and removes them without a
Python object for a key (`remove_records`); all other cases are handled here, key by key (`next`).

Source: https://redis.io/docs/reference/eviction/, "Approximated LRU algorithm".
"""

from __future__ import annotations

import random
from bisect import insort
from collections.abc import Callable
from itertools import islice
from typing import NamedTuple

from gossip.slots import key_slot
from node.compiled.use_clock import UseClock
from node.compiled.victims import Pool
from node.keyspace.database import Database

POOL_KEYS = 16
BATCH_KEYS = 1024
_DENSE = 16
"""While one key in so many has a deadline, drawing among all is cheaper than a pass over the deadlines."""
_TRIES = 10

Rank = Callable[[Database, bytes], int]
"""How much a key deserves to go."""

Victim = tuple[Database, bytes]


class Choice(NamedTuple):
    """A policy: which keys, and `order`, one of lru, lfu, ttl, random."""

    volatile: bool
    order: str


def choice_of(policy: str) -> Choice | None:
    """Of a value of maxmemory-policy; None for noeviction."""
    if policy == "noeviction":
        return None
    keys, order = policy.split("-")
    return Choice(keys == "volatile", order)


class Victims:
    """Finds keys to evict among the databases of a node. `uses` reads the notes of use in records."""

    def __init__(self, databases: list[Database], rng: random.Random, uses: UseClock) -> None:
        self._databases = databases
        self._rng = rng
        self._records = Pool(uses, rng)
        self._records_choice: Choice | None = None
        self._pool: list[tuple[int, int, bytes]] = []  # rank, database, key; the best is the last
        self._batches: dict[int, list[bytes]] = {}
        self._turn = 0

    def forget(self) -> None:
        """After a change of the policy: ranks of one mean nothing to another."""
        self._pool.clear()
        self._batches.clear()
        self._records_choice = None

    def remove_records(
        self, choice: Choice, samples: int, now_ms: int, wanted_bytes: int, most: int
    ) -> tuple[list[Victim], int]:
        """Removes up to `most` keys, until so much memory is free, and returns what that was; none where only
        `next` finds any.
        """
        drawn, others = [], []
        for database in self._databases:
            if not (database.deadlines if choice.volatile else database.count):
                continue
            if database.is_even and not database.is_sparse and (not choice.volatile or _is_dense(database)):
                drawn.append((database.index, database.longest))
            else:
                others.append(database)
        if not drawn:
            return [], 0
        if choice != self._records_choice:
            self._records_choice = choice
            self._records.choose(choice.volatile, choice.order)
        for database in others:
            for key in self._draw(database, choice.volatile, samples):
                slot = key_slot(key)
                self._records.offer(database.index, slot, database.slots[slot], key, now_ms)
        slots = [database.slots for database in self._databases]
        gone, freed_bytes = self._records.evict(slots, drawn, samples, now_ms, wanted_bytes, most)
        for index, key, was_timed in gone:
            self._databases[index].forget_removed(key, was_timed)
        return [(self._databases[index], key) for index, key, _ in gone], freed_bytes

    def next(self, choice: Choice, samples: int, rank: Rank) -> Victim | None:
        """The key to evict now, which exists; None when the policy allows none."""
        if choice.order == "random":
            return self._any(choice.volatile)
        return self._best(choice.volatile, samples, _nearness if choice.order == "ttl" else rank)

    def _any(self, volatile: bool) -> Victim | None:
        """Databases take turns."""
        count = len(self._databases)
        for step in range(count):
            database = self._databases[(self._turn + step) % count]
            found = self._draw(database, volatile, 1)
            if found:
                self._turn = (self._turn + step + 1) % count
                return database, found[0]
        return None

    def _best(self, volatile: bool, samples: int, rank: Rank) -> Victim | None:
        pool = self._pool
        for _ in range(_TRIES):
            for database in self._databases:
                if database.count:
                    for key in self._draw(database, volatile, samples):
                        deserves = rank(database, key)
                        if len(pool) < POOL_KEYS or deserves > pool[0][0]:
                            self._offer(deserves, database.index, key)
            if not pool:
                return None
            while pool:
                _, index, key = pool.pop()
                database = self._databases[index]
                if _is_there(database, key) and (not volatile or key in database.deadlines):
                    return database, key
        return None

    def _offer(self, rank: int, index: int, key: bytes) -> None:
        """Takes a key in that deserves it more than the last of a full pool."""
        pool, entry = self._pool, (rank, index, key)
        if entry not in pool:
            if len(pool) == POOL_KEYS:
                del pool[0]
            insort(pool, entry)

    # Drawing

    def _draw(self, database: Database, volatile: bool, count: int) -> list[bytes]:
        """About `count` random keys that exist, some perhaps twice; none only when there are none."""
        deadlines = database.deadlines
        if not (deadlines if volatile else database.count):
            return []
        if database.is_sparse:
            return self._from_batch(database, volatile, count)
        if not volatile:
            return database.random_keys(self._rng, count)
        if _is_dense(database):
            keys: list[bytes] = []
            for _ in range(_DENSE * 2):
                keys += [key for key in database.random_keys(self._rng, count) if key in deadlines]
                if len(keys) >= count:
                    return keys
        return self._from_batch(database, volatile, count)

    def _from_batch(self, database: Database, volatile: bool, count: int) -> list[bytes]:
        deadlines = database.deadlines
        batch = self._batches.setdefault(database.index, [])
        keys: list[bytes] = []
        for _ in range(2):
            while batch and len(keys) < count:
                key = batch.pop()
                if _is_there(database, key) and (not volatile or key in deadlines):
                    keys.append(key)
            if keys:
                break
            step = -(-(len(deadlines) if volatile else database.count) // BATCH_KEYS)
            batch += islice(deadlines if volatile else database.keys(), self._rng.randrange(step), None, step)
            self._rng.shuffle(batch)
        return keys


def _is_dense(database: Database) -> bool:
    """Whether so many keys have a deadline that they are found among all."""
    return len(database.deadlines) * _DENSE >= database.count


def _nearness(database: Database, key: bytes) -> int:
    """The rank by volatile-ttl: the sooner a key ends, the higher."""
    at_ms: int = database.deadlines.get(key)
    return -at_ms


def _is_there(database: Database, key: bytes) -> bool:
    partition = database.slots[key_slot(key)]
    return partition is not None and partition.get(key) is not None
