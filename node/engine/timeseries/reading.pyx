# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The commands that read one series."""

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.command cimport engine_handler
from node.engine.key_links cimport leaves_to_main
from node.engine.replies cimport reply_map
from node.engine.request cimport Key, Request
from node.engine.timeseries.buckets cimport aggregator_name
from node.engine.timeseries.chunks cimport Chunk
from node.engine.timeseries.common cimport existing_series, parse_range, reply_labels, reply_last, reply_name, reply_rows, reply_text
from node.engine.timeseries.labels cimport Name
from node.engine.timeseries.ranges cimport Range, Reader, close_reader, has_next, open_reader
from node.engine.timeseries.rules cimport source_of, target_of, view_of
from node.engine.timeseries.value cimport KEEP_SUM, Rule, Series, last_sample, series_bytes

from node.registry.keyspec import key as key_at
from node.registry.spec import READONLY, RO, Flag, compiled

cdef enum:
    INFO_FIELDS = 14
    DEBUG_FIELDS = 2
    CHUNK_FIELDS = 5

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


cdef size_t _count_retained(Request request, const Series* series, int64_t* first_time) noexcept nogil:
    cdef Reader reader
    cdef size_t at, count = 0
    first_time[0] = 0
    open_reader(&reader, view_of(request, series, False), NULL, 0, INT64_MAX, False)
    if has_next(&reader):
        first_time[0], count = reader.at.time, reader.end - reader.at
        for at in range(<size_t> reader.chunk, series.chunk_count):
            count += series.chunks[at].count
    close_reader(&reader)
    return count


cdef int info(Request request) noexcept nogil:
    cdef bint is_debug = request.argc > 2
    cdef int64_t first_time
    if is_debug and (request.argc > 3 or not request.arg_is(2, b"debug")):
        return request.reply_syntax_error()
    cdef const Series* series = _read(request, True)
    if series == NULL:
        return 0
    reply_map(request, INFO_FIELDS + is_debug * DEBUG_FIELDS, 2)
    _reply_field(request, b"+totalSamples\r\n", _count_retained(request, series, &first_time))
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


_READS = {"flags": READONLY | Flag.MODULE, "keys": [key_at(1, RO)], "group": "module"}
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
    engine_handler(info), b"TS.INFO", "Returns the size, settings, labels and compaction rules of a time series.",
    arity=-2, since="1.0.0", complexity="O(N), N: chunks", categories=["timeseries", "fast"], **_READS,
)
