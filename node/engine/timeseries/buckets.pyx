# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Aggregating the samples of a span of time, for ranges, compaction rules and groups of series.

Samples may come in either direction of time; FIRST and LAST follow that direction. NaN counts only for COUNTNAN
and COUNTALL. TWA is the mean height of the line through the samples. The line reaches an edge of the bucket if
there is a sample beyond that edge.
"""

from libc.float cimport DBL_MAX
from libc.math cimport NAN, fabs, isnan, sqrt
from libc.string cimport strlen, strncasecmp

cdef (const char*)[COUNT_ALL + 1] _NAMES = [
    b"", b"min", b"max", b"sum", b"avg", b"count", b"first", b"last", b"range", b"std.p", b"std.s", b"var.p", b"var.s", b"twa",
    b"countnan", b"countall",
]


cdef int aggregator_named(const char* name, size_t size) noexcept nogil:
    """Looks up an aggregator by name; 0 if there is none."""
    cdef int aggregator = COUNT_ALL
    while aggregator and (strlen(_NAMES[aggregator]) != size or strncasecmp(_NAMES[aggregator], name, size)):
        aggregator -= 1
    return aggregator


cdef const char* aggregator_name(int aggregator) noexcept nogil:
    return _NAMES[aggregator]


cdef int64_t bucket_start(Grid grid, int64_t time) noexcept nogil:
    """Returns the start of the bucket that contains this time. That of the first bucket may be negative."""
    cdef int64_t offset = (time - grid.alignment) % grid.duration
    return time - (offset + grid.duration if offset < 0 else offset)


cdef int64_t bucket_last(Grid grid, int64_t time) noexcept nogil:
    """The highest time in the same bucket."""
    return later(bucket_start(grid, time), grid.duration - 1)


cdef void begin_bucket(Bucket* bucket, Sample previous, int64_t edge) noexcept nogil:
    bucket[0] = Bucket(0, 0, 0, 0, DBL_MAX, -DBL_MAX, 0, 0, 0, previous, 0, edge)


cdef inline double _height_at(int64_t time, Sample one, Sample other) noexcept nogil:
    return one.value + <double> (time - one.time) * (other.value - one.value) / <double> (other.time - one.time)


cdef inline double _area(Sample one, Sample other) noexcept nogil:
    return (one.value + other.value) * fabs(<double> (other.time - one.time)) / 2


cdef void _weigh(Bucket* bucket, const Sample* samples, size_t count) noexcept nogil:
    cdef Sample last = bucket.last
    cdef bint is_first = not bucket.count
    cdef size_t at
    for at in range(count):
        if isnan(samples[at].value):
            continue
        if not is_first:
            bucket.area += _area(last, samples[at])
        elif last.time == NO_TIME:
            bucket.since = samples[at].time
        else:
            bucket.area = _area(Sample(bucket.since, _height_at(bucket.since, last, samples[at])), samples[at])
        last, is_first = samples[at], False


cdef void add_samples(Bucket* bucket, const Sample* samples, size_t count, bint weighs) noexcept nogil:
    """Adds samples to a bucket; `weighs` is for TWA."""
    cdef size_t at, first = 0, end = count, numbers = 0
    while first < end and isnan(samples[first].value):
        first += 1
    while first < end and isnan(samples[end - 1].value):
        end -= 1
    if weighs:
        _weigh(bucket, samples, count)
    if first < end:
        bucket.last = samples[end - 1]
        if not bucket.count:
            bucket.first = bucket.least = bucket.most = samples[first].value
    cdef double value, total = bucket.sum, squares = bucket.squares, least = bucket.least, most = bucket.most
    cdef double origin = bucket.first, shifted_sum = bucket.shifted_sum, shifted_squares = bucket.shifted_squares
    for at in range(first, end):
        value = samples[at].value
        if not isnan(value):
            total, squares, least, most = total + value, squares + value * value, min(least, value), max(most, value)
            value -= origin
            shifted_sum, shifted_squares = shifted_sum + value, shifted_squares + value * value
            numbers += 1
    bucket.shifted_sum, bucket.shifted_squares = shifted_sum, shifted_squares
    bucket.sum, bucket.squares, bucket.least, bucket.most = total, squares, least, most
    bucket.count += numbers
    bucket.nan_count += count - numbers


cdef bint has_samples(const Bucket* bucket, int aggregator) noexcept nogil:
    """Whether it has any that count for this aggregator."""
    return (bucket.count and aggregator != COUNT_NAN) or (bucket.nan_count and aggregator >= COUNT_NAN)


cdef double _weighted_mean(const Bucket* bucket, Sample following, int64_t edge) noexcept nogil:
    cdef Sample end = bucket.last
    if following.time != NO_TIME and bucket.last.time != NO_TIME:
        end = Sample(edge, _height_at(edge, bucket.last, following))
        if not bucket.count:
            return (_height_at(bucket.since, bucket.last, following) + end.value) / 2
    if not bucket.count:
        return NAN
    if end.time == bucket.since:
        return bucket.last.value
    return (bucket.area + _area(bucket.last, end)) / fabs(<double> (end.time - bucket.since))


cdef inline double _deviations(double total, double squares, double count) noexcept nogil:
    """The sum of the squared differences from the mean."""
    cdef double mean = total / count
    return squares - 2 * mean * total + mean * mean * count


cdef bint loses_digits(const Bucket* bucket) noexcept nogil:
    """Whether the values are too close together for a variance from the plain sums, which Redis uses."""
    return bucket.count > 1 and not _deviations(bucket.sum, bucket.squares, <double> bucket.count) >= 1e-6 * bucket.squares


cdef double _variance(const Bucket* bucket, bint of_sample) noexcept nogil:
    cdef double count = <double> bucket.count, deviations = _deviations(bucket.sum, bucket.squares, count)
    if loses_digits(bucket):
        deviations = _deviations(bucket.shifted_sum, bucket.shifted_squares, count)
    return 0 if deviations < 0 or bucket.count == 1 else deviations / (count - of_sample)


cdef double same_nan(double value) noexcept nogil:
    """For a result that is stored. An overflow can lead to a NaN, whose sign depends on the processor."""
    return NAN if isnan(value) else value


cdef double aggregate(const Bucket* bucket, int aggregator, Sample following, int64_t edge) noexcept nogil:
    """Returns a bucket's aggregated value.

    For TWA, the bucket is left at `edge`, and `following` is the next sample; its time may be NO_TIME.
    """
    if aggregator == TWA:
        return _weighted_mean(bucket, following, edge)
    if aggregator == SUM:
        return bucket.sum
    if aggregator == COUNT or aggregator >= COUNT_NAN:
        return <double> ((0 if aggregator == COUNT_NAN else bucket.count) + (0 if aggregator == COUNT else bucket.nan_count))
    if aggregator == LAST and bucket.last.time != NO_TIME:
        return bucket.last.value
    if not bucket.count:
        return NAN
    if aggregator == AVG:
        return bucket.sum / <double> bucket.count
    if aggregator == FIRST:
        return bucket.first
    if aggregator == RANGE:
        return bucket.most - bucket.least
    if aggregator == MIN or aggregator == MAX:
        return bucket.least if aggregator == MIN else bucket.most
    if aggregator == STD_P or aggregator == STD_S:
        return sqrt(_variance(bucket, aggregator == STD_S))
    return _variance(bucket, aggregator == VAR_S)
