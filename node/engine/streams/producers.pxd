"""Deduplication of producers' entries: see producers.pyx."""

from libc.stdint cimport int64_t, uint32_t

from node.engine.core.shadows cimport Shadow
from node.engine.streams.ids cimport StreamId
from node.engine.streams.names cimport Name, Names

cdef enum:
    FIELDS_ID_BYTES = 16


cdef struct Sent:  # maps a producer's idempotent ID to its entry
    Name name
    StreamId id  # of the entry
    Sent* following  # the producer's next newer one


cdef struct Producer:
    Name name
    Names sent
    Sent* first  # the oldest
    Sent* last


cdef struct Producers:
    Names names
    int64_t duration_s, most  # how long IDs are kept, and how many per producer
    int64_t added, duplicates  # totals of IDs added and of duplicates seen
    uint32_t next  # index of the next producer to check for expired IDs


cdef Producers* new_producers(int64_t duration_s, int64_t most) noexcept nogil
cdef Sent* find_sent(
    const Producers* producers, const char* name, size_t size, const char* text, size_t text_bytes, int64_t now_ms
) noexcept nogil
cdef void add_sent(
    Shadow* shadow, Producers* producers, const char* name, size_t size, const char* text, size_t text_bytes, StreamId id
) noexcept nogil
cdef void forget_old(Shadow* shadow, Producers* producers, int64_t now_ms) noexcept nogil
cdef void forget_all(Shadow* shadow, Producers* producers) noexcept nogil
cdef void count_sent(const Producers* producers, int64_t now_ms, int64_t* names, int64_t* sent) noexcept nogil

cdef Producers* copy_producers(const Producers* producers) noexcept nogil
cdef void close_producers(Producers* producers) noexcept nogil
cdef size_t producers_bytes(const Producers* producers) noexcept nogil

cdef Producers* share_producers(Shadow* shadow, const Producers* producers) noexcept nogil
cdef bint free_left_ids(Producers* old) noexcept nogil

cdef void make_fields_id(const char** argv, const size_t* sizes, int count, char* id) noexcept nogil
