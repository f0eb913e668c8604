# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Strings of a command's collections, found by what they are.

An index keeps no string: it refers to where they stand, so it is made in no time and lives as long as a command. It has room
for a number of strings that is known before.
"""

from libc.string cimport memset

from node.engine.memory cimport allocate, free
from node.engine.table cimport hash_of

secret = hash_of("elements", 8) | 1  # nobody knows it, so nobody can choose strings that collide


cdef void open_index(Index* index, size_t count) noexcept nogil:
    """An empty one with room for so many strings. It must stay where it is, and be closed."""
    cdef size_t places = 8
    index.shift = 61
    while places < 2 * count:
        places *= 2
        index.shift -= 1
    index.mask = places - 1
    index.places = &index.few[0] if places <= FEW_PLACES else <Place*> allocate(places * sizeof(Place))
    memset(index.places, 0, places * sizeof(Place))


cdef void close_index(Index* index) noexcept nogil:
    if index.places != &index.few[0]:
        free(index.places)
