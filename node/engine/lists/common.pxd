"""Helpers shared by the list commands: see common.pyx."""

from node.engine.request cimport Key, Request

cdef int read_list(Request request, Key* key, int arg) noexcept nogil
cdef int find_list(Request request, Key* key, int arg) noexcept nogil
cdef void create_list(Request request, Key* key) noexcept nogil
cdef void drop_if_empty(Request request, Key* key) noexcept nogil
