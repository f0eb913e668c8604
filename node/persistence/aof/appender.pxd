"""See appender.pyx."""

from node.client.output cimport Output


cdef class Appender:
    cdef readonly object path
    cdef readonly long long size
    cdef readonly int fd

    cdef int append(self, Output* data) noexcept nogil
