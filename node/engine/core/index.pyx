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
    cdef size_t cells = 8
    index.shift = 61
    while cells < 2 * count:
        cells *= 2
        index.shift -= 1
    index.mask = cells - 1
    index.cells = &index.few[0] if cells <= FEW_CELLS else <Cell*> allocate(cells * sizeof(Cell))
    memset(index.cells, 0, cells * sizeof(Cell))


cdef void close_index(Index* index) noexcept nogil:
    if index.cells != &index.few[0]:
        free(index.cells)
