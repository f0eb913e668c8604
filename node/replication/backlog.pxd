"""See backlog.pyx."""

from libc.stdint cimport int64_t


cdef class Backlog:
    cdef readonly int64_t size_bytes, last
    cdef char* _ring
    cdef size_t _held, _capacity
    cdef size_t _at  # where the next byte goes once the ring is full

    cdef void add(self, const char* data, size_t size) noexcept nogil
