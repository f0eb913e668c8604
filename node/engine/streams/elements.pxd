"""Reads elements of listpacks that are known to be valid.

A stream's listpacks are: they were either written here or validated on loading. See
node/engine/files/listpacks.pyx for the format.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcmp

from node.engine.files.listpacks cimport SHORT_MAX, Text, next_entry, tail_bytes

cdef enum:
    SHORT_TEXT = 0x80  # with the length in the low bits


cdef inline const char* far(const char* at) noexcept nogil:
    """An end pointer so far away that no element counts as truncated."""
    return at + (<size_t> 1 << 40)


cdef inline const char* read_text(const char* at, Text* text) noexcept nogil:
    """Reads the element at `at`; returns the start of the next one."""
    if <unsigned char> at[0] & 0xC0 == SHORT_TEXT:
        text.start, text.size = at + 1, at[0] & SHORT_MAX
        return at + 2 + text.size
    return next_entry(at, far(at), text)


cdef inline const char* read_number(const char* at, int64_t* number) noexcept nogil:
    """Reads the integer at `at`; returns the start of the next element."""
    cdef const unsigned char* data = <const unsigned char*> at
    cdef uint64_t value = 0
    cdef int width, byte
    if data[0] < 0x80:
        number[0] = data[0]
        return at + 2
    if data[0] < 0xF0:
        number[0] = (data[0] & 31) << 8 | data[1]
        if number[0] >= 4096:
            number[0] -= 8192
        return at + 3
    width = 8 if data[0] == 0xF4 else data[0] - 0xEF
    for byte in range(width):
        value |= <uint64_t> data[1 + byte] << 8 * byte
    number[0] = <int64_t> (value << (64 - 8 * width)) >> (64 - 8 * width)
    return at + width + 2


cdef inline const char* skip(const char* at) noexcept nogil:
    """The start of the next element."""
    cdef const unsigned char* data = <const unsigned char*> at
    cdef size_t body
    if data[0] < 0x80:
        return at + 2
    if data[0] < 0xC0:
        return at + 2 + (data[0] & SHORT_MAX)
    if data[0] < 0xE0:
        return at + 3
    if data[0] < 0xF0:
        body = 2 + (<size_t> (data[0] & 15) << 8 | data[1])
    elif data[0] == 0xF0:
        body = 5 + (<size_t> data[1] | <size_t> data[2] << 8 | <size_t> data[3] << 16 | <size_t> data[4] << 24)
    else:
        return at + (10 if data[0] == 0xF4 else data[0] - 0xED)
    return at + body + tail_bytes(body)


cdef inline const char* element_before(const char* at) noexcept nogil:
    """The element that ends at `at`."""
    cdef size_t body = 0
    cdef int shift = 0
    at -= 1
    while at[0] & 0x80:
        body |= <size_t> (at[0] & 127) << shift
        shift += 7
        at -= 1
    return at - (body | <size_t> at[0] << shift)


cdef inline bint is_text(const char* at, const char* text, size_t size) noexcept nogil:
    """Whether the element is this string."""
    cdef Text found
    if <unsigned char> at[0] & 0xC0 == SHORT_TEXT:
        return <size_t> (at[0] & SHORT_MAX) == size and memcmp(at + 1, text, size) == 0
    next_entry(at, far(at), &found)
    return found.size == size and memcmp(found.start, text, size) == 0
