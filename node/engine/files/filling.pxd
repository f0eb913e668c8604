"""Fills the table of a big collection during loading.

A key's entry in a big table is rarely in the CPU cache. So records pass through a short queue while their
entries are prefetched.
"""

from libc.stdint cimport uint64_t

from node.engine.core.memory cimport prefetch
from node.engine.core.records cimport free_record, key_bytes, key_of
from node.engine.core.table cimport Bucket, Table, bucket_of, find, hash_of, insert, home_index

cdef enum:
    WAITING = 16


cdef struct Filling:
    Table* table
    size_t given, inserted  # records
    bint has_twice  # a key was duplicated; its second record is freed
    char* records[WAITING]
    uint64_t hashes[WAITING]


cdef inline void begin_filling(Filling* filling, Table* table) noexcept nogil:
    filling.table, filling.given, filling.inserted, filling.has_twice = table, 0, 0, False


cdef inline void _position_next(Filling* filling) noexcept nogil:
    cdef char* record = filling.records[filling.inserted % WAITING]
    cdef uint64_t hashed = filling.hashes[filling.inserted % WAITING]
    filling.inserted += 1
    if find(filling.table, key_of(record), key_bytes(record), hashed) == NULL:
        insert(filling.table, record, hashed)
    else:
        filling.has_twice = True
        free_record(record)


cdef inline void fill_in(Filling* filling, char* record) noexcept nogil:
    """Queues a record. It is in the table after `end_filling`."""
    cdef uint64_t hashed = hash_of(key_of(record), key_bytes(record))
    cdef Bucket* bucket = bucket_of(filling.table, hashed)
    prefetch(&bucket.entries[home_index(hashed, bucket.capacity)])
    if filling.given - filling.inserted == WAITING:
        _position_next(filling)
    filling.records[filling.given % WAITING], filling.hashes[filling.given % WAITING] = record, hashed
    filling.given += 1


cdef inline bint end_filling(Filling* filling) noexcept nogil:
    """Inserts the queued records; False if any key was duplicated."""
    while filling.inserted < filling.given:
        _position_next(filling)
    return not filling.has_twice
