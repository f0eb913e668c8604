"""Length-prefixed strings, as small collections store them. A length takes one byte, or five from 255 up."""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp, memcpy

cdef enum:
    LONG_ITEM = 255
    LONG_HEAD = 5


cdef inline size_t item_bytes(size_t size) noexcept nogil:
    """The bytes needed to store a string of this length."""
    return size + (1 if size < LONG_ITEM else LONG_HEAD)


cdef inline const char* read_item(const char* item, const char** text, size_t* size) noexcept nogil:
    """Reads the string at `item`; returns the address of the next item."""
    cdef uint32_t long_size
    size[0] = <unsigned char> item[0]
    text[0] = item + 1
    if size[0] == LONG_ITEM:
        memcpy(&long_size, item + 1, 4)
        size[0], text[0] = long_size, item + LONG_HEAD
    return text[0] + size[0]


cdef inline const char* skip_item(const char* item) noexcept nogil:
    """The address of the next item."""
    cdef const char* text
    cdef size_t size
    if <unsigned char> item[0] < LONG_ITEM:
        return item + 1 + <unsigned char> item[0]
    return read_item(item, &text, &size)


cdef inline char* write_item(char* to, const char* text, size_t size) noexcept nogil:
    """Writes a string; returns where the next one goes."""
    cdef uint32_t long_size = <uint32_t> size
    if size < LONG_ITEM:
        to[0] = <char> size
        to += 1
    else:
        to[0] = <char> LONG_ITEM
        memcpy(to + 1, &long_size, 4)
        to += LONG_HEAD
    memcpy(to, text, size)
    return to + size


cdef inline const char* find_item(const char* item, const char* end, const char* text, size_t size, size_t* position) noexcept nogil:
    """The item before `end` that equals `text`, or NULL. Sets `position` to its index."""
    cdef size_t before = 0
    if size >= LONG_ITEM:
        return _find_long(item, end, text, size, position)
    while item < end:
        if <unsigned char> item[0] == size and memcmp(item + 1, text, size) == 0:
            position[0] = before
            return item
        item = skip_item(item)
        before += 1
    return NULL


cdef inline const char* _find_long(const char* item, const char* end, const char* text, size_t size, size_t* position) noexcept nogil:
    cdef size_t before = 0, found_size
    cdef const char* found
    cdef const char* next_item
    while item < end:
        next_item = read_item(item, &found, &found_size)
        if found_size == size and memcmp(found, text, size) == 0:
            position[0] = before
            return item
        item = next_item
        before += 1
    return NULL
