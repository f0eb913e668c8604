"""Pending entries by their age: see ages.pyx."""

from node.engine.core.shadows cimport Shadow
from node.engine.streams.groups cimport Age, Aged, Delivery, Group


cdef void keep_ages(Shadow* shadow, Group* group) noexcept nogil
cdef void put_age(Shadow* shadow, Group* group, Delivery* delivery) noexcept nogil
cdef void drop_age(Shadow* shadow, Group* group, const Delivery* delivery) noexcept nogil
cdef void copy_ages(const Group* group, Group* other) noexcept nogil
cdef void close_ages(Shadow* shadow, Group* group) noexcept nogil
cdef size_t ages_bytes(const Group* group) noexcept nogil


cdef inline size_t missing_ages_bytes(const Group* group) noexcept nogil:
    """What `keep_ages` would allocate."""
    return 0 if group.ages != NULL else group.pending.count * (sizeof(Aged) + sizeof(Age))
