# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Quotes an argument as redis-cli prints it, so that `node.base.tokens.split_args` restores it."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memchr

cdef const char* _SPECIAL = b'\\"\n\r\t\a\b'
cdef const char* _LETTERS = b'\\"nrtab'
cdef const char* _DIGITS = b"0123456789abcdef"


cdef size_t write_quoted(char* out, const char* text, size_t size) noexcept nogil:
    """Returns the number of bytes written. Safe in a signal handler."""
    cdef size_t at, end = 1
    cdef unsigned char byte
    cdef const char* special
    out[0] = c'"'
    for at in range(size):
        byte = text[at]
        if c" " <= byte <= c"~" and byte != c'"' and byte != c"\\":
            out[end] = byte
            end += 1
            continue
        special = <const char*> memchr(_SPECIAL, byte, 7)
        out[end] = c"\\"
        if special != NULL:
            out[end + 1] = _LETTERS[special - _SPECIAL]
            end += 2
        else:
            out[end + 1], out[end + 2], out[end + 3] = c"x", _DIGITS[byte >> 4], _DIGITS[byte & 15]
            end += 4
    out[end] = c'"'
    return end + 1


def quote(bytes argument not None):
    cdef size_t size = PyBytes_GET_SIZE(argument)
    cdef bytes out = PyBytes_FromStringAndSize(NULL, QUOTED_BYTES_MAX * size + 2)
    return out[:write_quoted(PyBytes_AS_STRING(out), PyBytes_AS_STRING(argument), size)]
