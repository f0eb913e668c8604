"""Writes commands in RESP, one argument at a time, and counts that as the work of a step (node.engine.files.steps)."""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy, strlen

from node.engine.core.buffer cimport Buffer, append, reserve
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport key_bytes, key_of
from node.engine.core.values cimport Saving
from node.engine.files.steps cimport LONG_BYTES, save_bytes
from node.engine.streams.ids cimport write_unsigned

cdef enum:
    DIGITS_MAX = 20
    HEAD_BYTES_MAX = DIGITS_MAX + 3


cdef inline void put_head(Buffer* out, char kind, size_t length) noexcept nogil:
    """Writes the line that begins a command (`*`) or an argument (`$`)."""
    cdef char* at = reserve(out, HEAD_BYTES_MAX)
    cdef int digits = write_integer(at + 1, <int64_t> length)
    at[0], at[digits + 1], at[digits + 2] = kind, c"\r", c"\n"
    out.size += digits + 3


cdef inline void put_whole(Buffer* out, const char* text, size_t size) noexcept nogil:
    """Writes an argument at once."""
    put_head(out, c"$", size)
    cdef char* at = reserve(out, size + 2)
    memcpy(at, text, size)
    at[size], at[size + 1] = c"\r", c"\n"
    out.size += size + 2


cdef inline void put_arg(Saving* to, const char* text, size_t size) noexcept nogil:
    """Writes an argument. A long one is left to later steps, so it must be a part of the value."""
    if size <= LONG_BYTES:
        put_whole(&to.out, text, size)
        to.work += size
    else:
        put_head(&to.out, c"$", size)
        save_bytes(to, text, size)
        append(&to.out, b"\r\n", 2)


cdef inline void put_keyword(Saving* to, const char* keyword) noexcept nogil:
    put_whole(&to.out, keyword, strlen(keyword))


cdef inline void put_number(Saving* to, int64_t number) noexcept nogil:
    cdef char[DIGITS_MAX] digits
    put_whole(&to.out, digits, write_integer(digits, number))


cdef inline void put_unsigned(Saving* to, uint64_t number) noexcept nogil:
    cdef char[DIGITS_MAX] digits
    put_whole(&to.out, digits, write_unsigned(digits, number))


cdef inline void put_key(Saving* to, const char* record) noexcept nogil:
    put_whole(&to.out, key_of(record), key_bytes(record))
    to.work += key_bytes(record)


cdef inline void begin_command(Saving* to, const char* name, const char* record, size_t arguments) noexcept nogil:
    """Writes a command's name and key; `arguments` more will follow."""
    put_head(&to.out, c"*", 2 + arguments)
    put_keyword(to, name)
    put_key(to, record)
