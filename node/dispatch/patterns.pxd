"""See patterns.pyx."""

from node.client.topics cimport Topic, Topics
from node.engine.core.buffer cimport Buffer


cdef struct Patterns:
    Topics all
    Topics heads, tails  # their literal texts; the holders are topics of `all`


cdef void open_patterns(Patterns* patterns) noexcept nogil
cdef void close_patterns(Patterns* patterns) noexcept nogil
cdef Topic* add_pattern(Patterns* patterns, const char* pattern, size_t size) noexcept nogil
cdef void match_patterns(const Patterns* patterns, const char* channel, size_t size, Buffer* found) noexcept nogil
