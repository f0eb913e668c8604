# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The commands that read one series.

A blocked TS.READ is retried as `TS.READ key timestamp MAX_COUNT count BLOCK 0 min-count [EXISTS]`, in which `+` and `$`
are resolved. EXISTS says that the key has been seen, so that its deletion ends the wait.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.command cimport engine_handler
from node.engine.key_links cimport leaves_to_main
from node.engine.replies cimport reply_map
from node.engine.request cimport Key, Request
from node.engine.rewriting cimport rewrite_args, rewrite_integer, rewrite_option, rewrite_text
from node.engine.timeseries.buckets cimport NO_TIME, aggregator_name
from node.engine.timeseries.chunks cimport Chunk
from node.engine.timeseries.common cimport (
    existing_series, is_time, parse_range, reply_labels, reply_last, reply_name, reply_rows, reply_text,
)
from node.engine.timeseries.labels cimport Name
from node.engine.timeseries.ranges cimport Range, Reader, close_reader, has_next, open_reader, whole_range
from node.engine.timeseries.rules cimport source_of, target_of, view_of
from node.engine.timeseries.value cimport KEEP_SUM, Rule, Series, last_sample, series_bytes

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, BLOCKING, READONLY, RO, Flag, compiled

cdef enum:
    INFO_FIELDS = 14
    DEBUG_FIELDS = 2
    CHUNK_FIELDS = 5
    RETRY_ARGS = 8  # of TS.READ, without EXISTS
    RETRY_BLOCK_AT = 5

cdef (const char*)[KEEP_SUM + 1] _POLICIES = [
    b"+block\r\n", b"+block\r\n", b"+last\r\n", b"+first\r\n", b"+min\r\n", b"+max\r\n", b"+sum\r\n",
]


cdef const Series* _read(Request request, bint follows_links) noexcept nogil:
    """NULL if the handler must return."""
    cdef Key key
    if follows_links and leaves_to_main(request, 1):
        return NULL
    request.read(&key, 1)
    return existing_series(request, &key)


cdef int get(Request request) noexcept nogil:
    cdef bint wants_latest = request.argc > 2
    if wants_latest and (request.argc > 3 or not request.arg_is(2, b"latest")):
        return request.reply_syntax_error()
    cdef const Series* series = _read(request, wants_latest)
    if series != NULL:
        reply_last(request, view_of(request, series, wants_latest))
    return 0


cdef int _range(Request request, bint is_reverse) noexcept nogil:
    cdef Range wanted
    cdef const Series* series
    if parse_range(request, 2, request.argc, &wanted) and (series := _read(request, wanted.wants_latest)) != NULL:
        wanted.is_reverse = is_reverse
        reply_rows(request, view_of(request, series, wanted.wants_latest), &wanted)
    return 0


cdef int range_(Request request) noexcept nogil:
    return _range(request, False)


cdef int revrange(Request request) noexcept nogil:
    return _range(request, True)


cdef int64_t _count_from(Request request, const Series* series, int64_t low, int64_t enough, int64_t* first_time) noexcept nogil:
    """Counts the retained samples from the time `low` on; it may stop at `enough`."""
    cdef Reader reader
    cdef int64_t count = 0
    first_time[0] = 0
    open_reader(&reader, view_of(request, series, False), NULL, low, INT64_MAX, False)
    if has_next(&reader):
        first_time[0], count = reader.at.time, reader.end - reader.at
        while count < enough and reader.chunk < <Py_ssize_t> series.chunk_count:
            count += series.chunks[reader.chunk].count
            reader.chunk += 1
    close_reader(&reader)
    return count


# TS.READ


cdef bint _parse_read(Request request, int end, Range* wanted, int64_t* least) noexcept nogil:
    """Parses the arguments up to `end`. `least` is 0 without BLOCK."""
    cdef int arg = 3
    whole_range(wanted)
    least[0] = 0
    if not (request.arg_is(2, b"-") or request.arg_is(2, b"+") or request.arg_is(2, b"$") or is_time(request, 2, &wanted.low)):
        return request.reply_error(b"ERR TSDB: invalid timestamp")
    while arg < end:
        if request.arg_is(arg, b"block") and arg + 2 < end:
            if not request.may_wait_ms(arg + 1):
                return False
            if not is_time(request, arg + 2, least) or not least[0]:
                return request.reply_error(b"ERR TSDB: min_count must be a positive integer")
            arg += 3
        elif request.arg_is(arg, b"max_count") and arg + 1 < end:
            if not is_time(request, arg + 1, &wanted.count) or not wanted.count:
                return request.reply_error(b"ERR TSDB: MAX_COUNT must be a positive integer")
            arg += 2
        else:
            return request.reply_syntax_error()
    return least[0] <= wanted.count or request.reply_error(b"ERR TSDB: min_count must not be greater than MAX_COUNT")


