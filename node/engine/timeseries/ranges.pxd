"""Reading a span of a series, as samples or in buckets: see ranges.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.timeseries.buckets cimport Bucket, Grid
from node.engine.timeseries.chunks cimport Sample
from node.engine.timeseries.value cimport Series

cdef enum:
    TIMES_MAX = 128  # of FILTER_BY_TS
    AGGREGATORS_MAX = 16


cdef struct Range:  # what a request asks for
    int64_t low, high  # both included
    bint is_reverse
    bint wants_latest
    int64_t count  # at most
    int time_count  # 0: any time
    int64_t[TIMES_MAX] times  # ascending
    bint limits_values
    double least, most
    int aggregator_count  # 0: the samples themselves
    int[AGGREGATORS_MAX] aggregators
    Grid grid
    int64_t shown_offset  # of a bucket's timestamp from its start
    bint shows_empty
    int64_t empty_count  # the empty buckets that it has yielded, in all series


cdef struct View:  # the samples of a series that count
    const Series* series
    int64_t oldest
    Sample latest  # one more after its last; the time may be NO_TIME


cdef struct Reader:
    View view
    const Range* filters  # may be NULL
    int64_t low, high
    bint is_reverse
    Py_ssize_t chunk  # the next to decode; `chunk_count` stands for the view's `latest`
    Buffer decoded
    Sample* at  # the next sample, unless it is `end`
    Sample* end


cdef struct Rows:
    Range* range
    Reader reader
    int64_t left
    Bucket bucket
    int64_t next_time, final_time  # with EMPTY, in the next bucket (NO_TIME: there is none) and in the last
    bint weighs
    Reader ahead  # for TWA: at the first sample after the bucket
    # The current row
    int64_t time
    double[AGGREGATORS_MAX] values


cdef void whole_range(Range* wanted) noexcept nogil
cdef void open_reader(Reader* reader, View view, const Range* filters, int64_t low, int64_t high, bint is_reverse) noexcept nogil
cdef bint has_next(Reader* reader) noexcept nogil
cdef void close_reader(Reader* reader) noexcept nogil
cdef Sample neighbour(View view, const Range* filters, int64_t time, bint is_earlier) noexcept nogil
cdef void open_rows(Rows* rows, View view, Range* wanted) noexcept nogil
cdef bint next_row(Rows* rows) noexcept nogil
cdef void close_rows(Rows* rows) noexcept nogil
