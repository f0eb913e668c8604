# cython: language_level=3
"""See room.pxd."""

from node.base.free_memory cimport can_allocate

from node.base.errors import CommandError


cdef int check_room(size_t size) except -1:
    if not can_allocate(size):
        raise CommandError(b"OOM The system has too little memory for a value of this size")
    return 0
