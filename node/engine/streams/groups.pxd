"""Consumer groups: see groups.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.memory cimport Progress
from node.engine.core.shadows cimport Shadow
from node.engine.streams.ids cimport StreamId
from node.engine.streams.order cimport Order
from node.engine.streams.names cimport Name, Names
from node.engine.streams.value cimport Stream

cdef enum:
    NEVER_MS = -1  # `active_ms` of a consumer that was never active
    NOT_KNOWN = -1  # for a group's `entries_read`


cdef struct Consumer:
    Name name
    int64_t seen_ms  # when it last tried to read or claim
    int64_t active_ms  # when it last received an entry
    Order pending  # IDs


cdef struct Delivery:  # an entry that was delivered, and not acknowledged yet
    StreamId id
    Consumer* consumer  # the owner; NULL if the entry was released (XNACK)
    int64_t time_ms  # time of the last delivery; 0 if released
    int64_t count  # total number of deliveries


# See ages.pyx


cdef struct Aged:  # a delivery in a group that tracks ages
    Delivery delivery
    uint64_t turn


cdef struct Age:
    StreamId position  # sort key: time in the high half, turn in the low; only the turn if released
    StreamId id  # of the entry


cdef struct Ages:
    Order order
    uint64_t turns  # issued so far
    int64_t given_back  # the number of released deliveries


cdef struct Group:
    Name name
    StreamId last_id  # the last entry delivered
    int64_t entries_read  # entries ever added up to `last_id`, or NOT_KNOWN
    Names consumers
    Order pending  # deliveries
    Ages* ages  # NULL until a command needs them


cdef Group* add_group(Stream* stream, const char* text, size_t size, StreamId last_id, int64_t entries_read) noexcept nogil
cdef bint remove_group(Stream* stream, const char* text, size_t size) noexcept nogil
cdef Consumer* add_consumer(Group* group, const char* text, size_t size, int64_t now_ms) noexcept nogil
cdef int64_t remove_consumer(Shadow* shadow, Group* group, const char* text, size_t size) noexcept nogil

cdef Delivery* add_delivery(
    Shadow* shadow, Group* group, StreamId id, Consumer* consumer, int64_t time_ms, int64_t count
) noexcept nogil
cdef Delivery* deliver(Shadow* shadow, Group* group, StreamId id, Consumer* consumer, int64_t now_ms) noexcept nogil
cdef Delivery* hand_over(Shadow* shadow, Group* group, Delivery* delivery, Consumer* consumer, int64_t time_ms) noexcept nogil
cdef bint acknowledge(Shadow* shadow, Group* group, StreamId id) noexcept nogil

cdef bint is_referred_to(const Names* groups, StreamId id) noexcept nogil
cdef StreamId next_pending(const Names* groups, StreamId low) noexcept nogil
cdef StreamId delivered_to_all(const Names* groups) noexcept nogil

cdef void advance(const Stream* stream, Group* group, StreamId id) noexcept nogil
cdef int64_t lag_of(const Stream* stream, const Group* group) noexcept nogil
cdef int64_t entries_up_to(const Stream* stream, StreamId id) noexcept nogil

cdef void copy_groups(const Names* groups, Names* others) noexcept nogil
cdef size_t count_group_parts(const Names* groups) noexcept nogil
cdef void share_groups(Shadow* shadow, Names* old) noexcept nogil
cdef bint close_some_groups(Names* groups) noexcept nogil
cdef size_t groups_bytes(const Names* groups) noexcept nogil
cdef bint defragment_group(Group* group, Progress* progress) noexcept nogil
