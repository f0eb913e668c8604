# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Long strings, stored outside their records so that changing a part does not copy many megabytes."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcpy, memset

from node.engine.core.memory cimport allocate, free, give_pages, resized

cdef enum:
    FREED_BYTES = 1 << 20  # per step


cdef BigString* new_string(const char* text, size_t size) noexcept nogil:
    """Creates a string from `text`. If `text` is NULL, the caller writes the bytes."""
    cdef BigString* made = <BigString*> allocate(sizeof(BigString))
    made.head.type, made.head.owners = &string_type, 1
    made.start, made.size, made.capacity = <char*> allocate(size), size, size
    if text != NULL:
        memcpy(made.start, text, size)
    return made


cdef void resize_string(BigString* string, size_t size) noexcept nogil:
    """Truncates the string, or pads it with zeros."""
    if size > string.capacity or size < string.capacity // 2:
        string.capacity = size + (size // SPARE_SHARE if size > string.size else 0)
        string.start = <char*> resized(string.start, string.capacity)
    if size > string.size:
        memset(string.start + string.size, 0, size - string.size)
    string.size = size


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return big_string(record).size


cdef size_t _bytes(const Value* value, size_t _samples) noexcept nogil:
    return sizeof(BigString) + (<const BigString*> value).capacity


cdef Value* _copy(const Value* value) noexcept nogil:
    string = <const BigString*> value
    return &new_string(string.start, string.size).head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    """Returns a very long string's pages to the kernel in steps, because that is the slowest part."""
    cdef BigString* string = <BigString*> value
    if string.capacity - at[0] > FREED_BYTES:
        give_pages(string.start + at[0], FREED_BYTES)
        at[0] += FREED_BYTES
        return True
    free(string.start)
    free(string)
    return False


cdef object _shown(const char* record):
    return PyBytes_FromStringAndSize(big_string(record).start, big_string(record).size)


string_type.name, string_type.encoding, string_type.length = b"string", _encoding, _length
string_type.bytes, string_type.copy, string_type.free = _bytes, _copy, _free
string_type.shown = _shown
