"""See output_room.pyx."""

from node.registry.command cimport Command

cdef enum:
    SHORT_OUTPUT_BYTES = 512  # a client always gets this much of what other clients cause
    SHORT_REPLIES_BYTES = 4096  # and this much for its own requests


cdef bint has_output_room(size_t size) noexcept nogil
cpdef bint has_report_room(size_t size) noexcept nogil
cdef bint is_output_exhausted() noexcept nogil
cdef bint keeps_reply(Command command) noexcept with gil


cdef inline const char* too_large_reply() noexcept nogil:
    return b"-OOM the command was executed, but its reply is too large\r\n"
