"""Checks for memory while a result grows. The sources of a union or the like do not tell how large it will be."""

from node.engine.request cimport LARGE_BYTES, Request


cdef enum:
    MEMBER_BYTES = 32  # what a member takes in a table, beyond its text


cdef inline bint has_room_for_member(Request request, size_t* unchecked_bytes, size_t size) noexcept nogil:
    """False if the request is refused. `unchecked_bytes` starts at 0."""
    unchecked_bytes[0] += size + MEMBER_BYTES
    if unchecked_bytes[0] <= LARGE_BYTES:
        return True
    size, unchecked_bytes[0] = unchecked_bytes[0], 0
    return request.has_memory(size)
