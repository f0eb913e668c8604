"""See call_counts.pyx."""

from libc.stdint cimport int64_t


cdef class CallCounts:
    cdef readonly int64_t calls, total_ns
    cdef public int64_t failed, rejected, exclusive_ns
    cdef readonly int64_t forwarded, internal, internal_ns
    cdef int64_t** _rows  # NULL until a call is timed

    cdef void count(self, int64_t elapsed_ns, int calls) noexcept nogil
