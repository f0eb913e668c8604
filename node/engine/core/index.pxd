"""A temporary hash set of strings, for use within one command: see index.pyx."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

cdef enum:
    FEW_CELLS = 64


cdef struct Cell:
    const char* text  # NULL: the entry is free
    uint32_t size
    uint32_t tag


cdef struct Index:
    Cell* cells
    size_t mask
    int shift
    Cell[FEW_CELLS] few


cdef uint64_t secret


cdef inline uint64_t _arg(const char* at) noexcept nogil:
    cdef uint64_t arg
    memcpy(&arg, at, 8)
    return arg


cdef inline uint64_t quick_hash(const char* text, size_t size) noexcept nogil:
    """A faster hash than `hash_of`. Its highest bits are the best mixed."""
    cdef uint64_t mixed = size, last = 0
    cdef uint32_t low, high
    while size > 8:
        mixed = (mixed ^ _arg(text)) * secret
        mixed ^= mixed >> 32
        text += 8
        size -= 8
    if size == 8:
        last = _arg(text)
    elif size >= 4:
        memcpy(&low, text, 4)
        memcpy(&high, text + size - 4, 4)
        last = low | <uint64_t> high << 32
    elif size:
        last = <unsigned char> text[0] | <uint64_t> <unsigned char> text[size >> 1] << 8 | (
            <uint64_t> <unsigned char> text[size - 1] << 16
        )
    mixed = (mixed ^ last) * secret
    return (mixed ^ mixed >> 32) * secret


cdef inline Cell* find_position(const Index* index, const char* text, size_t size) noexcept nogil:
    """The entry that holds the string, or the free entry to insert it into."""
    cdef uint64_t hashed = quick_hash(text, size)
    cdef size_t at = <size_t> (hashed >> index.shift)
    cdef uint32_t tag = <uint32_t> hashed
    cdef Cell* position = &index.cells[at]
    while position.text != NULL:
        if position.tag == tag and position.size == size and memcmp(position.text, text, size) == 0:
            return position
        at = (at + 1) & index.mask
        position = &index.cells[at]
    position.tag = tag
    return position


cdef inline bint is_indexed(const Index* index, const char* text, size_t size) noexcept nogil:
    return find_position(index, text, size).text != NULL


cdef inline bint add_new(Index* index, const char* text, size_t size) noexcept nogil:
    """Adds a string, which must not move afterwards; False if an equal one is present."""
    cdef Cell* position = find_position(index, text, size)
    if position.text != NULL:
        return False
    position.text, position.size = text, <uint32_t> size
    return True


cdef void open_index(Index* index, size_t count) noexcept nogil
cdef void close_index(Index* index) noexcept nogil
