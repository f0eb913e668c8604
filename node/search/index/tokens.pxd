"""See tokens.pyx."""

from node.engine.core.buffer cimport Buffer


cdef int fold_in_place(Buffer* text) except -1
cdef const char* next_word(const char** at, const char* end, Buffer* word) except? NULL
cdef int distance_within(str one, str other, int limit) noexcept
