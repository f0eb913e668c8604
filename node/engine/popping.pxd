"""The arguments of LMPOP, ZMPOP and their blocking variants: see popping.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Request


cdef struct Wanted:
    int first, end  # the range of arguments that are keys
    bint from_start
    int64_t count


cdef bint read_positive_count(Request request, int arg, int64_t* count) noexcept nogil
cdef bint read_final_count(Request request, int arg, int64_t* count) noexcept nogil
cdef bint read_wanted(Request request, int numkeys_at, const char* start, const char* end, Wanted* wanted) noexcept nogil


cdef inline bint is_refused(Request request) noexcept nogil:
    """Whether a pop must leave its elements, because the reply with them is cut. A replica does as its primary did."""
    return request.is_cut and not request.from_primary
