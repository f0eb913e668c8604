"""Long strings, stored outside their records: see big.pyx."""

from node.engine.core.blob cimport Blob
from node.engine.core.buffer cimport Buffer
from node.engine.core.growth cimport grown_capacity
from node.engine.core.records cimport big_value, is_big
from node.engine.core.values cimport Type, Value


cdef enum:
    SPARE_SHARE = 8  # a string that grows gets up to an eighth of its size as spare capacity


cdef struct BigString:
    Value head
    char* start
    size_t size
    size_t capacity
    Blob* blob  # NULL: `start` is an allocation of the string's own


cdef Type string_type


cdef inline bint is_big_string(const char* record) noexcept nogil:
    return is_big(record) and big_value(record).type == &string_type


cdef inline BigString* big_string(const char* record) noexcept nogil:
    return <BigString*> big_value(record)


cdef inline size_t edited_capacity(size_t old_size, size_t size) noexcept nogil:
    return grown_capacity(size, SPARE_SHARE) if size > old_size else size


cdef BigString* new_string(const char* text, size_t size) noexcept nogil
cdef BigString* string_in(Blob* blob, const char* text, size_t size) noexcept nogil
cdef BigString* string_of(Buffer* buffer) noexcept nogil
cdef Blob* blob_of(BigString* string) noexcept nogil
cdef void resize_string(BigString* string, size_t size) noexcept nogil