cdef void _resolve_start(Request request, const Series* series, Range* wanted) noexcept nogil:
    """Applies `+` and `$`. No sample can follow the highest time, so there `$` leaves the range empty."""
    cdef int64_t last = last_sample(series).time
    if last != NO_TIME and request.arg_is(2, b"+"):
        wanted.low = last
    elif last == INT64_MAX and request.arg_is(2, b"$"):
        wanted.low, wanted.high = last, last - 1
    elif last != NO_TIME and request.arg_is(2, b"$"):
        wanted.low = last + 1


cdef int _wait(Request request, const Range* wanted, int64_t least, bint exists) noexcept nogil:
    if request.in_unit:
        return request.reply_error(b"ERR TSDB: TS.READ with BLOCK cannot wait in a transaction or a script")
    request.wait_with(RETRY_ARGS + exists)
    rewrite_args(request, 0, 2)
    if wanted.low > wanted.high:
        rewrite_text(request, b"$")
    else:
        rewrite_integer(request, wanted.low)
    rewrite_option(request, b"MAX_COUNT", wanted.count)
    rewrite_option(request, b"BLOCK", 0)
    rewrite_integer(request, least)
    if exists:
        rewrite_text(request, b"EXISTS")
    return 0


cdef int read(Request request) noexcept nogil:
    cdef bint existed = request.tries_again and request.argc > RETRY_ARGS
    cdef int64_t least, first_time
    cdef Range wanted
    cdef Key key
    if not _parse_read(request, request.argc - existed, &wanted, &least):
        return 0
    if not (request.find(&key, 1) if request.tries_again else request.read(&key, 1)):
        return _wait(request, &wanted, least, False) if least and not existed else request.reply_length(c"*", 0)
    cdef const Series* series = existing_series(request, &key)
    if series == NULL:
        return 0
    _resolve_start(request, series, &wanted)
    if least and (wanted.low > wanted.high or _count_from(request, series, wanted.low, least, &first_time) < least):
        return _wait(request, &wanted, least, True)
    reply_rows(request, view_of(request, series, False), &wanted)
    return 0


def _without_block(list retry not None):
    return retry[:RETRY_BLOCK_AT]


# TS.INFO


cdef void _reply_field(Request request, const char* field, int64_t number) noexcept nogil:
    reply_text(request, field)
    request.reply_integer(number)


cdef void _reply_rule(Request request, const Rule* rule) noexcept nogil:
    cdef const char* name = aggregator_name(rule.aggregator)
    cdef char letter
    reply_text(request, b"*4\r\n" if request.version == 2 else b"")
    reply_name(request, rule.target)
    _reply_field(request, b"" if request.version == 2 else b"*3\r\n", rule.grid.duration)
    reply_text(request, b"+")
    while name[0]:
        letter = name[0] if name[0] == c"." else name[0] - (c"a" - c"A")
        request.reply(&letter, 1)
        name += 1
    _reply_field(request, b"\r\n", rule.grid.alignment)


cdef void _reply_rules(Request request, const Series* series) noexcept nogil:
    cdef size_t at, count = 0, start = request.out_bytes
    cdef Key key
    for at in range(series.rule_count):
        if target_of(request, &key, series, &series.rules[at]) != NULL:
            _reply_rule(request, &series.rules[at])
            count += 1
    request.put_head(start, c"*" if request.version == 2 else c"%", count)


cdef void _reply_chunk(Request request, int64_t first, int64_t last, size_t count, size_t size) noexcept nogil:
    reply_map(request, CHUNK_FIELDS, 2)
    _reply_field(request, b"+startTimestamp\r\n", first)
    _reply_field(request, b"+endTimestamp\r\n", last)
    _reply_field(request, b"+samples\r\n", count)
    _reply_field(request, b"+size\r\n", size)
    reply_text(request, b"+bytesPerSample\r\n")
    request.reply_double(<float> size / <float> count if count else 0)


