"""Helpers shared by the array commands: see common.pyx."""

from libc.stdint cimport uint64_t

from node.engine.lists.runs cimport Item
from node.engine.request cimport Key, Request

cdef enum:
    POSITIONS_MAX = 1000000  # per reply, gaps included

cdef int read_array(Request request, Key* key, int arg) noexcept nogil
cdef int find_array(Request request, Key* key, int arg) noexcept nogil
cdef int make_array(Request request, Key* key, int arg) noexcept nogil
cdef bint parse_index(Request request, int arg, uint64_t* index) noexcept nogil
cdef bint read_index(Request request, int arg, uint64_t* index) noexcept nogil
cdef bint read_limit(Request request, int arg, uint64_t* limit) noexcept nogil
cdef int reply_index(Request request, uint64_t index) noexcept nogil
cdef int reply_element(Request request, const Item* item) noexcept nogil
cdef void reply_positions(Request request, const char* record, uint64_t start, uint64_t stop) noexcept nogil
