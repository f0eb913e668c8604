# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Writes the primitives of RDB values: lengths and strings (`node.formats.rdb.primitives` describes them)."""

from libc.stdint cimport int8_t, int16_t, int32_t, int64_t
from libc.string cimport memmove

from node.engine.files.listpacks cimport put_bytes
from node.engine.files.lzf cimport MIN_LENGTH, pack
from node.engine.files.codes cimport INT8, INT16, INT32, LENGTH_32, LENGTH_64, LZF
from node.engine.core.buffer cimport append, reserve
from node.engine.core.numbers cimport parse_integer, write_integer

cdef enum:
    LENGTH_BYTES_MAX = 9
    TIME_BYTES = 8
    DIGITS_MAX = 20
    NUMBER_BYTES_MAX = 11  # the longest string that may be written as an integer


cdef void write_length(Buffer* out, uint64_t length) noexcept nogil:
    cdef char* at = reserve(out, LENGTH_BYTES_MAX)
    cdef int byte, width
    if length < 0x40:
        at[0] = <char> length
        out.size += 1
    elif length < 0x4000:
        at[0], at[1] = <char> (0x40 | length >> 8), <char> length
        out.size += 2
    else:
        width = 4 if length >> 32 == 0 else 8
        at[0] = <char> (LENGTH_32 if width == 4 else LENGTH_64)
        for byte in range(width):
            at[1 + byte] = <char> (length >> 8 * (width - 1 - byte))
        out.size += 1 + width


cdef void write_integer_string(Buffer* out, int64_t number) noexcept nogil:
    """Writes the string that is the decimal form of `number`."""
    cdef char* at = reserve(out, 1 + DIGITS_MAX)
    cdef int width
    if number != <int32_t> number:
        width = write_integer(at + 1, number)
        at[0] = <char> width
    else:
        width = 1 if number == <int8_t> number else 2 if number == <int16_t> number else 4
        at[0] = <char> (INT8 if width == 1 else INT16 if width == 2 else INT32)
        put_bytes(at + 1, <uint64_t> number, width)
    out.size += 1 + width


cdef void write_string(Buffer* out, const char* text, size_t size, bint compresses) noexcept nogil:
    """Writes a string in its shortest encoding."""
    cdef char* at
    cdef size_t packed
    cdef int64_t number
    if size <= NUMBER_BYTES_MAX and parse_integer(text, size, &number):
        write_integer_string(out, number)
        return
    at = reserve(out, size + 3 * LENGTH_BYTES_MAX)
    if compresses and MIN_LENGTH <= size <= COMPRESS_BYTES_MAX:
        packed = pack(<const unsigned char*> text, size, <unsigned char*> at + 2 * LENGTH_BYTES_MAX)
        if packed:
            at[0] = <char> LZF
            out.size += 1
            write_length(out, packed)
            write_length(out, size)
            memmove(out.start + out.size, at + 2 * LENGTH_BYTES_MAX, packed)
            out.size += packed
            return
    write_length(out, size)
    append(out, text, size)


cdef void write_time(Buffer* out, int64_t time_ms) noexcept nogil:
    put_bytes(reserve(out, TIME_BYTES), <uint64_t> time_ms, TIME_BYTES)
    out.size += TIME_BYTES
