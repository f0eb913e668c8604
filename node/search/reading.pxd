"""See reading.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.json.items cimport Item, Span
from node.engine.json.paths cimport Path


cdef struct Found:
    int kind  # of a JSON value; a hash's value is IS_STRING
    Span text  # of a string
    Item item


cdef class Source:
    cdef bytes _name
    cdef Path* _path  # NULL: a field of a hash
    cdef Buffer _found

    cdef Py_ssize_t find(self, const char* record, int64_t now_ms, const Found** found) noexcept
    cdef bytes text(self, const char* record, int64_t now_ms, bint lists_matches)


cdef Found found_in(Item item) noexcept nogil
