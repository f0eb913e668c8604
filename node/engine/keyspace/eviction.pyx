# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Chooses and removes the keys to evict when memory is full.

Each evicting value of maxmemory-policy is a set of keys (all, or those with an expiry time) and an order: least
recently used (lru) or modified (lrm), least frequently used (lfu), nearest expiry (ttl), or random.

An exact order by use would have to be updated on every access, so it is approximated as in Redis. A few keys
are sampled at random, and the best of them enter an ordered pool of sixteen. The pool's best key is evicted,
and the rest compete with the next sample. Thanks to the pool, five keys per sample come close to the true
order: over a few evictions it has seen dozens. A pooled key is passed over if it has been used since it was sampled.
The ttl order could be exact, but then a new key with the nearest expiry would be evicted by the next write; sampling
gives it time to be used.

A sample comes from one slot, since hashing puts keys of all ages into each: from its table, or from its index
of expiry times if a volatile policy finds no candidate there. A `Lottery` draws the slot. So a sample costs the same however
few keys have an expiry time, and however unevenly hash tags fill the slots. Dealing the tickets visits every slot, so they
are kept until an eighth of the keys may have changed. Keys in a slot that was empty then are new, and can wait.

The keys of protected databases are no candidates, and nor is the key with which `ctl` locks a cluster.

Each worker thread has an evictor with its own pool, and they share the lotteries. A worker skips slots that another has
locked, but only one in `SKIPPED_SHARE`. Beyond that it waits: else a busy hash tag would push all other keys out.

