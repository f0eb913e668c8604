# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Counts the keys of a database by type and size, for INFO keysizes: a few buckets at a time, while keys change.

Within a slot the cursor runs over the hashes with their bits reversed, as that of SCAN does. So a bucket that is split between two
steps is not counted twice.
"""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.keyspace.slots cimport SLOTS, Slots, table_at
from node.engine.core.memory cimport prefetch
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport INTEGER, KIND, integer_of, key_bytes, key_of, value_bytes
from node.engine.core.table cimport Bucket, Table, hash_of, record_at
from node.engine.core.values cimport Type, type_name, type_of

cdef enum:
    TYPES_MAX = 32
    BITS = 65  # a size has 0 to 64 bits
    AHEAD = 8  # entries whose records are prefetched

cdef uint64_t ALL_HASHES = <uint64_t> 1 << 32


cdef uint32_t _reversed(uint32_t bits) noexcept:
    cdef uint32_t turned = 0
    for _ in range(32):
        turned, bits = turned << 1 | bits & 1, bits >> 1
    return turned


cdef int _size_bits(const char* record) noexcept:
    """The bit length of a string's size in bytes, or of a collection's in elements."""
    cdef const Type* type = type_of(record)
    cdef char digits[24]
    cdef size_t size
    cdef int bits = 0
    if type != NULL:
        size = type.length(record)
    else:
        size = write_integer(digits, integer_of(record)) if record[0] & KIND == INTEGER else value_bytes(record)
    while size:
        size, bits = size >> 1, bits + 1
    return bits


cdef class SizeCounter:
    """One pass over one database."""

    cdef int _slot, _types
    cdef uint64_t _cursor  # within the slot
    cdef const char* _names[TYPES_MAX]
    cdef size_t _counts[TYPES_MAX][BITS]

    def step(self, Slots slots not None, size_t keys):
        """Counts whole buckets until it has seen `keys` keys; False when the pass is complete."""
        cdef size_t seen = 0
        cdef Table* table
        while self._slot < SLOTS and seen < keys:
            table = table_at(slots, self._slot)
            if table != NULL:
                seen += self._count_bucket(table)
            if table == NULL or self._cursor == ALL_HASHES:
                self._slot, self._cursor = self._slot + 1, 0
        return self._slot < SLOTS

    def sizes(self):
        """Yields (type's name, bit length of the size, number of keys). A pair may come twice: the numbers add up."""
        cdef int kind, bits
        for kind in range(self._types):
            for bits in range(BITS):
                if self._counts[kind][bits]:
                    yield <bytes> self._names[kind], bits, self._counts[kind][bits]

    cdef size_t _count_bucket(self, const Table* table) noexcept:
        cdef const Bucket* bucket = table.directory[_reversed(<uint32_t> self._cursor) & ((<size_t> 1 << table.depth) - 1)]
        cdef uint64_t span = ALL_HASHES >> bucket.depth
        cdef bint is_joined = self._cursor % span  # a part of it was counted as a bucket of its own
        cdef const char* record
        cdef size_t at
        for at in range(bucket.capacity):
            if at + AHEAD < bucket.capacity:
                prefetch(record_at(&bucket.entries[at + AHEAD]))
            record = record_at(&bucket.entries[at])
            if record == NULL or (is_joined and _reversed(<uint32_t> hash_of(key_of(record), key_bytes(record))) < self._cursor):
                continue
            self._counts[self._kind_of(type_name(record))][_size_bits(record)] += 1
        self._cursor += span - self._cursor % span
        return bucket.count

    cdef int _kind_of(self, const char* name) noexcept:
        """Names are constants, and are compared by their address."""
        cdef int kind
        for kind in range(self._types):
            if self._names[kind] == name:
                return kind
        self._names[self._types] = name
        self._types += 1
        return self._types - 1
