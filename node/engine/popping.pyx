# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The arguments of LMPOP, ZMPOP and their blocking variants: the keys, the end to pop from, and the count."""

from node.engine.core.numbers cimport parse_integer


cdef bint read_wanted(Request request, int numkeys_at, const char* start, const char* end, Wanted* wanted) noexcept nogil:
    """Parses the arguments from numkeys on; `start` and `end` name the two ends. False if refused."""
    cdef int64_t numkeys
    cdef int where
    wanted.count = 1
    if not parse_integer(request.argv[numkeys_at], request.sizes[numkeys_at], &numkeys) or numkeys < 1:
        request.reply_error(b"ERR numkeys should be greater than 0")
        return False
    if numkeys > request.argc - numkeys_at - 2:
        request.reply_syntax_error()
        return False
    wanted.first = numkeys_at + 1
    wanted.end = where = wanted.first + <int> numkeys
    wanted.from_start = request.arg_is(where, start)
    if not wanted.from_start and not request.arg_is(where, end):
        request.reply_syntax_error()
        return False
    if request.argc == where + 1:
        return True
    if request.argc < where + 3 or not request.arg_is(where + 1, b"count"):
        request.reply_syntax_error()
    elif not parse_integer(request.argv[where + 2], request.sizes[where + 2], &wanted.count) or wanted.count < 1:
        request.reply_error(b"ERR count should be greater than 0")
    elif request.argc > where + 3:
        request.reply_syntax_error()
    return not request.error.size
