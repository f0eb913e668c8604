# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Chooses and removes the keys to evict when memory is full.

Each evicting value of maxmemory-policy is a set of keys (all, or those with an expiry time) and an order: least
recently used (lru) or modified (lrm), least frequently used (lfu), nearest expiry (ttl), or random.

An exact order by use would have to be updated on every access, so it is approximated as in Redis. A few keys
are sampled at random, and the best of them enter an ordered pool of sixteen. The pool's best key is evicted,
and the rest compete with the next sample. Thanks to the pool, five keys per sample come close to the true
order: over a few evictions it has seen dozens. A pooled key may have been removed or used since it was sampled.
We check for removal but not for use, since samples are seldom old. The ttl order could be exact, but then a new
key with the nearest expiry would be evicted by the next write; sampling gives it time to be used.

A sample comes from one slot, since hashing puts keys of all ages into each: from its table, or from its index
of expiry times if a volatile policy finds no candidate there. A `SlotSampler` draws the slot. So a sample costs the same however
few keys have an expiry time, and however unevenly hash tags fill the slots.

Source: https://redis.io/docs/reference/eviction/, "Approximated LRU algorithm".
"""

from libc.stdint cimport INT64_MAX, int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memmove

from node.base.state cimport ServerState
from node.engine.core.lazyfree cimport EVICTED
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.key_expiry cimport KeyExpiries
from node.engine.keyspace.slots cimport PAGE_BITS, PAGE_SLOTS, SLOTS, table_at
from node.engine.core.memory cimport free, prefetch, resized
from node.engine.core.random cimport below, next_random
from node.engine.core.records cimport TIMED, big_value, expiry_of, is_big, key_bytes, key_of, lru_of, record_bytes
from node.engine.core.table cimport Bucket, Table, bucket_of, find_hashed, hash_of, record_at

cdef enum:
    POOL_KEYS = 16
    SAMPLES_MAX = 64
    SIZE_SAMPLES = 5  # elements sampled to estimate the size of a big value
    MISSES_MAX = 8  # draws in a row of slots that have no candidates left
    AHEAD = 8
    SMALL_BUCKET = 16  # entries; a sample takes most of its keys

cdef enum:
    BY_USE = 0
    BY_EXPIRY = 1
    BY_CHANCE = 2

cdef dict _ORDERS = {"lru": BY_USE, "lrm": BY_USE, "lfu": BY_USE, "ttl": BY_EXPIRY, "random": BY_CHANCE}


cdef struct Candidate:
    int64_t rank  # the highest is evicted first
    uint64_t hashed
    int db, slot


cdef class SlotSampler:
    """Tickets for the slots of a database, in proportion to their candidates.

    Dealing them visits every slot, so they are kept until an eighth of the keys may have changed. Keys in a slot
    that was empty then are new, and can wait.
    """

    cdef uint16_t* tickets
    cdef size_t ticket_count
    cdef int[AHEAD] drawn  # the slots to sample next
    cdef Py_ssize_t keys, draws_left

    def __dealloc__(self):
        free(self.tickets)


cdef class KeyEvictor:
    """Chooses keys and evicts them.

    `seed` decides all random choices. Keys of reserved slots are spared; `spared` counts those of the last call.
    """

    cdef list _databases
    cdef ServerState _state
    cdef readonly int spared
    cdef dict _lotteries
    cdef uint64_t _random
    cdef int _order, _samples
    cdef bint _volatile
    cdef int64_t _now_ms
    cdef int _count
    cdef Candidate[POOL_KEYS] _pool  # the best last

    def __init__(self, list databases not None, ServerState state not None, uint64_t seed):
        self._databases, self._state, self._random, self._lotteries = databases, state, seed, {}

    def choose(self, str policy not None):
        """Starts afresh under an evicting value of maxmemory-policy."""
        keys, order = policy.split("-")
        self._volatile, self._order, self._count = keys == "volatile", _ORDERS[order], 0
        self._lotteries.clear()

    def evict(self, int samples, int64_t now_ms, Py_ssize_t wanted_bytes, int most):
        """Evicts up to `most` keys, until `wanted_bytes` are freed; returns the number of keys and of bytes."""
        cdef list databases = [db for db in self._databases if self._candidates_in(db)]
        cdef Py_ssize_t freed = 0, size, first, number
        cdef int count = 0
        cdef bint has_candidates = len(databases)
        self._now_ms, self._samples = now_ms, 1 if self._order == BY_CHANCE else min(samples, <int> SAMPLES_MAX)
        self.spared = 0
        while count + self.spared < most and freed < wanted_bytes and has_candidates:
            has_candidates = False
            first = below(&self._random, len(databases))  # the order breaks ties
            for number in range(len(databases)):
                has_candidates |= self._sample(databases[(first + number) % len(databases)])
            size = 0
            while self._count and not size:
                self._count -= 1
                size = self._remove(&self._pool[self._count])
            count += size != 0
            freed += size
        return count, freed

    cdef Py_ssize_t _candidates_in(self, Keyspace db) noexcept:
        return (<KeyExpiries> db.expiries).count if self._volatile else db.count

    cdef Py_ssize_t _remove(self, const Candidate* best) except -1:
        """Returns the bytes freed; 0 if the key is gone or may not be evicted."""
        cdef Keyspace db = self._databases[best.db]
        cdef Table* table = table_at(db.slots, best.slot)
        cdef char* record = NULL if table == NULL else find_hashed(table, best.hashed)
        cdef Py_ssize_t size
        if record == NULL or self._volatile and not record[0] & TIMED:
            return 0
        if self._state.is_reserved(best.slot, True):
            self.spared += 1
            return 0
        size = record_bytes(record) + (big_value(record).type.bytes(big_value(record), SIZE_SAMPLES) if is_big(record) else 0)
        db.remove_for(EVICTED, record, best.slot, best.hashed)
        if not table.count:
            db.trim(best.slot)
        return size

    # Sampling

    cdef bint _sample(self, Keyspace db) except -1:
        """Offers about `_samples` keys to the pool; False if the database has none."""
        cdef const char* records[SAMPLES_MAX]
        cdef Py_ssize_t keys = self._candidates_in(db)
        cdef SlotSampler sampler = self._lotteries.get(db.index)
        cdef int slot, count, number, found = 0, misses = 0
        if not keys:
            return False
        if sampler is None:
            sampler = self._lotteries[db.index] = SlotSampler()
        while found < min(<Py_ssize_t> self._samples, keys):
            if sampler.draws_left <= 0 or misses == MISSES_MAX or abs(keys - sampler.keys) > sampler.keys // 8:
                self._deal(db, sampler)
                misses = 0
            sampler.draws_left -= not found
            slot = self._draw_slot(db, sampler)
            count = self._draw_timed(db, slot, records) if self._volatile else self._draw(db, slot, records)
            for number in range(count):
                self._offer(records[number], db.index, slot)
            found += count
            misses = 0 if count else misses + 1
        return True

    cdef int _draw_slot(self, Keyspace db, SlotSampler sampler) noexcept:
        """Slots are drawn a few samples ahead, so that each pointer on the way to their keys can be prefetched."""
        cdef int slot = sampler.drawn[0]
        cdef Table* table
        cdef size_t at
        memmove(sampler.drawn, &sampler.drawn[1], (AHEAD - 1) * sizeof(int))
        cdef int last = sampler.tickets[below(&self._random, sampler.ticket_count)]
        sampler.drawn[AHEAD - 1] = last
        prefetch(&db.slots.pages[last >> PAGE_BITS][last & (PAGE_SLOTS - 1)])
        if (table := table_at(db.slots, sampler.drawn[5])) != NULL:
            prefetch(table)
            prefetch(&table.count)
        if (table := table_at(db.slots, sampler.drawn[2])) != NULL:
            prefetch(table.directory[0])
            prefetch(<char*> table.directory[0] + 64)
        if (table := table_at(db.slots, sampler.drawn[0])) != NULL and table.directory[0].capacity <= SMALL_BUCKET:
            for at in range(table.directory[0].capacity):
                if table.directory[0].entries[at]:
                    prefetch(record_at(&table.directory[0].entries[at]))
        return slot

    cdef size_t _weight(self, Keyspace db, int slot) noexcept:
        """Returns a slot's weight for sampling. A sample has all keys of a small slot, so such slots are equally likely."""
        cdef Table* table
        cdef size_t keys
        if self._volatile:
            keys = (<KeyExpiries> db.expiries).count_in(slot)
        else:
            keys = 0 if (table := table_at(db.slots, slot)) == NULL else table.count
        return max(keys, <size_t> self._samples) if keys else 0

    cdef void _deal(self, Keyspace db, SlotSampler sampler) noexcept:
        """Tickets go to the slots at even steps through their weights, from a random start."""
        cdef size_t total = 0, filled = 0, ticket = 0
        cdef double step, position
        cdef uint32_t[SLOTS] weights
        cdef uint16_t[SLOTS] slots
        cdef size_t number
        cdef int slot
        for slot in range(SLOTS):
            weights[filled], slots[filled] = self._weight(db, slot), slot
            total += weights[filled]
            filled += weights[filled] != 0
        sampler.ticket_count = min(8 * filled, <size_t> SLOTS)
        sampler.tickets = <uint16_t*> resized(sampler.tickets, sampler.ticket_count * sizeof(uint16_t))
        step = <double> total / sampler.ticket_count
        position, total = step * below(&self._random, 1024) / 1024, 0
        for number in range(filled):
            total += weights[number]
            while position < total and ticket < sampler.ticket_count:
                sampler.tickets[ticket] = slots[number]
                ticket += 1
                position += step
        sampler.ticket_count, sampler.keys = ticket, self._candidates_in(db)
        sampler.draws_left = sampler.keys // 8 + 1
        for slot in range(AHEAD):
            sampler.drawn[slot] = sampler.tickets[below(&self._random, ticket)]

    cdef int _draw(self, Keyspace db, int slot, const char** records) noexcept:
        """Takes neighbouring keys from a random position in the slot's table; returns how many."""
        cdef Table* table = table_at(db.slots, slot)
        cdef Bucket* bucket
        cdef size_t at, _
        cdef int count = 0
        if table == NULL or not table.count:
            return 0
        bucket = bucket_of(table, next_random(&self._random))
        at = below(&self._random, bucket.capacity)
        for _ in range(bucket.capacity):
            if bucket.entries[at]:
                records[count] = record_at(&bucket.entries[at])
                prefetch(records[count])
                count += 1
                if count == self._samples:
                    break
            at = at + 1 if at + 1 < bucket.capacity else 0
        return count

    cdef int _draw_timed(self, Keyspace db, int slot, const char** records) noexcept:
        """Samples keys with an expiry time. It tries the table first, which takes fewer memory accesses than the index."""
        cdef KeyExpiries expiries = db.expiries
        cdef size_t _
        cdef int number, count = 0
        for number in range(self._draw(db, slot, records)):
            if records[number][0] & TIMED:
                records[count] = records[number]
                count += 1
        if count:
            return count
        for _ in range(min(<size_t> self._samples, expiries.count_in(slot))):
            records[count] = expiries.random_in(slot, &self._random)
            count += 1
        return count

    cdef void _offer(self, const char* record, int db, int slot) noexcept:
        cdef int64_t rank = self._rank(record)
        cdef Candidate* pool = self._pool
        cdef uint64_t hashed
        cdef int position
        if self._count == POOL_KEYS and rank <= pool[0].rank:
            return
        hashed = hash_of(key_of(record), key_bytes(record))
        for position in range(self._count):
            if pool[position].hashed == hashed and pool[position].db == db:
                return
        position = self._count
        while position and pool[position - 1].rank > rank:
            position -= 1
        if self._count == POOL_KEYS:  # the worst candidate is dropped
            position -= 1
            memmove(pool, pool + 1, position * sizeof(Candidate))
        else:
            memmove(pool + position + 1, pool + position, (self._count - position) * sizeof(Candidate))
            self._count += 1
        pool[position] = Candidate(rank, hashed, db, slot)

    cdef int64_t _rank(self, const char* record) noexcept:
        if self._order == BY_USE:
            return (<Keyspace> self._databases[0]).uses.rank(lru_of(record), self._now_ms)
        return -expiry_of(record) if self._order == BY_EXPIRY else <int64_t> (next_random(&self._random) & INT64_MAX)
