# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A temporary hash set of strings, for use within one command.

An index points to its strings instead of copying them, so it is cheap to build and lives only as long as the
command. Its capacity must be known in advance.
"""

from libc.string cimport memset

from node.engine.core.memory cimport allocate, free
from node.engine.core.table cimport hash_of

secret = hash_of("elements", 8) | 1  # unpredictable, so clients cannot choose strings that collide


cdef void open_index(Index* index, size_t count) noexcept nogil:
    """Initialises an empty index for `count` strings. The index must not move, and must be closed."""
    cdef size_t places = 8
    index.shift = 61
    while places < 2 * count:
        places *= 2
        index.shift -= 1
    index.mask = places - 1
    index.places = &index.few[0] if places <= FEW_POSITIONS else <Place*> allocate(places * sizeof(Place))
    memset(index.places, 0, places * sizeof(Place))


cdef void close_index(Index* index) noexcept nogil:
    if index.places != &index.few[0]:
        free(index.places)
