"""Comparing and copying the names and values of fields. For short ones, calling the C library costs more than the work."""

from libc.string cimport memcmp, memcpy

from node.engine.core.items cimport write_item

cdef enum:
    SHORT_BYTES = 16


cdef inline bint are_equal(const char* one, const char* other, size_t size) noexcept nogil:
    if size > SHORT_BYTES:
        return memcmp(one, other, size) == 0
    if size >= 8:
        return memcmp(one, other, 8) == 0 and memcmp(one + size - 8, other + size - 8, 8) == 0
    if size >= 4:
        return memcmp(one, other, 4) == 0 and memcmp(one + size - 4, other + size - 4, 4) == 0
    return not size or (one[0] == other[0] and one[size >> 1] == other[size >> 1] and one[size - 1] == other[size - 1])


cdef inline char* copy_short(char* to, const char* text, size_t size) noexcept nogil:
    """Copies up to SHORT_BYTES; returns the end of the copy."""
    if size >= 8:
        memcpy(to, text, 8)
        memcpy(to + size - 8, text + size - 8, 8)
    elif size >= 4:
        memcpy(to, text, 4)
        memcpy(to + size - 4, text + size - 4, 4)
    elif size:
        to[0], to[size >> 1], to[size - 1] = text[0], text[size >> 1], text[size - 1]
    return to + size


cdef inline char* put_item(char* to, const char* text, size_t size) noexcept nogil:
    """Like `write_item`."""
    if size > SHORT_BYTES:
        return write_item(to, text, size)
    to[0] = <char> size
    return copy_short(to + 1, text, size)
