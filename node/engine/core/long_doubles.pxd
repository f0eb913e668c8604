"""The arithmetic of INCRBYFLOAT and HINCRBYFLOAT: see long_doubles.pyx."""

cdef enum:
    LONG_DOUBLE_BYTES_MAX = 5120  # of a formatted number

cdef bint parse_long_double(const char* text, size_t size, long double* value) noexcept nogil
cdef bint is_finite(long double value) noexcept nogil
cdef int write_long_double(char* text, long double value) noexcept nogil
