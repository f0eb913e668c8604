# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads the primitives of RDB values: lengths and strings (`node.formats.rdb.primitives` describes them).

A read that fails returns False. Either `missing` more bytes are needed, or the data is invalid for the reason
in `wrong`. No length is trusted until its bytes have arrived.
"""

from node.base.free_memory cimport can_allocate
from node.engine.files.lzf cimport EXPANSION_MAX, unpack
from node.engine.files.codes cimport INT8, INT32, LENGTH_32, LENGTH_64, LZF
from node.engine.core.buffer cimport reserve
from node.engine.core.numbers cimport write_integer

cdef uint64_t LARGE_BYTES = 1 << 20
cdef uint64_t STRING_BYTES_MAX = <uint64_t> 1 << 40

EMPTY = b"a value without elements"
cdef const char* _NO_MEMORY = b"not enough memory to decompress a string"
NO_MEMORY = _NO_MEMORY.decode()


cdef bint _has_memory(size_t size) noexcept nogil:
    """Whether a string can be decompressed into a buffer, which has half as much spare, and then copied."""
    return can_allocate(size * 5 // 2)


cdef bint read_length(Input* data, uint64_t* length) noexcept nogil:
    cdef int width = 0
    if not has(data, 1):
        return False
    length[0] = data.at[0] & 0x3F
    if data.at[0] >= 0x40:
        width = 1 if data.at[0] < 0x80 else 4 if data.at[0] == LENGTH_32 else 8 if data.at[0] == LENGTH_64 else 0
        if not width:
            return reply_error(data, b"an invalid length encoding")
        if not has(data, 1 + width):
            return False
        length[0] = (length[0] << 8 if width == 1 else 0) | big_endian(data.at + 1, width)
    data.at += 1 + width
    return True


cdef bint read_string(Input* data, Buffer* capacity, Text* text) noexcept nogil:
    """Reads a string in any encoding. The result points into the data, `text`, or `capacity` if decompressed."""
    cdef uint64_t size, packed
    cdef int width
    if not has(data, 1):
        return False
    if INT8 <= data.at[0] <= INT32:
        width = 1 << (data.at[0] - INT8)
        if not has(data, 1 + width):
            return False
        text.start, text.size = text.digits, write_integer(text.digits, signed_at(data.at + 1, width))
        data.at += 1 + width
        return True
    if data.at[0] == LZF:
        data.at += 1
        if not read_length(data, &packed) or not read_length(data, &size):
            return False
        if packed > STRING_BYTES_MAX or size > packed * EXPANSION_MAX:
            return reply_error(data, b"compressed data with an impossible length")
        if not has(data, packed):
            return False
        if size > LARGE_BYTES and not _has_memory(size):
            return reply_error(data, _NO_MEMORY)
        capacity.size = 0
        if not unpack(data.at, packed, <unsigned char*> reserve(capacity, size + 1), size):
            return reply_error(data, b"corrupt LZF data")
        text.start, text.size = capacity.start, size
        data.at += packed
        return True
    if not read_length(data, &size):
        return False
    if size > STRING_BYTES_MAX:
        return reply_error(data, b"a string that is too long")
    if not has(data, size):
        return False
    text.start, text.size = <const char*> data.at, size
    data.at += size
    return True


# Skipping, to check that a value is complete


cdef bint skip_bytes(Input* data, uint64_t count, uint64_t each) noexcept nogil:
    if count > STRING_BYTES_MAX:
        return reply_error(data, b"a string that is too long")
    if not has(data, count * each):
        return False
    data.at += count * each
    return True


cdef bint skip_strings(Input* data, uint64_t count) noexcept nogil:
    cdef uint64_t size
    while count:
        if not has(data, 1):
            return False
        if INT8 <= data.at[0] <= INT32:
            size = 1 + (1 << (data.at[0] - INT8))
        elif data.at[0] == LZF:
            data.at += 1
            if not read_length(data, &size) or not skip_lengths(data, 1):
                return False
        elif not read_length(data, &size):
            return False
        if not skip_bytes(data, size, 1):
            return False
        count -= 1
    return True


cdef bint skip_lengths(Input* data, uint64_t count) noexcept nogil:
    cdef uint64_t length
    while count:
        if not read_length(data, &length):
            return False
        count -= 1
    return True
