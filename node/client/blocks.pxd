"""What a blocked client waits for: see blocks.pyx."""

from libc.stdint cimport int64_t

from node.base.timetable cimport Timer


cdef class Block:
    cdef readonly bytes kind
    cdef readonly bint retry, may_time_out
    cdef bint is_counted  # as a blocked client, in INFO
    cdef bint has_deadline
    cdef int64_t until_ms
    cdef Timer timer  # None until it first has a deadline
    cdef object _timed_out, _cancel

    cdef void end(self) noexcept nogil
