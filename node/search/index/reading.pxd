"""See reading.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint32_t

from node.engine.core.buffer cimport Buffer
from node.engine.json.items cimport Item, Span
from node.engine.json.paths cimport Path
from node.search.index.documents cimport View


cdef struct Found:
    int kind  # of a JSON value; a hash's value is IS_STRING
    Span text  # of a string
    Item item


cdef class Source:
    cdef bytes _name
    cdef Path* _path  # NULL: a field of a hash
    cdef Buffer _found
    cdef list _remembered  # values by their codes; None is 0
    cdef dict _codes_of
    cdef Buffer _codes  # a uint16_t for each document

    cdef int remember(self, uint32_t doc, const Span* text) except -1
    cdef inline bytes _recalled(self, View view, uint32_t doc)
    cdef Py_ssize_t find(self, const char* record, int64_t now_ms, const Found** found) noexcept
    cdef bytes text(self, const char* record, int64_t now_ms, bint lists_matches)


cdef Found found_in(Item item) noexcept nogil
cpdef size_t strings_bytes(strings) except? 0
cdef void append_head(Buffer* out, char kind, Py_ssize_t length) noexcept
cdef int append_string(Buffer* out, bytes string) except -1
