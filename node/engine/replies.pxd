"""Kinds of replies that the commands of Redis's modules use."""

from libc.string cimport strlen

from node.engine.request cimport Request


cdef inline int reply_yes(Request request, bint is_so) noexcept nogil:
    """Replies with a boolean: 1 or 0 in RESP2, true or false in RESP3."""
    if request.version == 2:
        return request.reply(b":1\r\n" if is_so else b":0\r\n", 4)
    return request.reply(b"#t\r\n" if is_so else b"#f\r\n", 4)


cdef inline int reply_simple(Request request, const char* text) noexcept nogil:
    request.reply(b"+", 1)
    request.reply(text, strlen(text))
    return request.reply(b"\r\n", 2)


cdef inline int reply_map(Request request, size_t count, int resp2_items) noexcept nogil:
    """The head of a map. In RESP2 it is an array with so many items for each entry."""
    if request.version == 2:
        request.reply_length(c"*", count * resp2_items)
    else:
        request.reply_length(c"%", count)
    return 0
