"""Compares values with each other and with patterns: see comparing.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.regex cimport Regex
from node.engine.json.items cimport Item, Span

cdef enum:
    STEP_BYTES = 16  # of text, that count as one step


cdef struct Pattern:  # the regular expression that was last used in some place; initially zeros
    Buffer text
    Regex regex
    bint is_open, is_valid


cdef bint are_equal(Item one, Item other, bint is_strict, int64_t* steps_left) noexcept nogil
cdef bint is_less(Item one, Item other, int64_t* steps_left) noexcept nogil
cdef bint is_found(Pattern* pattern, Span wanted, Span text, bint is_whole, int64_t* steps_left) noexcept nogil
cdef void close_pattern(Pattern* pattern) noexcept nogil
