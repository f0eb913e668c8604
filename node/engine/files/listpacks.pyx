# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads and writes listpacks, Redis's compact encoding since 7.0, entry by entry as stored in RDB strings.

A listpack is its size in bytes (4), its entry count (2; 65535: unknown), the entries and 0xFF. An entry is
its encoding, its data and its back-length. The first byte of the encoding distinguishes three widths of
string length and six widths of integer. The back-length is the entry's own length, most significant seven
bits first, for reading backwards. Everything else is little-endian.

Source: https://github.com/antirez/listpack/blob/master/listpack.md
"""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.buffer cimport reserve
from node.engine.files.reading cimport unsigned_at
from node.engine.core.numbers cimport parse_integer, write_integer

cdef enum:
    COUNT_UNKNOWN = 0xFFFF


cdef inline bint _is_tail(const unsigned char* at, size_t body) noexcept nogil:
    cdef char[5] tail
    cdef int byte
    write_tail(tail, body)
    for byte in range(tail_bytes(body)):
        if at[byte] != <unsigned char> tail[byte]:
            return False
    return True


# Writing


cdef void begin_listpack(Buffer* pack) noexcept nogil:
    """Starts a listpack, discarding the buffer's contents."""
    pack.size = 0
    reserve(pack, HEADER_BYTES)
    pack.size = HEADER_BYTES


cdef void put_integer(Buffer* pack, int64_t value) noexcept nogil:
    cdef char* at = reserve(pack, FRAME_BYTES_MAX)
    pack.size += write_number(at, value) - at


cdef void put_entry(Buffer* pack, const char* text, size_t size) noexcept nogil:
    """Appends a string, as an integer if it is one in canonical form. `text` must not be in the buffer."""
    cdef char* at = reserve(pack, size + FRAME_BYTES_MAX)
    pack.size += write_text(at, text, size) - at


cdef void end_listpack(Buffer* pack, size_t count) noexcept nogil:
    """Finishes a listpack of `count` entries."""
    reserve(pack, 1)[0] = <char> LISTPACK_END
    pack.size += 1
    put_bytes(pack.start, pack.size, 4)
    put_bytes(pack.start + 4, min(count, <size_t> COUNT_UNKNOWN), 2)


# Reading


cdef bint is_listpack(const char* data, size_t size) noexcept nogil:
    """Whether the header and terminator are valid. `next_entry` checks the entries."""
    return (
        size > HEADER_BYTES
        and unsigned_at(<const unsigned char*> data, 4) == size
        and <unsigned char> data[size - 1] == LISTPACK_END
    )


cdef const char* next_entry(const char* start, const char* end, Text* text) noexcept nogil:
    """Reads the entry at `start` (before `end`); returns the next entry's position, or NULL if corrupt."""
    cdef const unsigned char* at = <const unsigned char*> start
    cdef size_t left = end - start, body, head = 0
    cdef uint64_t value
    cdef int width
    cdef int64_t number
    if at[0] < 0x80:
        body, number = 1, at[0]
    elif at[0] < 0xC0:
        head, body = 1, 1 + (at[0] & 63)
    elif left < 2:
        return NULL
    elif at[0] < 0xE0:
        body, number = 2, (at[0] & 31) << 8 | at[1]
        if number >= 4096:
            number -= 8192
    elif at[0] < 0xF0:
        head, body = 2, 2 + (<size_t> (at[0] & 15) << 8 | at[1])
    elif at[0] == 0xF0:
        if left < 5:
            return NULL
        head, body = 5, 5 + <size_t> unsigned_at(at + 1, 4)
    elif at[0] <= 0xF4:
        width = 8 if at[0] == 0xF4 else at[0] - 0xEF
        if left < <size_t> width + 1:
            return NULL
        value = unsigned_at(at + 1, width)
        body, number = 1 + width, <int64_t> (value << (64 - 8 * width)) >> (64 - 8 * width)
    else:
        return NULL
    if body + tail_bytes(body) > left or not (at[body] == body if body < 128 else _is_tail(at + body, body)):
        return NULL
    if head:
        text.start, text.size = start + head, body - head
    else:
        text.start, text.size = text.digits, write_integer(text.digits, number)
    return start + body + tail_bytes(body)


cdef size_t entry_bytes(const char* text, size_t size) noexcept nogil:
    """The size of a string as an entry."""
    cdef int64_t number
    cdef size_t body
    if may_be_integer(text, size) and parse_integer(text, size, &number):
        if 0 <= number < 128:
            return 2
        if -0x8000 <= number < 0x8000:
            return 3 if -4096 <= number < 4096 else 4
        if -0x80000000ll <= number < 0x80000000ll:
            return 5 if -0x800000 <= number < 0x800000 else 6
        return 10
    body = size + (1 if size <= SHORT_MAX else 2 if size <= MEDIUM_MAX else 5)
    return body + tail_bytes(body)
