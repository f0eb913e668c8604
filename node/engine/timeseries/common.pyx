# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the time series commands: key lookup, the options of ranges, replying with samples and labels."""

from libc.math cimport fabs, isfinite, isnan
from libc.string cimport memchr, memcpy, strlen

from node.engine.core.doubles cimport DOUBLE_BYTES_MAX, parse_double, write_double
from node.engine.core.numbers cimport is_integral, parse_integer, write_integer
from node.engine.replies cimport reply_map
from node.engine.timeseries.buckets cimport NO_TIME, aggregator_named
from node.engine.timeseries.labels cimport label_name, label_value
from node.engine.timeseries.ranges cimport AGGREGATORS_MAX, TIMES_MAX, Rows, close_rows, next_row, open_rows, whole_range
from node.engine.timeseries.value cimport is_series, last_sample, series_in

cdef enum:
    PLAIN_DIGITS_MAX = 17  # before the point, in a value without an exponent
    ITEM_BYTES_MAX = DOUBLE_BYTES_MAX + 3

cdef const char* _MISCOUNTED = b"ERR TSDB: the number of AGGREGATION arguments must equal numkeys"


cdef Series* existing_series(Request request, const Key* key) noexcept nogil:
    """The series of a key that was looked up; NULL if the request is refused."""
    if key.record == NULL:
        request.reply_error(b"ERR TSDB: the key does not exist")
    elif is_series(key.record):
        return series_in(key.record)
    else:
        request.reply_error(b"ERR WRONGTYPE Operation against a key holding the wrong kind of value")
    return NULL


# The options of ranges. The functions return False if the request is refused.


cdef bint is_time(Request request, int arg, int64_t* time) noexcept nogil:
    """Parses a number that is not negative. Sets no error."""
    return parse_integer(request.argv[arg], request.sizes[arg], time) and time[0] >= 0


cdef bint parse_span(Request request, int arg, Range* wanted) noexcept nogil:
    whole_range(wanted)
    if not request.arg_is(arg, b"-") and not is_time(request, arg, &wanted.low):
        return request.reply_error(b"ERR TSDB: wrong fromTimestamp")
    if not request.arg_is(arg + 1, b"+") and not is_time(request, arg + 1, &wanted.high):
        return request.reply_error(b"ERR TSDB: wrong toTimestamp")
    return True


cdef int _parse_times(Request request, int arg, int end, Range* wanted) noexcept nogil:
    """Returns the argument after them; 0 if the request is refused."""
    cdef int64_t time
    cdef int at
    wanted.time_count = 0
    while arg < end and is_time(request, arg, &time):
        if wanted.time_count == TIMES_MAX:
            return request.reply_error(b"ERR TSDB: FILTER_BY_TS takes at most 128 timestamps")
        at = wanted.time_count
        while at and wanted.times[at - 1] > time:
            wanted.times[at], at = wanted.times[at - 1], at - 1
        wanted.times[at], wanted.time_count, arg = time, wanted.time_count + 1, arg + 1
    return arg if wanted.time_count else request.reply_error(b"ERR TSDB: FILTER_BY_TS needs a timestamp")


cdef bint parse_aggregators(Request request, int arg, Range* wanted) noexcept nogil:
    """A list such as `min,max`."""
    cdef const char* name = request.argv[arg]
    cdef const char* end = name + request.sizes[arg]
    cdef const char* comma = name
    wanted.aggregator_count = 0
    while comma != NULL:
        if wanted.aggregator_count == AGGREGATORS_MAX:
            return request.reply_error(b"ERR TSDB: AGGREGATION takes at most 16 aggregators")
        comma = <const char*> memchr(name, c",", end - name)
        wanted.aggregators[wanted.aggregator_count] = aggregator_named(name, (end if comma == NULL else comma) - name)
        if not wanted.aggregators[wanted.aggregator_count]:
            return request.reply_error(b"ERR TSDB: Unknown aggregation type")
        wanted.aggregator_count += 1
        name = end if comma == NULL else comma + 1
    return True


cdef bint _parse_aggregation(Request request, int arg, int end, int count, Range* wanted) noexcept nogil:
    """`count` lists of aggregators, and the duration of a bucket."""
    cdef int at
    for at in range(arg, arg + count):
        if count > 1 and (at + 1 == end or is_time(request, at, &wanted.grid.duration)):
            return request.reply_error(_MISCOUNTED)
        if not parse_aggregators(request, at, wanted):
            return False
    if not parse_integer(request.argv[arg + count], request.sizes[arg + count], &wanted.grid.duration):
        return request.reply_error(_MISCOUNTED) if count > 1 else request.reply_error(b"ERR TSDB: Couldn't parse AGGREGATION")
    return wanted.grid.duration > 0 or request.reply_error(b"ERR TSDB: bucketDuration must be greater than zero")


