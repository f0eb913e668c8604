"""Writes the primitives of RDB values: see writing.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.buffer cimport Buffer

cdef enum:
    COMPRESS_BYTES_MAX = 1 << 20  # as in node.formats.rdb.primitives


cdef void write_length(Buffer* out, uint64_t length) noexcept nogil
cdef void write_integer_string(Buffer* out, int64_t number) noexcept nogil
cdef void write_string(Buffer* out, const char* text, size_t size, bint compresses) noexcept nogil
cdef void write_time(Buffer* out, int64_t time_ms) noexcept nogil
