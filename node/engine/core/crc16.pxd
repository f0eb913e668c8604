"""The hash slot of a key; agrees with `gossip.slots.key_slot`."""

from libc.stdint cimport uint16_t

cdef const char* tag_of(int slot) noexcept nogil
cdef int slot_of(const char* key, size_t size) noexcept nogil


cdef inline int slot_in(int only_slot, const char* key, size_t size) noexcept nogil:
    """The slot of a key in a database that keeps all its keys in `only_slot`; -1: in a sharded one."""
    return slot_of(key, size) if only_slot < 0 else only_slot