cdef bint _parse_alignment(Request request, int arg, int span, Range* wanted) noexcept nogil:
    if request.arg_is(arg, b"start") or request.arg_is(arg, b"-"):
        wanted.grid.alignment = wanted.low
        if request.arg_is(span, b"-"):
            return request.reply_error(b"ERR TSDB: start alignment can only be used with explicit start timestamp")
    elif request.arg_is(arg, b"end") or request.arg_is(arg, b"+"):
        wanted.grid.alignment = wanted.high
        if request.arg_is(span + 1, b"+"):
            return request.reply_error(b"ERR TSDB: end alignment can only be used with explicit end timestamp")
    elif not is_time(request, arg, &wanted.grid.alignment):
        return request.reply_error(b"ERR TSDB: unknown ALIGN parameter")
    return True


cdef bint _parse_shown_time(Request request, int arg, Range* wanted) noexcept nogil:
    if request.arg_is(arg, b"end") or request.arg_is(arg, b"+"):
        wanted.shown_offset = wanted.grid.duration
    elif request.arg_is(arg, b"mid") or request.arg_is(arg, b"~"):
        wanted.shown_offset = wanted.grid.duration // 2
    elif not request.arg_is(arg, b"start") and not request.arg_is(arg, b"-"):
        return request.reply_error(b"ERR TSDB: unknown BUCKETTIMESTAMP parameter")
    return True


cdef bint _parse_values(Request request, int arg, Range* wanted) noexcept nogil:
    wanted.limits_values = True
    if not parse_double(request.argv[arg], request.sizes[arg], &wanted.least):
        return request.reply_error(b"ERR TSDB: Couldn't parse MIN")
    if not parse_double(request.argv[arg + 1], request.sizes[arg + 1], &wanted.most):
        return request.reply_error(b"ERR TSDB: Couldn't parse MAX")
    return True


cdef bint parse_range(Request request, int arg, int end, Range* wanted) noexcept nogil:
    """Two timestamps at `arg`, and options up to `end`."""
    cdef int lists_at
    return parse_ranges(request, arg, end, 1, wanted, &lists_at)


cdef bint parse_ranges(Request request, int arg, int end, int count, Range* wanted, int* lists_at) noexcept nogil:
    """Likewise for `count` series. With AGGREGATION, each has its own list of aggregators, from `lists_at` on."""
    cdef int span = arg, aligns = 0, shows = 0
    if not parse_span(request, span, wanted):
        return False
    arg += 2
    while arg < end and not request.error.size:
        if request.arg_is(arg, b"latest"):
            wanted.wants_latest, arg = True, arg + 1
        elif request.arg_is(arg, b"empty"):
            wanted.shows_empty, arg = True, arg + 1
        elif request.arg_is(arg, b"filter_by_ts"):
            arg = _parse_times(request, arg + 1, end, wanted)
        elif request.arg_is(arg, b"count") and arg + 1 < end:
            if not is_time(request, arg + 1, &wanted.count) or not wanted.count:
                request.reply_error(b"ERR TSDB: Invalid COUNT value")
            arg += 2
        elif request.arg_is(arg, b"align") and arg + 1 < end:
            aligns, arg = arg + 1, arg + 2
        elif request.arg_is(arg, b"buckettimestamp") and arg + 1 < end:
            shows, arg = arg + 1, arg + 2
        elif request.arg_is(arg, b"filter_by_value") and arg + 2 < end:
            _parse_values(request, arg + 1, wanted)
            arg += 3
        elif request.arg_is(arg, b"aggregation") and arg + 2 < end:
            _parse_aggregation(request, arg + 1, end, count, wanted)
            lists_at[0], arg = arg + 1, arg + 2 + count
        else:
            request.reply_syntax_error()
    if aligns and not wanted.aggregator_count:
        request.reply_error(b"ERR TSDB: ALIGN parameter can only be used with AGGREGATION")
    if (shows or wanted.shows_empty) and not wanted.aggregator_count:
        request.reply_error(b"ERR TSDB: BUCKETTIMESTAMP and EMPTY can only be used with AGGREGATION")
    return not request.error.size and (not aligns or _parse_alignment(request, aligns, span, wanted)) and (
        not shows or _parse_shown_time(request, shows, wanted)
    )


cdef bint has_too_many_empty(Request request, const Range* wanted) noexcept nogil:
    """Refuses the request if it has too many empty buckets, and returns whether it did."""
    if wanted.empty_count > EMPTY_BUCKETS_MAX:
        request.reply_error(b"ERR TSDB: more than 1000000 empty buckets; use a shorter range, longer buckets or COUNT")
    return wanted.empty_count > EMPTY_BUCKETS_MAX


