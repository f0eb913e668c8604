# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Which pending entries of a group are the oldest: those that XREADGROUP hands out first when it claims.

Entries that were given back come before all others, in the order in which that happened; the others follow by the time of their
last delivery. What happened in the same millisecond stands in its order, too, so each change gets the next *turn*.

A group keeps ages from the first command on that needs them (XNACK, XREADGROUP with CLAIM). Until then its deliveries are shorter
by the turn, and nothing is done for this.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from node.engine.memory cimport allocate, free
from node.engine.streams.groups cimport Age, Aged, Ages
from node.engine.streams.ids cimport StreamId, make_id
from node.engine.streams.order cimport (
    Order, Place, add_to, close_order, copy_order, entry_at, id_of, move_on, open_order, order_bytes, take_from, to_first,
)


cdef inline StreamId _place_of(const Delivery* delivery) noexcept nogil:
    cdef uint64_t turn = (<const Aged*> delivery).turn
    return make_id(0 if delivery.consumer == NULL else <uint64_t> max(delivery.time_ms, 0) + 1, turn)


cdef void keep_ages(Group* group) noexcept nogil:
    """Has a group keep them from now on. Deliveries of the same time stand in the order of their IDs."""
    cdef Order pending = group.pending
    cdef Delivery* delivery
    cdef Place place
    if group.ages != NULL:
        return
    group.ages = <Ages*> allocate(sizeof(Ages))
    open_order(&group.ages.order, sizeof(Age))
    group.ages.turns = group.ages.given_back = 0
    open_order(&group.pending, sizeof(Aged))
    to_first(&place)
    while place.chunk < pending.size:
        delivery = <Delivery*> add_to(&group.pending, id_of(entry_at(&pending, &place)))
        memcpy(delivery, entry_at(&pending, &place), sizeof(Delivery))
        put_age(group, delivery)
        move_on(&pending, &place)
    close_order(&pending)


cdef void put_age(Group* group, Delivery* delivery) noexcept nogil:
    """Notes the age of a delivery that has none, if the group keeps them."""
    cdef Ages* ages = group.ages
    if ages != NULL:
        ages.turns += 1
        ages.given_back += delivery.consumer == NULL
        (<Aged*> delivery).turn = ages.turns
        (<Age*> add_to(&ages.order, _place_of(delivery))).id = delivery.id


cdef void drop_age(Group* group, const Delivery* delivery) noexcept nogil:
    """To be called before a delivery changes or goes."""
    if group.ages != NULL:
        group.ages.given_back -= delivery.consumer == NULL
        take_from(&group.ages.order, _place_of(delivery))


cdef void copy_ages(const Group* group, Group* other) noexcept nogil:
    """For a group that has the same deliveries."""
    other.ages = NULL
    if group.ages != NULL:
        other.ages = <Ages*> allocate(sizeof(Ages))
        other.ages[0] = group.ages[0]
        copy_order(&group.ages.order, &other.ages.order)


cdef void close_ages(Group* group) noexcept nogil:
    if group.ages != NULL:
        close_order(&group.ages.order)
        free(group.ages)


cdef size_t ages_bytes(const Group* group) noexcept nogil:
    """The memory they take."""
    return 0 if group.ages == NULL else sizeof(Ages) + order_bytes(&group.ages.order)
