"""Counts whose sign selects a direction or a mode."""

from libc.stdint cimport INT64_MIN, int64_t

from node.engine.request cimport Request


cdef inline bint signed_count(Request request, int arg, int64_t* count) noexcept nogil:
    """Parses a count; False if the request is refused: not an integer, or INT64_MIN (cannot be negated)."""
    if not request.integer(arg, count):
        return False
    if count[0] == INT64_MIN:
        request.reply_error(b"ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
        return False
    return True
