"""See framing.pyx."""

from node.engine.core.blob cimport Blob


cdef class LongCommand:
    cdef Blob* blob  # starts with the command
    cdef size_t size
