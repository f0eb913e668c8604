# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Orders a group's pending entries by age. XREADGROUP with CLAIM hands out the oldest first.

Released entries (XNACK) come first, in the order of their release. The others follow by the time of their
last delivery. Each change gets the next *turn*, a sequence number that orders changes within a millisecond.

A group starts tracking ages with the first command that needs them (XNACK, XREADGROUP with CLAIM). Until
then, its deliveries have no `turn` field and ages cost nothing.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from node.engine.core.memory cimport allocate, free
from node.engine.streams.groups cimport Age, Aged, Ages
from node.engine.streams.ids cimport StreamId, make_id
from node.engine.streams.order cimport (
    Order, Position, add_to, add_to_shared, close_shared, copy_order, entry_at, id_of, move_on, open_order, order_bytes,
    take_from_shared, to_first,
)


cdef inline StreamId _position_of(const Delivery* delivery) noexcept nogil:
    cdef uint64_t turn = (<const Aged*> delivery).turn
    return make_id(0 if delivery.consumer == NULL else <uint64_t> max(delivery.time_ms, 0) + 1, turn)


cdef void keep_ages(Shadow* shadow, Group* group) noexcept nogil:
    """Starts tracking ages for a group. Deliveries with the same time are ordered by ID."""
    cdef Order pending = group.pending
    cdef Delivery* delivery
    cdef Position position
    if group.ages != NULL:
        return
    group.ages = <Ages*> allocate(sizeof(Ages))
    open_order(&group.ages.order, sizeof(Age))
    group.ages.turns = group.ages.given_back = 0
    open_order(&group.pending, sizeof(Aged))
    to_first(&position)
    while position.chunk < pending.size:
        delivery = <Delivery*> add_to(&group.pending, id_of(entry_at(&pending, &position)))
        memcpy(delivery, entry_at(&pending, &position), sizeof(Delivery))
        put_age(NULL, group, delivery)
        move_on(&pending, &position)
    close_shared(shadow, &pending)


cdef void put_age(Shadow* shadow, Group* group, Delivery* delivery) noexcept nogil:
    """Adds a delivery to the age order, if the group tracks ages. It must not be in that order yet."""
    cdef Ages* ages = group.ages
    if ages != NULL:
        ages.turns += 1
        ages.given_back += delivery.consumer == NULL
        (<Aged*> delivery).turn = ages.turns
        (<Age*> add_to_shared(shadow, &ages.order, _position_of(delivery))).id = delivery.id


cdef void drop_age(Shadow* shadow, Group* group, const Delivery* delivery) noexcept nogil:
    """Removes a delivery from the age order. Call this before changing or removing the delivery."""
    if group.ages != NULL:
        group.ages.given_back -= delivery.consumer == NULL
        take_from_shared(shadow, &group.ages.order, _position_of(delivery))


cdef void copy_ages(const Group* group, Group* other) noexcept nogil:
    """Copies the ages to `other`, a group with the same deliveries."""
    other.ages = NULL
    if group.ages != NULL:
        other.ages = <Ages*> allocate(sizeof(Ages))
        other.ages[0] = group.ages[0]
        copy_order(&group.ages.order, &other.ages.order)


cdef void close_ages(Shadow* shadow, Group* group) noexcept nogil:
    if group.ages != NULL:
        close_shared(shadow, &group.ages.order)
        free(group.ages)


cdef size_t ages_bytes(const Group* group) noexcept nogil:
    """The memory used by the group's ages."""
    return 0 if group.ages == NULL else sizeof(Ages) + order_bytes(&group.ages.order)
