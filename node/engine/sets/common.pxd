"""Helpers shared by the set commands: see common.pyx."""

from node.engine.request cimport Key, Request
from node.engine.sets.value cimport Draft, Member


cdef int read_set(Request request, Key* key, int arg) noexcept nogil
cdef int find_set(Request request, Key* key, int arg) noexcept nogil
cdef bint drop_if_empty(Request request, Key* key) noexcept nogil
cdef int store_set(Request request, int arg, Draft* draft, const char* event) noexcept nogil

cdef void member_at(Request request, int arg, Member* member) noexcept nogil
cdef void reply_member(Request request, const Member* member) noexcept nogil
cdef void reply_all(Request request, const char* record) noexcept nogil


cdef inline char set_head(Request request) noexcept nogil:
    """The type byte of a set reply."""
    return c"*" if request.version == 2 else c"~"
