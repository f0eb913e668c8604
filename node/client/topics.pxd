"""See topics.pyx."""

from libc.stdint cimport uint32_t, uint64_t

from node.base.atomics cimport peek_size, peek_uint32
from node.engine.core.buffer cimport Buffer
from node.engine.core.table cimport Table


cdef enum:
    FILTER_SIZE = 256


cdef struct Interest:
    Topic* topic
    void* holder  # a client, unless the user of the topic says otherwise
    Interests* own  # the holder's list
    Interest* previous  # in the topic's list
    Interest* next
    Interest* previous_own
    Interest* next_own
    int mark  # for the user of the topic
    bint is_indexed


cdef struct Interests:  # oldest first; all zeros: empty
    Interest* first
    Interest* last
    size_t count


cdef struct Topic:  # its detail follows
    Interests interests
    Interests own  # its interests in other topics
    Topics* topics  # NULL: it has no name, and belongs to whoever made it
    Topic* other  # the next one with the same name
    const char* name
    size_t size, detail_size
    uint64_t hashed
    int db
    int pins
    int mark  # for its user


cdef struct Length:
    size_t size, names


cdef struct Topics:
    Table table  # names, each with the address of its first topic
    Table index  # of some interests, by their `topic` and `own`
    size_t count
    uint32_t[FILTER_SIZE] filter  # the same count, by the low bits of the names' hashes
    bint counts_lengths
    Buffer lengths  # of the names, as `Length`, shortest first


cdef struct Walk:  # all zeros: at the start
    size_t bucket, position
    Topic* topic


cdef inline const char* detail_of(const Topic* topic) noexcept nogil:
    return <const char*> (topic + 1)


cdef inline bint has_topics(const Topics* topics) noexcept nogil:
    """Needs no lock, like `may_have_topic`."""
    return peek_size(&topics.count) != 0


cdef inline bint may_have_topic(const Topics* topics, uint64_t hashed) noexcept nogil:
    return peek_uint32(&topics.filter[hashed % FILTER_SIZE]) != 0


cdef inline const Length* length_at(const Topics* topics, size_t index, size_t most) noexcept nogil:
    """One of the lengths of the names; NULL after the last that is at most `most`."""
    cdef const Length* lengths = <const Length*> topics.lengths.start
    return lengths + index if index < topics.lengths.size // sizeof(Length) and lengths[index].size <= most else NULL


cdef void open_topics(Topics* topics, bint counts_lengths) noexcept nogil
cdef void close_topics(Topics* topics) noexcept nogil
cdef Topic* first_topic(const Topics* topics, const char* name, size_t size, uint64_t hashed) noexcept nogil
cdef Topic* find_topic(const Topics* topics, const char* name, size_t size) noexcept nogil
cdef Topic* add_topic(Topics* topics, int db, const char* name, size_t size, const char* detail, size_t detail_size) noexcept nogil
cdef Topic* next_topic(const Topics* topics, Walk* walk) noexcept nogil
cdef void pin_all(Topics* topics, Buffer* pinned) noexcept nogil
cdef void unpin(Topic* topic) noexcept nogil
cdef void unpin_all(Buffer* pinned) noexcept nogil
cdef Interest* find_interest(const Topic* topic, const Interests* own) noexcept nogil
cdef Interest* add_interest(Topic* topic, Interests* own, void* holder) noexcept nogil
cdef void drop_interest(Interest* interest) noexcept nogil
cdef void drop_interests(Interests* interests) noexcept nogil
