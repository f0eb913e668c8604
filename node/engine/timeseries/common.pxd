"""Helpers shared by the time series commands: see common.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request
from node.engine.timeseries.labels cimport Name
from node.engine.timeseries.ranges cimport Range, View
from node.engine.timeseries.value cimport Series

cdef enum:
    EMPTY_BUCKETS_MAX = 1000000  # in one reply


cdef inline Name name_in(Request request, int arg) noexcept nogil:
    return Name(request.argv[arg], request.sizes[arg])


cdef Series* existing_series(Request request, const Key* key) noexcept nogil
cdef bint is_time(Request request, int arg, int64_t* time) noexcept nogil
cdef bint parse_span(Request request, int arg, Range* wanted) noexcept nogil
cdef bint parse_aggregators(Request request, int arg, Range* wanted) noexcept nogil
cdef bint parse_ranges(Request request, int arg, int end, int count, Range* wanted, int* lists_at) noexcept nogil
cdef bint parse_range(Request request, int arg, int end, Range* wanted) noexcept nogil
cdef bint has_too_many_empty(Request request, const Range* wanted) noexcept nogil

cdef void reply_text(Request request, const char* text) noexcept nogil
cdef void reply_name(Request request, Name name) noexcept nogil
cdef void reply_label(Request request, Name name, Name value) noexcept nogil
cdef void reply_labels(Request request, const Series* series) noexcept nogil
cdef void reply_values(Request request, const double* values, int count) noexcept nogil
cdef void reply_row(Request request, int64_t time, const double* values, int count) noexcept nogil
cdef size_t reply_rows(Request request, View view, Range* wanted) noexcept nogil
cdef void reply_last(Request request, View view) noexcept nogil
