"""Chooses which key to evict when memory is full.

Each evicting value of maxmemory-policy is a set of keys (all, or those with a deadline) and an order:
least recently used (lru) or modified (lrm), least frequently used (lfu), nearest deadline (ttl), or random.

An exact order by use would have to be updated on every access, so it is approximated as in Redis. A few keys
are sampled at random, and the best of them enter an ordered pool of sixteen. The pool's best key is evicted,
and the rest compete with the next sample. Thanks to the pool, five keys per sample come close to the true
order: over a few evictions it has seen dozens. A pooled key may have been removed or used since it was
sampled. We check for removal but not for use, since samples are seldom old.

The ttl order could be exact, since deadlines are indexed by time. We sample anyway, because otherwise a new
key with the nearest deadline would be evicted by the next write; sampling gives it time to be used.

Keys are sampled from random slots, since each slot's table is small. Under a volatile policy, sampling goes
on until enough keys have a deadline. If too few keys have one, or most slots are empty, a single pass over
all candidates collects a batch, at even steps from a random offset. The batch is then used up key by key.

If sampling among all keys finds candidates, `node.engine.keyspace.victims` ranks and removes them without creating a
Python object per key (`remove_records`). All other cases are handled here, key by key (`next`).

Source: https://redis.io/docs/reference/eviction/, "Approximated LRU algorithm".
"""

from __future__ import annotations

import random
from bisect import insort
from collections.abc import Callable
from itertools import islice
from typing import NamedTuple

from node.engine.keyspace.use_clock import UseClock
from node.engine.keyspace.victims import Pool
from node.engine.crc16 import key_slot
from node.keyspace.database import Database

POOL_KEYS = 16
BATCH_KEYS = 1024
_DENSE = 16
"""If one key in this many has a deadline, sampling all keys is cheaper than a pass over the deadlines."""
_TRIES = 10

Rank = Callable[[Database, bytes], int]
"""How good a candidate for eviction a key is; higher goes first."""

Victim = tuple[Database, bytes]


class Choice(NamedTuple):
    """A policy: which keys, and `order`, one of lru, lrm, lfu, ttl, random."""

    volatile: bool
    order: str


def choice_of(policy: str) -> Choice | None:
    """Parses a value of maxmemory-policy; None for noeviction."""
    if policy == "noeviction":
        return None
    keys, order = policy.split("-")
    return Choice(keys == "volatile", order)


class Victims:
    """Finds keys to evict among the databases of a node. `uses` reads the usage notes in key records."""

    def __init__(self, databases: list[Database], rng: random.Random, uses: UseClock) -> None:
        self._databases = databases
        self._rng = rng
        self._records = Pool(uses, rng)
        self._records_choice: Choice | None = None
        self._pool: list[tuple[int, int, bytes]] = []  # rank, database, key; the best is the last
        self._batches: dict[int, list[bytes]] = {}
        self._turn = 0

    def forget(self) -> None:
        """Call after a policy change: ranks under one policy are meaningless under another."""
        self._pool.clear()
        self._batches.clear()
        self._records_choice = None

    def remove_records(
        self, choice: Choice, samples: int, now_ms: int, wanted_bytes: int, most: int
    ) -> tuple[list[Victim], int]:
        """Removes up to `most` keys, until `wanted_bytes` are free. Returns the keys and the bytes freed; no
        keys in the cases that only `next` handles.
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
        """Adds a key to the pool; if the pool is full, the key must outrank its worst entry."""
        pool, entry = self._pool, (rank, index, key)
        if entry not in pool:
            if len(pool) == POOL_KEYS:
                del pool[0]
            insort(pool, entry)

    # Sampling

    def _draw(self, database: Database, volatile: bool, count: int) -> list[bytes]:
        """About `count` random existing keys, perhaps repeated; empty only if there are no candidates."""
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
    """Whether enough keys have a deadline that sampling among all keys finds them."""
    return len(database.deadlines) * _DENSE >= database.count


def _nearness(database: Database, key: bytes) -> int:
    """The rank under volatile-ttl: the sooner a key expires, the higher."""
    at_ms: int = database.deadlines.get(key)
    return -at_ms


def _is_there(database: Database, key: bytes) -> bool:
    partition = database.slots[key_slot(key)]
    return partition is not None and partition.get(key) is not None
