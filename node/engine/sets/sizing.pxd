"""Checks for memory while a result grows. The sources of a union or the like do not tell how large it will be."""

from node.engine.core.values cimport Value
from node.engine.request cimport LARGE_BYTES, Request


cdef enum:
    MEMBER_BYTES = 32  # what a member takes in a table, beyond its text


cdef inline bint has_room_for_member(Request request, size_t* built_bytes, size_t size) noexcept nogil:
    """False if the request is refused. `built_bytes` starts at 0.

    A quarter of the result's size stays free, since its pages keep their address space after a refusal.
    """
    cdef size_t before = built_bytes[0]
    built_bytes[0] += size + MEMBER_BYTES
    return before // LARGE_BYTES == built_bytes[0] // LARGE_BYTES or request.has_memory(LARGE_BYTES + size + before // 4)


cdef inline void free_refused(Value* result) noexcept nogil:
    """Never lazily: the next request needs the memory."""
    cdef size_t at = 0
    while result.type.free(result, &at):
        pass
