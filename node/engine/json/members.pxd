"""Finds a child by its position or its name: see members.pyx."""

from libc.stdint cimport int64_t

from node.engine.json.items cimport Big, Children, Item, Span


cdef void open_big_at(Children* children, const Big* big, size_t position) noexcept nogil
cdef void open_children_at(Children* children, Item container, size_t position) noexcept nogil
cdef Item child_at(Item container, size_t position) noexcept nogil
cdef int64_t find_member(Item container, Span name, Item* value) noexcept nogil

cdef void unindex_member(Big* big, Item name, size_t position) noexcept nogil
cdef void index_members(Big* big, size_t position, size_t count) noexcept nogil
