"""Propagating a stored sorted set by its members: see effects.pyx."""

from node.engine.request cimport Request


cdef void propagate_stored(Request request, int arg) noexcept nogil
