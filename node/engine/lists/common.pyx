# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the list commands: looking up and creating lists, and removing empty ones."""

from node.engine.lists.value cimport COUNT_BYTES, SMALL_LIST, is_list, list_length
from node.engine.request cimport of_type


cdef int read_list(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the list in argument `arg` for reading: FOUND, MISSING, or FAILED for another type."""
    request.read(key, arg)
    return of_type(request, key, is_list)


cdef int find_list(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_list`, for write commands: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_list)


cdef void create_list(Request request, Key* key) noexcept nogil:
    """Stores an empty list at a missing key. The caller must add elements at once."""
    request.put(key, SMALL_LIST, b"\0\0", COUNT_BYTES)


cdef void drop_if_empty(Request request, Key* key) noexcept nogil:
    """Removes the key of a list that has lost its last element."""
    if not list_length(key.record):
        request.remove(key)
