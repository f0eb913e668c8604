"""Tables of packed records: see table.pyx."""

from libc.stdint cimport int16_t, int64_t, uint16_t, uint32_t, uint64_t

from node.engine.core.memory cimport Progress, prefetch
from node.engine.core.records cimport free_record


cdef extern from "Python.h":
    Py_hash_t Py_HashBuffer(const void* data, Py_ssize_t size) nogil


cdef enum:
    TAG_SHIFT = 48  # an entry is a record's address, and above it the 16 highest bits of the key's hash
    MARK = 1  # the lowest bit, which no address has: see `is_pending`

    # What happens to a pending key
    WILL_CHANGE = 0
    WILL_BE_FREED = 1  # unchanged
    HAS_CHANGED = 2  # without `preserve`, so the snapshot must fail


cdef struct Bucket:
    uint32_t count
    uint32_t capacity
    uint32_t depth  # how many low bits of the hash all of its keys share
    uint32_t unused
    uint64_t entries[1]  # `capacity` of them


cdef struct Table:
    Bucket** directory
    Bucket* only  # what `directory` points to while there is one bucket
    Py_ssize_t count
    int16_t depth
    uint16_t mark  # 0 or MARK; new entries get it
    uint32_t positions_max  # no bucket has had more
    size_t* tally  # a sum of `table_bytes` over several tables, which this one keeps up to date; NULL: none
    Preserver* preserver  # NULL: no key is pending


cdef struct Preserver:  # a table's link to a running snapshot (node.engine.keyspace.snapshot)
    void (*preserve)(Table* table, uint64_t* entry, int occasion) noexcept nogil


cdef inline uint64_t hash_of(const char* key, size_t size) noexcept nogil:
    """What Python's `hash` says of the same bytes: keyed, so that nobody can choose keys that collide."""
    return <uint64_t> Py_HashBuffer(key, <Py_ssize_t> size)


cdef inline char* record_at(const uint64_t* entry) noexcept nogil:
    return <char*> (entry[0] & ((<uint64_t> 1 << TAG_SHIFT) - 1 - MARK))


cdef inline bint is_pending(const Table* table, const uint64_t* entry) noexcept nogil:
    """Whether a snapshot has yet to encode the key."""
    return entry[0] & MARK != table.mark


cdef inline void preserve_for(Table* table, uint64_t* entry, int occasion) noexcept nogil:
    if entry != NULL and is_pending(table, entry):
        table.preserver.preserve(table, entry, occasion)


cdef inline void preserve(Table* table, uint64_t* entry) noexcept nogil:
    """Call before a key's value or expiry time changes, or it is removed. `entry` may be NULL, and stays valid."""
    preserve_for(table, entry, WILL_CHANGE)


cdef inline void put_back(uint64_t* entry, char* record) noexcept nogil:
    """The record at the entry has become this one."""
    entry[0] = <uint64_t> record | (entry[0] ^ <uint64_t> record_at(entry))


cdef inline void replace(uint64_t* entry, char* record) noexcept nogil:
    """Puts another record of the same key in place of the one at the entry, which is freed."""
    cdef char* old = record_at(entry)
    put_back(entry, record)
    free_record(old)


cdef inline size_t home_index(uint64_t entry, uint32_t capacity) noexcept nogil:
    """Where an entry stands in a bucket, or behind."""
    return <size_t> ((entry >> TAG_SHIFT) * capacity >> 16)


cdef inline Bucket* bucket_of(const Table* table, uint64_t hashed) noexcept nogil:
    return table.directory[hashed & ((<uint64_t> 1 << table.depth) - 1)]


cdef inline void prefetch_entry(const Table* table, uint64_t hashed) noexcept nogil:
    """Brings the record that is probably the key's into the processor's cache."""
    cdef Bucket* bucket = bucket_of(table, hashed)
    prefetch(record_at(&bucket.entries[home_index(hashed, bucket.capacity)]))


cdef void open_table(Table* table) noexcept nogil
cdef void expect_keys(Table* table, size_t count) noexcept nogil
cdef void close_table(Table* table) noexcept nogil
cdef bint close_some(Table* table, size_t* at) noexcept nogil
cdef uint64_t* find(const Table* table, const char* key, size_t size, uint64_t hashed) noexcept nogil
cdef char* find_hashed(const Table* table, uint64_t hashed) noexcept nogil
cdef uint64_t* insert(Table* table, char* record, uint64_t hashed) noexcept nogil
cdef bint store_at(
    Table* table, uint64_t* entry, const char* key, size_t key_size, uint64_t hashed, int kind, const char* value,
    size_t value_size
) noexcept nogil
cdef char* take(Table* table, const char* key, size_t size, uint64_t hashed) noexcept nogil
cdef void set_lru_at(uint64_t* entry, uint32_t lru) noexcept nogil
cdef char* following(const Table* table, size_t* index, size_t* position) noexcept nogil
cdef char* random_record(const Table* table, uint64_t* random) noexcept nogil
cdef void absorb(Table* table, Table* other) noexcept nogil
cdef size_t table_bytes(const Table* table) noexcept nogil
cdef size_t records_bytes(const Table* table, size_t samples) noexcept nogil
cdef uint64_t* next_entry_to_move(Table* table, Progress* progress) noexcept nogil
cdef bint defragment_entry(uint64_t* entry) noexcept nogil
cdef bint defragment_table(Table* table, Progress* progress) noexcept nogil
