"""The core of ZADD, for commands that compute their own scores: see commands.pyx."""

from node.engine.request cimport Request

cdef enum:  # options of ZADD
    NX = 1
    XX = 2
    GT = 4
    LT = 8
    CH = 16
    INCR = 32


cdef void set_scores(
    Request request, int first, int step, int count, const double* scores, int options
) noexcept nogil
