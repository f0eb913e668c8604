# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reading a span of a series in either direction.

A `Reader` decodes one chunk at a time, and yields the samples that pass the filters. `Rows` are those samples, or
their buckets. Buckets without samples are yielded only with EMPTY, and only between the first and the last sample
of the series.
"""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX
from libc.string cimport memset

from node.engine.core.buffer cimport close, reserve
from node.engine.timeseries.buckets cimport (
    LAST, NO_TIME, TWA, add_samples, aggregate, begin_bucket, bucket_last, bucket_start, has_samples, later,
)
from node.engine.timeseries.chunks cimport Chunk, read_samples
from node.engine.timeseries.value cimport chunk_from, last_sample

cdef enum:
    STRIDE = 16  # samples that the search for the end of a bucket skips at a time


cdef void whole_range(Range* wanted) noexcept nogil:
    memset(wanted, 0, sizeof(Range))
    wanted.high = wanted.count = INT64_MAX


# Samples


cdef void open_reader(Reader* reader, View view, const Range* filters, int64_t low, int64_t high, bint is_reverse) noexcept nogil:
    low = max(low, view.oldest)
    if filters != NULL and not filters.time_count and not filters.limits_values:
        filters = NULL
    reader[0] = Reader(view, filters, low, high, is_reverse, 0, Buffer(NULL, 0, 0), NULL, NULL)
    reader.chunk = chunk_from(view.series, high if is_reverse else low)


cdef void close_reader(Reader* reader) noexcept nogil:
    close(&reader.decoded)


cdef bint _passes(const Range* filters, Sample sample) noexcept nogil:
    cdef int low = 0, high = filters.time_count - 1, middle
    if filters.limits_values and not filters.least <= sample.value <= filters.most:
        return False
    while low < high:
        middle = (low + high) // 2
        if filters.times[middle] < sample.time:
            low = middle + 1
        else:
            high = middle
    return not filters.time_count or filters.times[low] == sample.time


cdef void _select(Reader* reader, Sample* first, Sample* end) noexcept nogil:
    """Makes those of the decoded samples that are wanted the next ones."""
    cdef Sample* each
    while first < end and first.time < reader.low:
        first += 1
    reader.at, reader.end = first, end
    if reader.filters != NULL:
        each = reader.end = first
        while each < end:
            if _passes(reader.filters, each[0]):
                reader.end[0] = each[0]
                reader.end += 1
            each += 1
    end = reader.end
    while reader.is_reverse and end - first > 1:
        end -= 1
        first[0], end[0] = end[0], first[0]
        first += 1


cdef bint has_next(Reader* reader) noexcept nogil:
    """Whether there are more samples. If so, some are from `at` to `end`; the caller advances `at`."""
    cdef const Series* series = reader.view.series
    cdef const Chunk* chunk
    cdef Sample* samples
    while reader.at == reader.end:
        if not 0 <= reader.chunk <= <Py_ssize_t> series.chunk_count:
            return False
        if reader.chunk < <Py_ssize_t> series.chunk_count:
            chunk = series.chunks[reader.chunk]
            if chunk.tail.time < reader.low if reader.is_reverse else chunk.first.time > reader.high:
                return False
            samples = <Sample*> reserve(&reader.decoded, chunk.count * sizeof(Sample))
            _select(reader, samples, samples + read_samples(chunk, reader.high, samples))
        elif reader.low <= reader.view.latest.time <= reader.high:
            samples = <Sample*> reserve(&reader.decoded, sizeof(Sample))
            samples[0] = reader.view.latest
            _select(reader, samples, samples + 1)
        reader.chunk += -1 if reader.is_reverse else 1
    return True


cdef Sample _next_number(Reader* reader, int64_t low, int64_t high) noexcept nogil:
    """Skips NaN and the samples from `low` to `high`. Returns the next one, whose time may be NO_TIME."""
    while has_next(reader):
        if not isnan(reader.at.value) and not low <= reader.at.time <= high:
            return reader.at[0]
        reader.at += 1
    return Sample(NO_TIME, 0)


cdef Sample neighbour(View view, const Range* filters, int64_t time, bint is_earlier) noexcept nogil:
    """The nearest sample before or after `time` that is not NaN. Its time may be NO_TIME."""
    cdef Reader reader
    open_reader(&reader, view, filters, 0 if is_earlier else time, time if is_earlier else INT64_MAX, is_earlier)
    cdef Sample found = _next_number(&reader, time, time)
    close_reader(&reader)
    return found


# Rows


cdef void _plan_empty(Rows* rows, View view) noexcept nogil:
    cdef Range* wanted = rows.range
    cdef Reader reader
    cdef int64_t low, high = min(wanted.high, max(last_sample(view.series).time, view.latest.time))
    rows.next_time = NO_TIME
    open_reader(&reader, view, NULL, 0, INT64_MAX, False)
    if has_next(&reader) and (low := max(wanted.low, reader.at.time)) <= high:
        rows.next_time, rows.final_time = high if wanted.is_reverse else low, low if wanted.is_reverse else high
    close_reader(&reader)


cdef void open_rows(Rows* rows, View view, Range* wanted) noexcept nogil:
    cdef bint looks_back = False, is_reverse = wanted.is_reverse
    cdef int at
    rows.range, rows.left, rows.weighs, rows.bucket.last = wanted, wanted.count, False, Sample(NO_TIME, 0)
    open_reader(&rows.reader, view, wanted, wanted.low, wanted.high, is_reverse)
    for at in range(wanted.aggregator_count):
        rows.weighs |= wanted.aggregators[at] == TWA
        looks_back |= wanted.aggregators[at] == LAST and wanted.shows_empty
    if rows.weighs or looks_back:
        rows.bucket.last = neighbour(view, wanted, wanted.high if is_reverse else wanted.low, not is_reverse)
    if rows.weighs:
        open_reader(&rows.ahead, view, wanted, 0 if is_reverse else wanted.low, wanted.high if is_reverse else INT64_MAX, is_reverse)
    if wanted.shows_empty:
        _plan_empty(rows, view)


cdef void close_rows(Rows* rows) noexcept nogil:
    close_reader(&rows.reader)
    if rows.weighs:
        close_reader(&rows.ahead)


cdef Sample* _end_of_run(Sample* at, Sample* end, int64_t low, int64_t high) noexcept nogil:
    """The first sample from `at` on whose time is not from `low` to `high`, or `end`."""
    while end - at > STRIDE and low <= at[STRIDE].time <= high:
        at += STRIDE
    while at < end and low <= at.time <= high:
        at += 1
    return at


cdef bint _read_bucket(Rows* rows, int64_t time) noexcept nogil:
    """Makes the bucket that has `time` the current row; returns whether it has samples that count."""
    cdef const Range* wanted = rows.range
    cdef Reader* reader = &rows.reader
    cdef int64_t start = bucket_start(wanted.grid, time)
    cdef int64_t low = max(start, wanted.low), high = min(bucket_last(wanted.grid, time), wanted.high)
    cdef int64_t edge = min(later(high, 1), wanted.high)  # of TWA: the next bucket, or the end of the range
    cdef Sample following = Sample(NO_TIME, 0)
    cdef Sample* end
    cdef bint counts = False
    cdef int at
    begin_bucket(&rows.bucket, rows.bucket.last, edge if wanted.is_reverse else low)
    while has_next(reader) and low <= reader.at.time <= high:
        end = _end_of_run(reader.at, reader.end, low, high)
        add_samples(&rows.bucket, reader.at, end - reader.at, rows.weighs)
        reader.at = end
    if rows.weighs:
        following = _next_number(&rows.ahead, low, high)
    for at in range(wanted.aggregator_count):
        counts |= has_samples(&rows.bucket, wanted.aggregators[at])
        rows.values[at] = aggregate(&rows.bucket, wanted.aggregators[at], following, low if wanted.is_reverse else edge)
    rows.time = max(later(start, wanted.shown_offset), 0)
    if wanted.shows_empty:
        rows.next_time = NO_TIME if low <= rows.final_time <= high else low - 1 if wanted.is_reverse else high + 1
    return counts


cdef bint next_row(Rows* rows) noexcept nogil:
    """Sets `time` and `values`; False after the last row."""
    if not rows.left:
        return False
    rows.left -= 1
    if rows.range.shows_empty:
        if rows.next_time == NO_TIME:
            return False
        rows.range.empty_count += not _read_bucket(rows, rows.next_time)
        return True
    while has_next(&rows.reader):
        if not rows.range.aggregator_count:
            rows.time, rows.values[0] = rows.reader.at.time, rows.reader.at.value
            rows.reader.at += 1
            return True
        if _read_bucket(rows, rows.reader.at.time):
            return True
    return False
