"""JSON numbers: see numbers.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.json.items cimport Item
from node.engine.json.piles cimport Pile

cdef enum:
    NUMBER_BYTES_MAX = 25  # as text, with a comma
    NUMBER_ROOM_BYTES = 64  # that writing a number may overwrite


cdef struct Precision:  # a binary floating-point format
    int bits  # of the significand
    int exponent_min, exponent_max  # of normal numbers, as `frexp` counts


cdef void add_integer(Pile* out, int64_t number) noexcept nogil
cdef void add_unsigned(Pile* out, uint64_t number) noexcept nogil
cdef void add_double(Pile* out, double number) noexcept nogil
cdef const char* read_number(Pile* out, const char* at, const char* end, const char** error) noexcept nogil
cdef const char* read_fractions(Pile* out, const char* at, const char* end, size_t* count) noexcept nogil
cdef bint add_rounded(Pile* out, double number, const Precision* precision) noexcept nogil
cdef double double_in(Item item) noexcept nogil
cdef char* write_number(char* to, Item item) noexcept nogil
cdef char* write_packed(char* to, const char* at, const char* end, int tag) noexcept nogil
