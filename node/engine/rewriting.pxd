"""Appends arguments to a command that `Request.rewrite` has started."""

from libc.stdint cimport int64_t
from libc.stdio cimport snprintf
from libc.string cimport strlen

from node.engine.core.numbers cimport write_integer
from node.engine.request cimport Request

cdef enum:
    PROPAGATED_COPIES = 5  # of a rewritten command, at most: a buffer that doubles, the AOF and the replication stream


cdef inline void rewrite_text(Request request, const char* text) noexcept nogil:
    request.rewrite_arg(text, strlen(text))


cdef inline void rewrite_integer(Request request, int64_t number) noexcept nogil:
    cdef char[20] digits
    request.rewrite_arg(digits, write_integer(digits, number))


cdef inline void rewrite_double(Request request, double number) noexcept nogil:
    cdef char[32] digits
    request.rewrite_arg(digits, snprintf(digits, sizeof(digits), b"%.17g", number))


cdef inline void rewrite_option(Request request, const char* name, int64_t number) noexcept nogil:
    rewrite_text(request, name)
    rewrite_integer(request, number)


cdef inline void rewrite_args(Request request, int first, int end) noexcept nogil:
    """Copies these arguments of the request."""
    cdef int arg
    for arg in range(first, end):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