cdef void _reply_debug(Request request, const Series* series) noexcept nogil:
    cdef const Chunk* chunk
    cdef size_t at
    reply_text(request, b"+keySelfName\r\n")
    reply_name(request, series.name)
    reply_text(request, b"+Chunks\r\n")
    request.reply_length(c"*", max(series.chunk_count, <size_t> 1))
    for at in range(series.chunk_count):
        chunk = series.chunks[at]
        _reply_chunk(request, chunk.first.time, chunk.tail.time, chunk.count, chunk.size)
    if not series.chunk_count:
        _reply_chunk(request, 0, 0, 0, series.settings.chunk_bytes)


cdef int info(Request request) noexcept nogil:
    cdef bint is_debug = request.argc > 2
    cdef int64_t first_time
    if is_debug and (request.argc > 3 or not request.arg_is(2, b"debug")):
        return request.reply_syntax_error()
    cdef const Series* series = _read(request, True)
    if series == NULL:
        return 0
    reply_map(request, INFO_FIELDS + is_debug * DEBUG_FIELDS, 2)
    _reply_field(request, b"+totalSamples\r\n", _count_from(request, series, 0, INT64_MAX, &first_time))
    _reply_field(request, b"+memoryUsage\r\n", series_bytes(series))
    _reply_field(request, b"+firstTimestamp\r\n", first_time)
    _reply_field(request, b"+lastTimestamp\r\n", max(last_sample(series).time, 0))
    _reply_field(request, b"+retentionTime\r\n", series.settings.retention)
    _reply_field(request, b"+chunkCount\r\n", max(series.chunk_count, <size_t> 1))
    _reply_field(request, b"+chunkSize\r\n", series.settings.chunk_bytes)
    reply_text(request, b"+chunkType\r\n+uncompressed\r\n" if series.settings.is_plain else b"+chunkType\r\n+compressed\r\n")
    reply_text(request, b"+duplicatePolicy\r\n")
    reply_text(request, _POLICIES[series.settings.policy])
    reply_text(request, b"+labels\r\n")
    reply_labels(request, series)
    reply_text(request, b"+sourceKey\r\n")
    reply_name(request, Name(NULL, 0) if source_of(request, series, False) == NULL else series.source)
    reply_text(request, b"+rules\r\n")
    _reply_rules(request, series)
    _reply_field(request, b"+ignoreMaxTimeDiff\r\n", series.settings.ignored_time)
    reply_text(request, b"+ignoreMaxValDiff\r\n")
    request.reply_double(series.settings.ignored_value)
    if is_debug:
        _reply_debug(request, series)
    return 0


# Redis declares these without ACCESS, so any permission for the key is enough.
_READS = {"flags": READONLY | Flag.MODULE, "keys": [key_at(1, RO | ACCESS)], "group": "module"}
_IN_RANGE = "O(N), N: samples in the chunks of the range"

compiled(
    engine_handler(get), b"TS.GET", "Returns the last sample of a time series.",
    arity=-2, since="1.0.0", complexity="O(1)", categories=["timeseries", "fast"], **_READS,
)
compiled(
    engine_handler(range_), b"TS.RANGE", "Returns the samples of a time series between two times, or aggregates of them.",
    arity=-4, since="1.0.0", complexity=_IN_RANGE, categories=["timeseries"], **_READS,
)
compiled(
    engine_handler(revrange), b"TS.REVRANGE", "Like TS.RANGE, from the latest sample to the earliest.",
    arity=-4, since="1.4.0", complexity=_IN_RANGE, categories=["timeseries"], **_READS,
)
compiled(
    engine_handler(read), b"TS.READ", "Returns the samples of a time series from a time on; with BLOCK, waits until there are enough.",
    arity=-3, since="8.10.0", complexity=_IN_RANGE, categories=["timeseries"], at_timeout=_without_block,
    **_READS | {"flags": READONLY | BLOCKING | Flag.MODULE},
)
compiled(
    engine_handler(info), b"TS.INFO", "Returns the size, settings, labels and compaction rules of a time series.",
    arity=-2, since="1.0.0", complexity="O(N), N: chunks", categories=["timeseries", "fast"], **_READS,
)