Source: https://redis.io/docs/reference/eviction/, "Approximated LRU algorithm".
"""

from libc.stdint cimport INT64_MAX
from libc.stdlib cimport llabs
from libc.string cimport memcmp, memmove, memset

from node.base.atomics cimport peek_int64, peek_pointer, poke_int64
from node.base.borrowed cimport list_item
from node.base.parallel cimport Mutex, is_parallel, lock, pthread_mutex_init, unlock
from node.engine.core.buffer cimport append, close
from node.engine.core.lazyfree cimport EVICTED
from node.engine.core.memory cimport allocate, free, prefetch
from node.engine.core.random cimport below, next_random
from node.engine.core.records cimport TIMED, big_value, expiry_of, is_big, key_bytes, key_of, lru_of, record_bytes
from node.engine.core.table cimport Bucket, Table, bucket_of, find_hashed, hash_of, record_at
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.key_counts cimport publish_key_counts
from node.engine.keyspace.key_expiry cimport KeyExpiries
from node.engine.keyspace.slots cimport SLOTS, slot_owners, table_address, table_at

cdef enum:
    SAMPLES_MAX = 64
    SIZE_SAMPLES = 5  # elements sampled to estimate the size of a big value
    MISSES_MAX = 8  # draws in a row of slots that have no candidates left
    AHEAD = 8
    SMALL_BUCKET = 16  # entries; a sample takes most of its keys
    SKIPPED_SHARE = 16
    SKIPS_MAX = 4  # in a row
    COUNTED_SLOTS = 64  # a worker that deals unlocks so many together

cdef enum:
    BY_USE = 0
    BY_EXPIRY = 1
    BY_CHANCE = 2

cdef dict _ORDERS = {"lru": BY_USE, "lrm": BY_USE, "lfu": BY_USE, "ttl": BY_EXPIRY, "random": BY_CHANCE}

cdef Mutex _mutex  # of the lotteries' tickets
pthread_mutex_init(&_mutex, NULL)


cdef struct Weights:  # of the slots that have candidates
    size_t count, total
    int64_t keys  # in the slots that could be locked
    uint32_t[SLOTS] weights
    uint16_t[SLOTS] slots


cdef class KeyEvictor:
    """Chooses keys and evicts them.

    `seed` decides all random choices. Keys of reserved slots are spared; `spared` counts those of the last call.
    """

    def __init__(self, list databases not None, ServerState state not None, uint64_t seed):
        self._databases, self._state, self._random, self._others = databases, state, seed, []
        self._database_count, self._skip_credit = len(databases), SKIPS_MAX * SKIPPED_SHARE
        self._lotteries = <Lottery*> _zeros(len(databases) * sizeof(Lottery))
        self._draws = <Draws**> _zeros(len(databases) * sizeof(Draws*))

    def __dealloc__(self):
        for index in range(self._database_count):
            free(self._lotteries[index].tickets)
            free(self._draws[index])
        free(self._lotteries)
        free(self._draws)
        close(&self._sampled)
        close(&self._emptied)

    cdef int join(self, KeyEvictor original) except -1:
        """Initializes a worker's evictor, which follows the policy of `original` and uses its lotteries."""
        KeyEvictor.__init__(self, original._databases, original._state, next_random(&original._random))
        self._original, self._volatile, self._order = original, original._volatile, original._order
        original._others.append(self)
        return 0

    def choose(self, str policy not None, protected=()):
        """Starts afresh under an evicting value of maxmemory-policy. `protected` has the numbers of databases to spare."""
        cdef KeyEvictor evictor
        keys, order = policy.split("-")
        for evictor in (self, *self._others):
            evictor._volatile, evictor._order, evictor._count = keys == "volatile", _ORDERS[order], 0
        for index in range(self._database_count):
            _replace_tickets(&self._lotteries[index], NULL, 0)
            self._lotteries[index].is_protected = index in protected

    def evict(self, int samples, int64_t now_ms, Py_ssize_t wanted_bytes, int most):
        """Evicts up to `most` keys, until `wanted_bytes` are freed; returns the number of keys and of bytes."""
        cdef Evicted evicted
        self.evict_keys(samples, now_ms, Evicted(most, wanted_bytes), &evicted)
        return evicted.keys, evicted.size

    cdef int evict_keys(self, int samples, int64_t now_ms, Evicted most, Evicted* evicted) except -1 nogil:
        cdef size_t first, number, databases = _find_databases(self)
        cdef bint has_candidates = databases != 0
        cdef Py_ssize_t size
        cdef int index
        self._now_ms, self._samples = now_ms, 1 if self._order == BY_CHANCE else min(samples, <int> SAMPLES_MAX)
        self.spared, self.is_stopped, evicted[0] = 0, False, Evicted(0, 0)
        while evicted.keys + self.spared < most.keys and evicted.size < most.size and has_candidates:
            has_candidates = False
            first = below(&self._random, databases)  # the order breaks ties
            for number in range(databases):
                index = (<int*> self._sampled.start)[(first + number) % databases]
                has_candidates |= _sample(self, <Keyspace> list_item(self._databases, index))
            size = 0
            while self._count and not size and not self.is_stopped:
                self._count -= 1
                size = _remove(self, <Keyspace> list_item(self._databases, self._pool[self._count].db), &self._pool[self._count])
            evicted.keys += size != 0
            evicted.size += size
        return _release_slots(self)

    # A worker's evictor overrides these: see node.dispatch.worker_eviction

    cdef bint try_lock(self, int _slot) noexcept nogil:
        """Locks a slot if it is free; returns whether the thread has it now."""
        return True

    cdef bint wait_for(self, int _slot) noexcept nogil:
        """Locks a slot, for a thread that holds no other; False if it must stop instead."""
        return True

    cdef int apply_removals(self) except -1 nogil:
        return 0

    cdef int unlock_all(self) except -1 nogil:
        return 0


cdef void* _zeros(size_t size) noexcept nogil:
    return memset(allocate(size), 0, size)


cdef inline int64_t _candidates_in(KeyEvictor evictor, Keyspace db) noexcept nogil:
    return peek_int64(&(<KeyExpiries> db.expiries).count if evictor._volatile else &db.count)


cdef inline Lottery* _lottery(KeyEvictor evictor, int db) noexcept nogil:
    return (evictor._lotteries if evictor._original is None else evictor._original._lotteries) + db


cdef inline bint _is_ctl_lock(const char* record) noexcept nogil:
    return key_bytes(record) == 16 and not memcmp(key_of(record), b"{shoal-ctl}:lock", 16)


