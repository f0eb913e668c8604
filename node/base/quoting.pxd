"""See quoting.pyx."""

cdef enum:
    QUOTED_BYTES_MAX = 4  # for one byte; the two quotation marks come on top


cdef size_t write_quoted(char* out, const char* text, size_t size) noexcept nogil
