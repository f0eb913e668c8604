"""The hash slot of a key; agrees with `gossip.slots.key_slot`."""

from libc.stdint cimport uint16_t

cdef const char* tag_of(int slot) noexcept nogil
cdef int slot_of(const char* key, size_t size) noexcept nogil
