"""A growing buffer that starts on the stack: see piles.pyx."""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from node.engine.core.memory cimport free

cdef enum:
    FEW_WORDS = 200


cdef struct Pile:  # must not move between `open_pile` and `close_pile`
    char* start  # aligned for any struct
    size_t size, capacity
    uint64_t[FEW_WORDS] few


cdef void grow_pile(Pile* pile, size_t more) noexcept nogil
cdef bint try_to_grow(Pile* pile, size_t more) noexcept nogil


cdef inline void open_pile(Pile* pile) noexcept nogil:
    pile.start, pile.size, pile.capacity = <char*> pile.few, 0, sizeof(pile.few)


cdef inline void close_pile(Pile* pile) noexcept nogil:
    if pile.capacity > sizeof(pile.few):
        free(pile.start)


cdef inline char* room(Pile* pile, size_t more) noexcept nogil:
    """Reserves `more` bytes at the end and returns their address. The content may move."""
    if pile.size + more > pile.capacity:
        grow_pile(pile, more)
    return pile.start + pile.size


cdef inline bint has_room(Pile* pile, size_t more) noexcept nogil:
    """Like `room`, but False if there is no memory for it."""
    return pile.size + more <= pile.capacity or try_to_grow(pile, more)


cdef inline void add(Pile* pile, const void* data, size_t size) noexcept nogil:
    memcpy(room(pile, size), data, size)
    pile.size += size
