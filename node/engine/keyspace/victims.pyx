# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds and removes keys to evict, without a Python object for the keys that are only sampled.

`node.keyspace.evict` explains how they are chosen. The pool identifies a key by its slot and hash.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memmove

from node.engine.disposal cimport EVICTED, because
from node.engine.records cimport (
    TIMED, big_value, expiry_of, free_record, is_big, key_bytes, key_of, note_of, record_bytes,
)
from node.engine.keyspace.slots cimport SLOTS, Slots, table_at
from node.engine.keyspace.partition cimport Table
from node.engine.table cimport find, find_hashed, hash_of, record_at, take, Bucket
from node.engine.keyspace.use_clock cimport UseClock


cdef enum:
    POOL_KEYS = 16
    SAMPLES = 5  # elements sampled to estimate the size of a big value
    TRIES = 1000  # per key: ten times the average needed in the worst case

cdef enum:
    BY_USE = 0
    BY_EXPIRY = 1
    BY_CHANCE = 2

ORDERS = {"lru": BY_USE, "lrm": BY_USE, "lfu": BY_USE, "ttl": BY_EXPIRY, "random": BY_CHANCE}


cdef struct Candidate:
    int64_t rank  # the highest is evicted first
    uint64_t hashed
    Py_ssize_t database
    Py_ssize_t slot


@cython.auto_pickle(False)
cdef class Pool:
    """The best candidates seen so far, the best last. Some may have been deleted since."""

    cdef UseClock _uses
    cdef object _random
    cdef int _order
    cdef bint _volatile
    cdef int64_t _now_ms
    cdef int _count
    cdef Candidate[POOL_KEYS] _candidates

    def __init__(self, UseClock uses not None, rng):
        self._uses, self._random = uses, rng.random

    def choose(self, bint volatile, str order not None):
        """Resets the pool for a new policy: `volatile` keys only or all keys, in one of ORDERS."""
        self._volatile, self._order, self._count = volatile, ORDERS[order], 0

    def offer(self, Py_ssize_t database, Py_ssize_t slot, Table table not None, bytes key not None, int64_t now_ms):
        """Adds a key that was found by other means, if it ranks high enough."""
        cdef uint64_t hashed = hash_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        cdef uint64_t* entry = find(&table.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), hashed)
        self._now_ms = now_ms
        if entry != NULL:
            self._offer(record_at(entry), database, slot)

    def evict(
        self, list databases not None, list drawn not None, Py_ssize_t samples, int64_t now_ms, Py_ssize_t wanted_bytes,
        Py_ssize_t most
    ):
        """Evicts up to `most` keys, until `wanted_bytes` are freed; returns the keys and the bytes freed.

        Each key comes with its database number and whether it had a deadline. `databases` has the slots of
        every database. `drawn` lists the databases to sample, as (number, keys in its largest slot).
        """
        cdef list gone = []
        cdef Py_ssize_t freed = 0, number, longest
        self._now_ms = now_ms
        while len(gone) < most and freed < wanted_bytes:
            for number, longest in drawn:
                self._draw(number, databases[number], longest, 1 if self._order == BY_CHANCE else samples)
            drawn.append(drawn.pop(0))  # rotated, because order breaks ties
            if not self._count:
                break
            while self._count:
                self._count -= 1
                found = self._take(databases[self._candidates[self._count].database], &self._candidates[self._count], &freed)
                if found is not None:
                    gone.append(found)
                    break
        return gone, freed

    cdef tuple _take(self, Slots slots, const Candidate* best, Py_ssize_t* freed):
        """Removes a key; None if it is gone or may not be evicted."""
        cdef PyObject* found = table_at(slots, <int> best.slot)
        cdef Table table = None if found == NULL else <Table> found
        cdef char* record = NULL if found == NULL else find_hashed(&table.data, best.hashed)
        cdef int before
        if record == NULL or self._volatile and not record[0] & TIMED:
            return None
        key = PyBytes_FromStringAndSize(key_of(record), key_bytes(record))
        was_timed = record[0] & TIMED != 0
        take(&table.data, key_of(record), key_bytes(record), best.hashed)
        freed[0] += record_bytes(record)
        if is_big(record):
            freed[0] += big_value(record).type.bytes(big_value(record), SAMPLES)
        before = because(EVICTED)
        free_record(record)
        because(before)
        if not table.data.count:
            slots.put(<int> best.slot, None)
        return best.database, key, was_timed

    cdef int _draw(self, Py_ssize_t number, Slots slots, Py_ssize_t longest, Py_ssize_t count) except -1:
        """Offers about `count` uniformly random keys; fewer if many tries do not find enough.

        No slot has more than `longest` keys. Keys are taken from a slot together, since hashing puts keys of
        all ages into each slot. A slot is chosen in proportion to its number of keys.
        """
        cdef double drawn, part
        cdef Py_ssize_t slot, size, left, found = 0
        cdef size_t position, _
        cdef PyObject* there
        cdef Table table
        cdef Bucket* bucket
        cdef char* record
        for _ in range(<size_t> (TRIES * count)):
            drawn = self._random() * SLOTS
            slot = <Py_ssize_t> drawn
            there = table_at(slots, <int> slot)
            if there == NULL or not (<Table> there).data.count:
                continue
            table = <Table> there
            size = max(count, table.data.count)
            part = (drawn - slot) * longest / size  # below 1 with the slot's probability, and then uniform
            if part >= 1:
                continue
            part *= <size_t> 1 << table.data.depth
            bucket = table.data.directory[<size_t> part]
            position = <size_t> ((part - <size_t> part) * bucket.capacity)
            left = count
            for _ in range(bucket.capacity):
                if bucket.entries[position]:
                    record = record_at(&bucket.entries[position])
                    if not self._volatile or record[0] & TIMED:
                        self._offer(record, number, slot)
                        found += 1
                    left -= 1
                    if not left:
                        break
                position += 1
                if position == bucket.capacity:
                    position = 0
            if found >= count:
                break
        return 0

    cdef int _offer(self, const char* record, Py_ssize_t database, Py_ssize_t slot) except -1:
        cdef int64_t rank = self._rank(record)
        cdef Candidate* candidates = self._candidates
        cdef uint64_t hashed
        cdef int position, at
        if self._count == POOL_KEYS and rank <= candidates[0].rank:
            return 0
        hashed = hash_of(key_of(record), key_bytes(record))
        for at in range(self._count):
            if candidates[at].hashed == hashed and candidates[at].database == database:
                return 0
        position = self._count
        while position and candidates[position - 1].rank > rank:
            position -= 1
        if self._count == POOL_KEYS:  # the worst candidate is dropped
            position -= 1
            memmove(candidates, candidates + 1, position * sizeof(Candidate))
        else:
            memmove(candidates + position + 1, candidates + position, (self._count - position) * sizeof(Candidate))
            self._count += 1
        candidates[position] = Candidate(rank, hashed, database, slot)
        return 0

    cdef int64_t _rank(self, const char* record) except? -1:
        if self._order == BY_USE:
            return self._uses.rank(note_of(record), self._now_ms)
        if self._order == BY_EXPIRY:
            return -expiry_of(record) if record[0] & TIMED else -(<int64_t> 1 << 62)
        return <int64_t> (self._random() * (<int64_t> 1 << 62))
