"""A quick test of whether any client cares about a key: counts by hash, which may err towards yes."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.core.table cimport hash_of

cdef enum:
    FILTER_SIZE = 2048


cdef struct KeyFilter:
    uint32_t counts[FILTER_SIZE]


cdef inline void count_key(KeyFilter* keys, bytes key, int change) noexcept:
    keys.counts[hash_of(key, len(key)) % FILTER_SIZE] += change


cdef inline bint may_have(const KeyFilter* keys, uint64_t hashed) noexcept nogil:
    return keys.counts[hashed % FILTER_SIZE] != 0
