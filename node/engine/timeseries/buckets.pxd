"""Aggregating the samples of a span of time: see buckets.pyx."""

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.timeseries.chunks cimport Sample

cdef enum:  # the aggregators, numbered as in files
    MIN = 1
    MAX
    SUM
    AVG
    COUNT
    FIRST
    LAST
    RANGE
    STD_P
    STD_S
    VAR_P
    VAR_S
    TWA
    COUNT_NAN
    COUNT_ALL

    NO_TIME = -1


cdef struct Grid:  # how time is divided into buckets
    int64_t duration
    int64_t alignment  # a time at which one starts


cdef struct Bucket:
    int64_t count, nan_count  # `count` and all that follows leave out NaN
    double sum, squares, least, most, first
    double shifted_sum, shifted_squares  # of the differences from `first`
    Sample last  # without samples, the last of an earlier bucket; its time may be NO_TIME
    # For TWA
    double area  # under the line through the samples, from the time `since` to the last sample
    int64_t since  # without samples, the edge at which the bucket is entered


cdef inline int64_t later(int64_t time, int64_t span) noexcept nogil:
    """The sum, or the highest time."""
    return INT64_MAX if time > INT64_MAX - span else time + span


cdef int aggregator_named(const char* name, size_t size) noexcept nogil
cdef const char* aggregator_name(int aggregator) noexcept nogil
cdef int64_t bucket_start(Grid grid, int64_t time) noexcept nogil
cdef int64_t bucket_last(Grid grid, int64_t time) noexcept nogil
cdef void begin_bucket(Bucket* bucket, Sample previous, int64_t edge) noexcept nogil
cdef void add_samples(Bucket* bucket, const Sample* samples, size_t count, bint weighs) noexcept nogil
cdef bint has_samples(const Bucket* bucket, int aggregator) noexcept nogil
cdef bint loses_digits(const Bucket* bucket) noexcept nogil
cdef double same_nan(double value) noexcept nogil
cdef double aggregate(const Bucket* bucket, int aggregator, Sample following, int64_t edge) noexcept nogil
