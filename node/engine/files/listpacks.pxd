"""Listpacks: see listpacks.pyx."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer
from node.engine.core.numbers cimport parse_integer

cdef enum:
    HEADER_BYTES = 6
    INTEGER_TEXT_MAX = 20
    LISTPACK_END = 0xFF
    SHORT_MAX = 63
    MEDIUM_MAX = 4095
    FRAME_BYTES_MAX = 10  # overhead before and after a string


cdef struct Text:
    const char* start
    size_t size
    char[20] digits  # `start` may point here


cdef inline void put_bytes(char* out, uint64_t value, int count) noexcept nogil:
    """Little-endian."""
    cdef int at
    for at in range(count):
        out[at] = <char> (value >> 8 * at)


cdef inline int tail_bytes(size_t body) noexcept nogil:
    """Size of an entry's back-length. As in Redis, it has one extra byte just below a power of 128."""
    return 1 if body < 128 else 2 if body < 16383 else 3 if body < 2097151 else 4 if body < 268435455 else 5


cdef inline char* write_tail(char* out, size_t body) noexcept nogil:
    """Writes the back-length of the entry that ends at `out`; returns the position after it."""
    cdef int groups = tail_bytes(body), at
    for at in range(groups):
        out[at] = <char> ((body >> 7 * (groups - 1 - at) & 127) | (128 if at else 0))
    return out + groups


cdef inline char* write_number(char* at, int64_t value) noexcept nogil:
    """Writes an integer entry of at most FRAME_BYTES_MAX bytes; returns the position after it."""
    cdef int width = 8
    if 0 <= value < 128:
        at[0], at[1] = <char> value, 1
        return at + 2
    if -4096 <= value < 4096:
        at[0], at[1], at[2] = <char> (0xC0 | (value >> 8 & 31)), <char> value, 2
        return at + 3
    if -0x8000 <= value < 0x8000:
        width, at[0] = 2, <char> 0xF1
    elif -0x800000 <= value < 0x800000:
        width, at[0] = 3, <char> 0xF2
    elif -0x80000000ll <= value < 0x80000000ll:
        width, at[0] = 4, <char> 0xF3
    else:
        at[0] = <char> 0xF4
    put_bytes(at + 1, <uint64_t> value, width)
    at[1 + width] = <char> (1 + width)
    return at + width + 2


cdef inline bint may_be_integer(const char* text, size_t size) noexcept nogil:
    return 0 < size <= INTEGER_TEXT_MAX and (48 <= text[0] <= 57 or text[0] == c"-")


cdef inline char* write_text(char* at, const char* text, size_t size) noexcept nogil:
    """Like `write_number`, for a string, which takes up to FRAME_BYTES_MAX more than its length.

    A string that is an integer in canonical form is written as an integer.
    """
    cdef int64_t number
    cdef size_t head = 1
    if may_be_integer(text, size) and parse_integer(text, size, &number):
        return write_number(at, number)
    if size <= SHORT_MAX:
        at[0], at[size + 1] = <char> (0x80 | size), <char> (size + 1)
        memcpy(at + 1, text, size)
        return at + size + 2
    if size <= MEDIUM_MAX:
        at[0], at[1] = <char> (0xE0 | size >> 8), <char> size
        head = 2
    else:
        at[0] = <char> 0xF0
        put_bytes(at + 1, size, 4)
        head = 5
    memcpy(at + head, text, size)
    return write_tail(at + head + size, head + size)


cdef void begin_listpack(Buffer* pack) noexcept nogil
cdef void put_entry(Buffer* pack, const char* text, size_t size) noexcept nogil
cdef void put_integer(Buffer* pack, int64_t value) noexcept nogil
cdef void end_listpack(Buffer* pack, size_t count) noexcept nogil

cdef bint is_listpack(const char* data, size_t size) noexcept nogil
cdef const char* next_entry(const char* at, const char* end, Text* text) noexcept nogil
cdef size_t entry_bytes(const char* text, size_t size) noexcept nogil