cdef size_t _find_databases(KeyEvictor evictor) noexcept nogil:
    """Lists the databases that have candidates; returns how many."""
    cdef int index
    evictor._sampled.size = 0
    for index in range(evictor._database_count):
        if _candidates_in(evictor, <Keyspace> list_item(evictor._databases, index)) and not _lottery(evictor, index).is_protected:
            append(&evictor._sampled, &index, sizeof(int))
            if evictor._draws[index] == NULL:
                evictor._draws[index] = <Draws*> _zeros(sizeof(Draws))
    return evictor._sampled.size // sizeof(int)


cdef Py_ssize_t _remove(KeyEvictor evictor, Keyspace db, const Candidate* best) except -1 nogil:
    """Returns the bytes freed; 0 if the key is gone or may not be evicted."""
    cdef Table* table = table_at(db.slots, best.slot) if _lock_or_skip(evictor, best.slot) else NULL
    cdef char* record = NULL if table == NULL else find_hashed(table, best.hashed)
    cdef Py_ssize_t size
    if record == NULL or (evictor._volatile and not record[0] & TIMED) or (evictor._order == BY_USE and lru_of(record) != best.lru):
        return 0
    if evictor._state.is_reserved(best.slot, True):
        evictor.spared += 1
        return 0
    size = record_bytes(record) + (big_value(record).type.bytes(big_value(record), SIZE_SAMPLES) if is_big(record) else 0)
    db.remove_for(EVICTED, record, best.slot, best.hashed)
    if not table.count:
        append(&evictor._emptied, best, sizeof(Candidate))
    return size


# Locking slots


cdef inline bint _try_lock(KeyEvictor evictor, int slot) noexcept nogil:
    return not is_parallel or evictor.try_lock(slot)


cdef bint _wait_for(KeyEvictor evictor, int slot) except -1 nogil:
    _release_slots(evictor)
    evictor.is_stopped = evictor.is_stopped or not evictor.wait_for(slot)
    return not evictor.is_stopped


cdef inline bint _lock_or_skip(KeyEvictor evictor, int slot) except -1 nogil:
    """Returns whether the thread has the slot now. It may have lost all others."""
    if _try_lock(evictor, slot):
        evictor._skip_credit += evictor._skip_credit < SKIPS_MAX * SKIPPED_SHARE
        return True
    if evictor._skip_credit < SKIPPED_SHARE:
        return _wait_for(evictor, slot)
    evictor._skip_credit -= SKIPPED_SHARE
    return False


