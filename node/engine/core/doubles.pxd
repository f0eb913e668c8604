"""Parsing and formatting of doubles: see doubles.pyx."""

cdef enum:
    DOUBLE_BYTES_MAX = 40  # of a formatted double


cdef bint parse_double(const char* text, size_t size, double* value) noexcept nogil
cdef bint parse_bound(const char* text, size_t size, double* value) noexcept nogil
cdef int write_double(char* text, double value) noexcept nogil
