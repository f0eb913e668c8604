"""Redis's glob patterns: see glob.pyx."""

cdef bint matches(const char* pattern, size_t pattern_size, const char* text, size_t size, bint nocase) noexcept nogil
