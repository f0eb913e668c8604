# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Long strings, stored outside their records so that changing a part does not copy many megabytes."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcpy, memmove, memset

from node.engine.core.blob cimport is_in_blob, is_shared, mark_blob, new_blob, release_blob, shared_blob, unwrap_blob
from node.engine.core.memory cimport allocate, free, give_block, give_pages, resized, take_block

cdef enum:
    FREED_BYTES = 1 << 20  # per step
    WASTE_SHARE = 16


cdef BigString* _wrapped(char* start, size_t size, Blob* blob) noexcept nogil:
    cdef BigString* made = <BigString*> take_block(sizeof(BigString))
    made.head.type, made.head.owners = &string_type, 1
    made.start, made.size, made.capacity, made.blob = start, size, size, blob
    return made


cdef BigString* new_string(const char* text, size_t size) noexcept nogil:
    """Creates a string from `text`. If `text` is NULL, the caller writes the bytes."""
    cdef BigString* made = _wrapped(<char*> allocate(size), size, NULL)
    if text != NULL:
        memcpy(made.start, text, size)
    return made


cdef BigString* string_in(Blob* blob, const char* text, size_t size) noexcept nogil:
    """Like `new_string`, but without a copy if `text` is nearly all of `blob`, which may be NULL."""
    if not is_in_blob(blob, text) or blob.is_value or blob.capacity - size > size // WASTE_SHARE:
        return new_string(text, size)
    mark_blob(blob, True)
    return _wrapped(<char*> text, size, shared_blob(blob))


cdef BigString* string_of(Buffer* buffer) noexcept nogil:
    """Takes over a buffer's memory, and leaves it empty."""
    cdef BigString* made = _wrapped(<char*> resized(buffer.start, buffer.size), buffer.size, NULL)
    buffer[0] = Buffer(NULL, 0, 0)
    return made


cdef Blob* blob_of(BigString* string) noexcept nogil:
    """Returns a blob through which others can refer to the string's current bytes."""
    if string.blob == NULL:
        string.blob = new_blob(string.start, string.capacity, True)
    return string.blob


cdef void _leave_blob(BigString* string, size_t kept) noexcept nogil:
    """Gives the string an allocation of its own, with its first `kept` bytes."""
    cdef Blob* blob = string.blob
    string.blob = NULL
    if not is_shared(blob):
        if string.start != blob.start:
            memmove(blob.start, string.start, kept)
        string.start, string.capacity = blob.start, blob.capacity
        unwrap_blob(blob)
        return
    string.start, string.capacity = <char*> memcpy(allocate(kept + 1), string.start, kept), kept
    mark_blob(blob, False)
    release_blob(blob)


cdef void resize_string(BigString* string, size_t size) noexcept nogil:
    """Truncates the string, or pads it with zeros. Only afterwards may its bytes be changed."""
    if string.blob != NULL:
        _leave_blob(string, min(size, string.size))
    cdef size_t capacity = edited_capacity(string.size, size)
    if capacity > string.capacity or size < string.capacity // 2:
        string.capacity = capacity
        string.start = <char*> resized(string.start, string.capacity)
    if size > string.size:
        memset(string.start + string.size, 0, size - string.size)
    string.size = size


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return big_string(record).size


cdef size_t _bytes(const Value* value, size_t _samples) noexcept nogil:
    string = <const BigString*> value
    return sizeof(BigString) + (string.capacity if string.blob == NULL else string.blob.capacity)


cdef Value* _copy(const Value* value) noexcept nogil:
    string = <const BigString*> value
    return &new_string(string.start, string.size).head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    """Returns a very long string's pages to the kernel in steps, because that is the slowest part."""
    cdef BigString* string = <BigString*> value
    if string.blob != NULL:
        _leave_blob(string, 0)
    if string.capacity - at[0] > FREED_BYTES:
        give_pages(string.start + at[0], FREED_BYTES)
        at[0] += FREED_BYTES
        return True
    free(string.start)
    give_block(<char*> string, sizeof(BigString))
    return False


cdef object _shown(const char* record):
    return PyBytes_FromStringAndSize(big_string(record).start, big_string(record).size)


string_type.name, string_type.encoding, string_type.length = b"string", _encoding, _length
string_type.bytes, string_type.copy, string_type.free = _bytes, _copy, _free
string_type.shown = _shown
