"""See reading.pyx."""

from node.engine.request cimport Request


cdef int read_as_group(Request request, size_t news_bytes_max) noexcept nogil
