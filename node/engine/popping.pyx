# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The arguments of LMPOP, ZMPOP and their blocking variants: the keys, the end to pop from, and the count.

LMOVEM and ZMOVE take such a count too.
"""

from node.engine.core.numbers cimport parse_integer


cdef bint read_positive_count(Request request, int arg, int64_t* count) noexcept nogil:
    """False if the request is refused."""
    if not parse_integer(request.argv[arg], request.sizes[arg], count) or count[0] < 1:
        return request.reply_error(b"ERR count should be greater than 0")
    return True


cdef bint read_final_count(Request request, int arg, int64_t* count) noexcept nogil:
    """Parses the optional COUNT that ends the request at argument `arg`; False if the request is refused."""
    if request.argc == arg:
        return True
    if request.argc < arg + 2 or not request.arg_is(arg, b"count"):
        return request.reply_syntax_error()
    return read_positive_count(request, arg + 1, count) and (request.argc == arg + 2 or request.reply_syntax_error())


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
    return read_final_count(request, where + 1, &wanted.count)
