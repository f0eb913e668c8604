# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""TS.NRANGE and TS.NREVRANGE: the ranges of several series, joined by time.

The rows of one series after another are copied to a buffer, and then merged. Open readers for all series would each
hold a decoded chunk, however short the reply.
"""

from libc.math cimport NAN
from libc.stdint cimport int64_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.memory cimport allocate, free
from node.engine.key_links cimport leaves_to_main
from node.engine.request cimport Key, Request
from node.engine.timeseries.buckets cimport NO_TIME
from node.engine.timeseries.common cimport (
    existing_series, has_too_many_empty, is_time, name_in, parse_aggregators, parse_ranges, reply_text, reply_values,
)
from node.engine.timeseries.labels cimport Name, is_same
from node.engine.timeseries.ranges cimport Range, Rows, close_rows, next_row, open_rows
from node.engine.timeseries.rules cimport view_of
from node.engine.timeseries.value cimport Series

from node.registry.keyspec import counted_keys
from node.registry.spec import ACCESS, READONLY, RO, Flag, compiled

cdef enum:
    KEYS_AT = 2
    MENTIONS_MAX = 16  # of one key. Each reads the series again, and a filter may keep the reply too short to end that.
    COPY_RATIO = 4  # at most: a time and a value of one digit take 16 bytes here, and the value 4 in the reply


cdef struct Run:  # the rows of one series, each a time and `width` values
    size_t at, end  # in the buffer: the next row, and the end of the last
    int width


cdef inline size_t _row_bytes(const Run* run) noexcept nogil:
    return sizeof(int64_t) + run.width * sizeof(double)


cdef inline bint _has_room(Request request, const Buffer* buffer, size_t more) noexcept nogil:
    """Reserves the least that the reply will take, so that the client's output limit ends the work early."""
    cdef size_t size = buffer.size + more
    return size < buffer.capacity or (request.has_memory(2 * size) and request.reserve(size // COPY_RATIO))


cdef void _copy_rows(Request request, const Series* series, Range* wanted, Buffer* copied, Buffer* runs) noexcept nogil:
    cdef Run run = Run(copied.size, 0, max(wanted.aggregator_count, 1))
    cdef Rows rows
    open_rows(&rows, view_of(request, series, wanted.wants_latest), wanted)
    while next_row(&rows) and not has_too_many_empty(request, wanted) and _has_room(request, copied, _row_bytes(&run)):
        append(copied, &rows.time, sizeof(int64_t))
        append(copied, rows.values, run.width * sizeof(double))
    close_rows(&rows)
    run.end = copied.size
    if request.has_memory(2 * runs.size):
        append(runs, &run, sizeof(run))


cdef inline int64_t _time_in(const char* copied, const Run* run) noexcept nogil:
    return (<const int64_t*> (copied + run.at))[0] if run.at < run.end else <int64_t> NO_TIME


cdef int64_t _next_time(const char* copied, const Run* runs, int count, bint is_reverse) noexcept nogil:
    cdef int64_t time, best = NO_TIME
    cdef int at
    for at in range(count):
        time = _time_in(copied, &runs[at])
        if time != NO_TIME and (best == NO_TIME or (time > best) == is_reverse):
            best = time
    return best


cdef void _reply_joined(Request request, const char* copied, Run* runs, int count, const Range* wanted) noexcept nogil:
    cdef size_t start = request.out_bytes
    cdef int64_t time, row_count = 0, width = 0
    cdef double missing = NAN
    cdef int at, _
    for at in range(count):
        width += runs[at].width
    while row_count < wanted.count and not request.is_cut and (time := _next_time(copied, runs, count, wanted.is_reverse)) != NO_TIME:
        reply_text(request, b"*2\r\n")
        request.reply_integer(time)
        request.reply_length(c"*", width)
        for at in range(count):
            if _time_in(copied, &runs[at]) == time:
                reply_values(request, <const double*> (copied + runs[at].at + sizeof(int64_t)), runs[at].width)
                runs[at].at += _row_bytes(&runs[at])
            else:
                for _ in range(runs[at].width):
                    reply_values(request, &missing, 1)
        row_count += 1
    request.put_head(start, c"*", row_count)


cdef int _compare_names(const void* first, const void* second) noexcept nogil:
    cdef Name left = (<const Name*> first)[0], right = (<const Name*> second)[0]
    if left.size != right.size:
        return -1 if left.size < right.size else 1
    return memcmp(left.start, right.start, left.size)


cdef bint _has_few_repeats(Request request, int count) noexcept nogil:
    """False if the request is refused."""
    cdef int at
    if count <= MENTIONS_MAX:
        return True
    if not request.has_memory(2 * sizeof(Name) * count):  # qsort may copy them
        return False
    cdef Name* names = <Name*> allocate(sizeof(Name) * count)
    for at in range(count):
        names[at] = name_in(request, KEYS_AT + at)
    qsort(names, count, sizeof(Name), _compare_names)
    for at in range(MENTIONS_MAX, count):
        if is_same(names[at], names[at - MENTIONS_MAX]):
            request.reply_error(b"ERR TSDB: a key may be named at most 16 times")
            break
    free(names)
    return not request.error.size


cdef int _join(Request request, bint is_reverse) noexcept nogil:
    cdef Buffer copied = Buffer(NULL, 0, 0), runs = Buffer(NULL, 0, 0)
    cdef const Series* series
    cdef int64_t count
    cdef int at, lists_at = 0
    cdef Range wanted
    cdef Key key
    if not is_time(request, 1, &count) or not count:
        return request.reply_error(b"ERR TSDB: numkeys must be a positive integer")
    if count > request.argc - KEYS_AT - 2:
        return request.reply_error(b"ERR TSDB: numkeys keys and two timestamps are required")
    if not parse_ranges(request, KEYS_AT + <int> count, request.argc, <int> count, &wanted, &lists_at):
        return 0
    if not _has_few_repeats(request, <int> count):
        return 0
    wanted.is_reverse = is_reverse
    for at in range(<int> count if wanted.wants_latest else 0):
        if leaves_to_main(request, KEYS_AT + at):
            return 0
    for at in range(<int> count):
        request.read(&key, KEYS_AT + at)
        if (series := existing_series(request, &key)) != NULL and (not lists_at or parse_aggregators(request, lists_at + at, &wanted)):
            _copy_rows(request, series, &wanted, &copied, &runs)
        if request.error.size or request.is_cut:
            break
    else:
        _reply_joined(request, copied.start, <Run*> runs.start, <int> count, &wanted)
    close(&copied)
    close(&runs)
    return 0


cdef int nrange(Request request) noexcept nogil:
    return _join(request, False)


cdef int nrevrange(Request request) noexcept nogil:
    return _join(request, True)


_JOINS = {
    "arity": -5, "since": "8.10.0", "flags": READONLY | Flag.MODULE, "keys": [counted_keys(1, RO | ACCESS)],
    "group": "module", "categories": ["timeseries"], "complexity": "O(K M), K: keys, M: rows; and that of TS.RANGE for each key",
}

compiled(
    engine_handler(nrange), b"TS.NRANGE", "Like TS.RANGE for several time series, with a row for each time and a column for each key.",
    **_JOINS,
)
compiled(engine_handler(nrevrange), b"TS.NREVRANGE", "Like TS.NRANGE, from the latest row to the earliest.", **_JOINS)
