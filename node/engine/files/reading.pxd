"""Reads the primitives of RDB values: see reading.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.files.listpacks cimport Text
from node.engine.core.buffer cimport Buffer

cdef enum:
    TIME_BYTES = 8


cdef struct Input:
    const unsigned char* at
    const unsigned char* end
    uint64_t missing  # how many more bytes are needed, if a read failed for lack of them
    const char* wrong  # why the data is invalid; NULL: no error


cdef const char* EMPTY  # the error for an empty collection; in a file, its key is skipped


cdef inline bint reply_error(Input* data, const char* wrong) noexcept nogil:
    data.wrong = wrong
    return False


cdef inline bint reject_empty(Input* data) noexcept nogil:
    return reply_error(data, EMPTY)


cdef inline bint has(Input* data, uint64_t count) noexcept nogil:
    if count > <uint64_t> (data.end - data.at):
        data.missing = count - (data.end - data.at)
        return False
    return True


cdef inline uint64_t big_endian(const unsigned char* at, int width) noexcept nogil:
    cdef uint64_t value = 0
    cdef int byte
    for byte in range(width):
        value = value << 8 | at[byte]
    return value


cdef inline uint64_t unsigned_at(const unsigned char* at, int width) noexcept nogil:
    """Little-endian."""
    cdef uint64_t value = 0
    cdef int byte
    for byte in range(width):
        value |= <uint64_t> at[byte] << 8 * byte
    return value


cdef inline int64_t signed_at(const unsigned char* at, int width) noexcept nogil:
    """Little-endian."""
    return <int64_t> (unsigned_at(at, width) << (64 - 8 * width)) >> (64 - 8 * width)


cdef inline bint read_time(Input* data, int64_t* time_ms) noexcept nogil:
    if not has(data, TIME_BYTES):
        return False
    time_ms[0] = signed_at(data.at, TIME_BYTES)
    data.at += TIME_BYTES
    return True


cdef bint read_length(Input* data, uint64_t* length) noexcept nogil
cdef bint read_string(Input* data, Buffer* capacity, Text* text) noexcept nogil
cdef bint skip_bytes(Input* data, uint64_t count, uint64_t each) noexcept nogil
cdef bint skip_lengths(Input* data, uint64_t count) noexcept nogil
cdef bint skip_strings(Input* data, uint64_t count) noexcept nogil
