"""Moves and copies values of any type between keys: see value.pyx."""

from node.engine.request cimport Key, Request


cdef const char* encoding_of(const char* record) noexcept nogil
cdef void adopt(Request request, Key* key, const char* record, bint copies) noexcept nogil