cdef int _release_slots(KeyEvictor evictor) except -1 nogil:
    """Frees the tables that have become empty, and unlocks all slots."""
    cdef const Candidate* emptied = <const Candidate*> evictor._emptied.start
    cdef size_t at
    evictor.apply_removals()  # so that a durable DBSIZE or SCAN which sees them waits
    publish_key_counts()  # next, since SCAN sees without the slot's lock that a table is gone
    for at in range(evictor._emptied.size // sizeof(Candidate)):
        (<Keyspace> list_item(evictor._databases, emptied[at].db)).slots.trim(emptied[at].slot)
    evictor._emptied.size = 0
    return evictor.unlock_all()


# Drawing slots


cdef int _weigh(KeyEvictor evictor, Keyspace db, bint waits, Weights* found) except -1 nogil:
    """Weighs the slots for sampling. A sample has all keys of a small slot, so such slots are equally likely.

    A slot that another worker has locked counts as small, unless the thread `waits` for it.
    """
    cdef Table* table
    cdef size_t keys
    cdef int slot
    found.count = found.total = found.keys = 0
    for slot in range(SLOTS):
        if is_parallel and slot % COUNTED_SLOTS == 0:
            _release_slots(evictor)
        if (table := <Table*> peek_pointer(table_address(db.slots, (slot + 2 * AHEAD) % SLOTS))) != NULL:
            prefetch(&table.count)
        if peek_pointer(table_address(db.slots, slot)) == NULL:
            continue
        keys = 1
        if _try_lock(evictor, slot) or (waits and _wait_for(evictor, slot)):
            if evictor._volatile:
                keys = (<KeyExpiries> db.expiries).count_in(slot)
            else:
                keys = 0 if (table := table_at(db.slots, slot)) == NULL else table.count
            found.keys += keys
        if keys:
            found.weights[found.count], found.slots[found.count] = max(keys, <size_t> evictor._samples), slot
            found.total += found.weights[found.count]
            found.count += 1
    return 0


cdef int _deal(KeyEvictor evictor, Keyspace db, Lottery* lottery) except -1 nogil:
    """Gives tickets to the slots at even steps through their weights, from a random start."""
    cdef int64_t keys = _candidates_in(evictor, db)
    cdef size_t number, total = 0, ticket = 0
    cdef Weights found
    poke_int64(&lottery.keys, keys)  # other workers use the old tickets meanwhile
    poke_int64(&lottery.samples_left, keys // 8 + 1)
    _weigh(evictor, db, False, &found)
    if found.keys < keys - keys // SKIPPED_SHARE:
        _weigh(evictor, db, True, &found)
    if evictor.is_stopped or not found.count:
        return _replace_tickets(lottery, NULL, 0)
    cdef size_t count = min(8 * found.count, <size_t> SLOTS)
    cdef uint16_t* tickets = <uint16_t*> allocate(count * sizeof(uint16_t))
    cdef double step = <double> found.total / count, position = step * below(&evictor._random, 1024) / 1024
    for number in range(found.count):
        total += found.weights[number]
        while position < total and ticket < count:
            tickets[ticket] = found.slots[number]
            ticket += 1
            position += step
    return _replace_tickets(lottery, tickets, ticket)


cdef int _replace_tickets(Lottery* lottery, uint16_t* tickets, size_t count) noexcept nogil:
    lock(&_mutex)
    free(lottery.tickets)
    lottery.tickets, lottery.ticket_count = tickets, count
    poke_int64(&lottery.deals, lottery.deals + 1)
    unlock(&_mutex)
    return 0


cdef bint _refill(KeyEvictor evictor, Lottery* lottery, Draws* draws) noexcept nogil:
    """Makes sure that `draws` has enough slots from the latest deal; False if there are no tickets."""
    cdef int at, kept
    if 0 < draws.deals == peek_int64(&lottery.deals) and draws.at + AHEAD < DRAWS:
        return True
    lock(&_mutex)
    cdef bint has_tickets = lottery.ticket_count != 0
    if has_tickets:
        kept = AHEAD if draws.deals == lottery.deals else 0
        memmove(draws.slots, &draws.slots[DRAWS - AHEAD], kept * sizeof(uint16_t))
        for at in range(kept, DRAWS):
            draws.slots[at] = lottery.tickets[below(&evictor._random, lottery.ticket_count)]
        poke_int64(&lottery.samples_left, peek_int64(&lottery.samples_left) - (draws.samples if kept else 0))
        draws.at, draws.deals, draws.samples = 0, lottery.deals, 0
    unlock(&_mutex)
    return has_tickets


cdef inline bint _is_outdated(const Lottery* lottery, const Draws* draws, int64_t keys) noexcept nogil:
    cdef int64_t dealt = peek_int64(&lottery.keys)
    return draws.samples >= peek_int64(&lottery.samples_left) or llabs(keys - dealt) > dealt // 8


cdef int _next_slot(KeyEvictor evictor, Keyspace db, Draws* draws) noexcept nogil:
    """Takes the next slot. For the slots after it, it prefetches each pointer on the way to their keys."""
    cdef const uint16_t* slots = &draws.slots[draws.at]
    cdef Table* table
    cdef size_t at
    draws.at += 1
    prefetch(table_address(db.slots, slots[AHEAD]))
    if is_parallel:
        prefetch(&slot_owners[slots[6]])
    if (table := <Table*> peek_pointer(table_address(db.slots, slots[6]))) != NULL:
        prefetch(table)
        prefetch(&table.count)
    if _try_lock(evictor, slots[3]) and (table := table_at(db.slots, slots[3])) != NULL:
        prefetch(table.directory[0])
        prefetch(<char*> table.directory[0] + 64)
    table = table_at(db.slots, slots[1]) if _try_lock(evictor, slots[1]) else NULL
    if table != NULL and table.directory[0].capacity <= SMALL_BUCKET:
        for at in range(table.directory[0].capacity):
            if table.directory[0].entries[at]:
                prefetch(record_at(&table.directory[0].entries[at]))
    return slots[0]


# Sampling keys


cdef bint _sample(KeyEvictor evictor, Keyspace db) except -1 nogil:
    """Offers about `_samples` keys to the pool; False if the database has none, or the thread must stop."""
    cdef const char* records[SAMPLES_MAX]
    cdef int64_t keys = _candidates_in(evictor, db)
    cdef Lottery* lottery = _lottery(evictor, db.index)
    cdef Draws* draws = evictor._draws[db.index]
    cdef int slot, count, number, found = 0, misses = 0
    while found < min(<int64_t> evictor._samples, keys) and not evictor.is_stopped:
        if not _refill(evictor, lottery, draws) or misses == MISSES_MAX or _is_outdated(lottery, draws, keys):
            _deal(evictor, db, lottery)
            keys, misses = _candidates_in(evictor, db), 0
            if not _refill(evictor, lottery, draws):
                break
        draws.samples += not found
        slot = _next_slot(evictor, db, draws)
        if _lock_or_skip(evictor, slot):
            count = _draw_timed(evictor, db, slot, records) if evictor._volatile else _draw(evictor, db, slot, records)
            for number in range(count):
                if not _is_ctl_lock(records[number]):
                    _offer(evictor, records[number], db.index, slot)
                elif keys == 1:
                    return False
            found += count
            misses = 0 if count else misses + 1
    return found != 0


cdef int _draw(KeyEvictor evictor, Keyspace db, int slot, const char** records) noexcept nogil:
    """Takes neighbouring keys from a random position in the slot's table; returns how many."""
    cdef Table* table = table_at(db.slots, slot)
    cdef Bucket* bucket
    cdef size_t at, _
    cdef int count = 0
    if table == NULL or not table.count:
        return 0
    bucket = bucket_of(table, next_random(&evictor._random))
    at = below(&evictor._random, bucket.capacity)
    for _ in range(bucket.capacity):
        if bucket.entries[at]:
            records[count] = record_at(&bucket.entries[at])
            prefetch(records[count])
            count += 1
            if count == evictor._samples:
                break
        at = at + 1 if at + 1 < bucket.capacity else 0
    return count


cdef int _draw_timed(KeyEvictor evictor, Keyspace db, int slot, const char** records) noexcept nogil:
    """Samples keys with an expiry time. It tries the table first, which takes fewer memory accesses than the index."""
    cdef size_t _
    cdef int number, count = 0
    for number in range(_draw(evictor, db, slot, records)):
        if records[number][0] & TIMED:
            records[count] = records[number]
            count += 1
    if count:
        return count
    for _ in range(min(<size_t> evictor._samples, (<KeyExpiries> db.expiries).count_in(slot))):
        records[count] = (<KeyExpiries> db.expiries).random_in(slot, &evictor._random)
        count += 1
    return count


cdef void _offer(KeyEvictor evictor, const char* record, int db, int slot) noexcept nogil:
    cdef int64_t rank = _rank(evictor, record)
    cdef Candidate* pool = evictor._pool
    cdef uint64_t hashed
    cdef int position
    if evictor._count == POOL_KEYS and rank <= pool[0].rank:
        return
    hashed = hash_of(key_of(record), key_bytes(record))
    for position in range(evictor._count):
        if pool[position].hashed == hashed and pool[position].db == db:
            return
    position = evictor._count
    while position and pool[position - 1].rank > rank:
        position -= 1
    if evictor._count == POOL_KEYS:  # the worst candidate is dropped
        position -= 1
        memmove(pool, pool + 1, position * sizeof(Candidate))
    else:
        memmove(pool + position + 1, pool + position, (evictor._count - position) * sizeof(Candidate))
        evictor._count += 1
    pool[position] = Candidate(rank, hashed, lru_of(record), db, slot)


cdef int64_t _rank(KeyEvictor evictor, const char* record) noexcept nogil:
    if evictor._order == BY_USE:
        return (<Keyspace> list_item(evictor._databases, 0)).uses.rank(lru_of(record), evictor._now_ms)
    return -expiry_of(record) if evictor._order == BY_EXPIRY else <int64_t> (next_random(&evictor._random) & INT64_MAX)
