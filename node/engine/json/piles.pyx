# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A growing buffer that starts on the stack, so that a command on a small document allocates nothing. Any thread may use one."""

from node.base.free_memory cimport can_allocate
from node.engine.core.memory cimport allocate, resized
from node.engine.request cimport LARGE_BYTES

cdef enum:
    GROWN_BYTES_MIN = 32768


cdef void grow_pile(Pile* pile, size_t more) noexcept nogil:
    cdef size_t capacity = pile.size + more
    capacity = max(capacity + (capacity // 2 if capacity > LARGE_BYTES else capacity), <size_t> GROWN_BYTES_MIN)
    if pile.capacity > sizeof(pile.few):
        pile.start = <char*> resized(pile.start, capacity)
    else:
        pile.start = <char*> memcpy(allocate(capacity), pile.few, pile.size)
    pile.capacity = capacity


cdef bint try_to_grow(Pile* pile, size_t more) noexcept nogil:
    if pile.size + more > LARGE_BYTES and not can_allocate(2 * (pile.size + more)):
        return False
    grow_pile(pile, more)
    return True