# Replies


cdef void reply_text(Request request, const char* text) noexcept nogil:
    """Replies with text that is already encoded."""
    request.reply(text, strlen(text))


cdef void reply_name(Request request, Name name) noexcept nogil:
    if name.start == NULL:
        request.reply_null()
    else:
        request.reply_bulk(name.start, name.size)


cdef void reply_label(Request request, Name name, Name value) noexcept nogil:
    if request.version == 2:
        reply_text(request, b"*2\r\n")
    reply_name(request, name)
    reply_name(request, value)


cdef void reply_labels(Request request, const Series* series) noexcept nogil:
    cdef size_t at
    reply_map(request, series.label_count, 1)
    for at in range(series.label_count):
        reply_label(request, label_name(&series.labels[at]), label_value(&series.labels[at]))


cdef int _write_digits(char* text, const char* number, int size) noexcept nogil:
    """Lays out a positive number from `write_double` anew; returns the length."""
    cdef char[DOUBLE_BYTES_MAX] digits
    cdef int at = 0, count = 0, before = 0, length = 0  # it is 0.DIGITS times ten to the power of `before`
    cdef int64_t exponent = 0
    cdef bint is_fraction = False
    while at < size and number[at] != c"e":
        if number[at] == c".":
            is_fraction = True
        elif count or number[at] != c"0":
            digits[count], count, before = number[at], count + 1, before + (not is_fraction)
        else:
            before -= is_fraction
        at += 1
    if at < size:
        at += 1 + (number[at + 1] == c"+")
        parse_integer(number + at, size - at, &exponent)
    before += <int> exponent
    while count > 1 and digits[count - 1] == c"0":
        count -= 1
    cdef int point = before if 0 < before <= PLAIN_DIGITS_MAX else 1
    for at in range(max(count, point)):
        if at == point:
            text[length], length = c".", length + 1
        text[length], length = digits[at] if at < count else c"0", length + 1
    if point == before:
        return length
    text[length] = c"E"
    return length + 1 + write_integer(text + length + 1, before - 1)


cdef int _write_value(char* text, double value) noexcept nogil:
    """Formats a sample as Redis does in RESP2: `20.5`, `1E-1`, `1E21`, `NaN`. Returns the length."""
    cdef char[DOUBLE_BYTES_MAX] number
    cdef int size
    if isnan(value):
        memcpy(text, b"NaN", 3)
        return 3
    size = write_double(text, value)
    if is_integral(value) or not isfinite(value) or 1 < fabs(value) < 1000:  # the two layouts agree
        return size
    memcpy(number, text, size)
    return (value < 0) + _write_digits(text + (value < 0), number + (value < 0), size - (value < 0))


cdef inline char* _end_line(char* at) noexcept nogil:
    at[0], at[1] = c"\r", c"\n"
    return at + 2


cdef inline char* _write_values(char* out, const double* values, int count, int version) noexcept nogil:
    cdef int at
    for at in range(count):
        out[0] = c"+" if version == 2 else c","
        out = _end_line(out + 1 + (_write_value(out + 1, values[at]) if version == 2 else write_double(out + 1, values[at])))
    return out


cdef void reply_values(Request request, const double* values, int count) noexcept nogil:
    if request.reserve(count * ITEM_BYTES_MAX):
        request.out_bytes = _write_values(request.out + request.out_bytes, values, count, request.version) - request.out


cdef void reply_row(Request request, int64_t time, const double* values, int count) noexcept nogil:
    request.reply_length(c"*", 1 + count)
    if not request.reserve((1 + count) * ITEM_BYTES_MAX):
        return
    cdef char* out = request.out + request.out_bytes
    out[0] = c":"
    out = _end_line(out + 1 + write_integer(out + 1, time))
    request.out_bytes = _write_values(out, values, count, request.version) - request.out


cdef size_t reply_rows(Request request, View view, Range* wanted) noexcept nogil:
    """Returns how many there are."""
    cdef size_t start = request.out_bytes, count = 0
    cdef Rows rows
    open_rows(&rows, view, wanted)
    while not request.is_cut and next_row(&rows) and not has_too_many_empty(request, wanted):
        reply_row(request, rows.time, rows.values, max(wanted.aggregator_count, 1))
        count += 1
    close_rows(&rows)
    request.put_head(start, c"*", count)
    return count


cdef void reply_last(Request request, View view) noexcept nogil:
    last = last_sample(view.series) if view.latest.time == NO_TIME else view.latest
    if last.time == NO_TIME:
        reply_text(request, b"*0\r\n")
    else:
        reply_row(request, last.time, &last.value, 1)
