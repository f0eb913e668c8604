"""See decimals.pyx."""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from node.engine.lists.runs cimport Item


cdef inline bint has_room_for_tag(double value) noexcept nogil:
    """Whether the two low bits are 0. Redis keeps an element's type there."""
    cdef uint64_t bits
    memcpy(&bits, &value, 8)
    return not bits & 3


cdef bint is_decimal(const Item* text) noexcept nogil
cdef bint is_kept_as_double(const Item* text, double value) noexcept nogil
cdef bint is_saved_as_double(const Item* text, double* value) noexcept nogil
cdef size_t write_decimal(char* text, double value) noexcept nogil
