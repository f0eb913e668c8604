"""Propagating a stored sorted set by its members: see effects.pyx."""

from node.engine.request cimport Key, Request
from node.engine.zsets.value cimport Member, Span


cdef void propagate_stored(Request request, int arg) noexcept nogil
cdef void propagate_members(Request request, const Key* key, const char* record, Span span) noexcept nogil
cdef void rewrite_member(Request request, const Member* member) noexcept nogil
