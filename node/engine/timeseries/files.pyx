# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Time series in RDB files, as the module type TSDB-TYPE. Version 9 is written; 8 lacks a rule's `has samples`, and 7
also IGNORE.

    key, retention, chunk bytes, encoding, last time, last value, samples, duplicate policy
    source      1 and its name, or 0
    IGNORE      a time and a value
    labels      their number; a name and a value each
    rules       their number; each has its target, duration, alignment, aggregator, the start of its open bucket,
                whether that has samples, and a state that depends on the aggregator
    chunks      their number, at least 1; each has a head and its stream (chunks.pyx), padded to the chunk's size

Redis leaves the source and the rules out of a DUMP payload. Ours have them, so that they survive a migration and
a rewrite of the append-only file. What can be computed from the samples is not trusted, but computed again.

Source: files that Redis 8.8 and RedisTimeSeries 1.8 wrote.
"""

from libc.float cimport DBL_MAX
from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.buffer cimport Buffer, append, reserve
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport free
from node.engine.core.records cimport VALUE
from node.engine.core.values cimport Loaded, Saving, release
from node.engine.files.listpacks cimport Text
from node.engine.files.module_values cimport (
    MODULE_CODE, ModuleValue, put_double, put_end, put_identifier, put_number as put_inline, put_string, register_module_type,
    take_double, take_end, take_number, take_string,
)
from node.engine.files.reading cimport Input, reply_error
from node.engine.files.steps cimport ends_step
from node.engine.timeseries.buckets cimport (
    AVG, COUNT, COUNT_ALL, COUNT_NAN, FIRST, LAST, MAX, MIN, NO_TIME, RANGE, STD_P, SUM, TWA, VAR_S, Bucket, Grid, aggregate,
    bucket_last, bucket_start, has_samples, later, same_nan,
)
from node.engine.timeseries.chunks cimport (
    COMPRESSED_BYTES_MAX, SAMPLE_BITS, SAMPLES_MAX, Chunk, Sample, Tail, bits_of, checked_chunk, double_from, next_part, stream_of,
)
from node.engine.timeseries.labels cimport Name, label_name, label_value
from node.engine.timeseries.value cimport (
    CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, KEEP_SUM, LABELS_MAX, Rule, Series, Settings, add_rule, append_label, insert_chunk,
    last_sample, new_series, note_links, reset_labels, series_in, series_type, set_name,
)

from node.engine.core.values import show

cdef enum:
    OLDEST_VERSION = 7
    IGNORE_VERSION = 8
    VERSION = 9
    PLAIN = 1
    COMPRESSED = 2
    STREAM_BYTES_MAX = 2 * CHUNK_BYTES_MAX  # Redis lets a chunk outgrow its size for late samples

cdef int64_t COUNT_MAX = <int64_t> 1 << 53  # of a bucket's samples; a double holds it exactly
cdef const char* BAD_NUMBER = b"a time series with a number out of range"
cdef const char* BAD_CHUNK = b"a time series with an invalid chunk"


cdef class TimeSeries(ModuleValue):
    """Samples in order of time."""

    def linked_keys(self):
        """The names of its rules' targets and of its source, whether or not those rules are in force."""
        cdef const Series* series = series_in(self.record)
        cdef list names = [] if series.source.start == NULL else [series.source.start[:series.source.size]]
        cdef size_t at
        for at in range(series.rule_count):
            names.append(series.rules[at].target.start[:series.rules[at].target.size])
        return names


# Saving


cdef enum:  # phases
    LABELS
    RULES
    CHUNKS


cdef void put_number(Buffer* out, uint64_t number) noexcept nogil:
    """Not inline: it has dozens of callers."""
    put_inline(out, number)


cdef void _put_name(Saving* to, Name name) noexcept nogil:
    put_string(to, name.start, name.size)


cdef void _save_line(Buffer* out, const Rule* rule) noexcept nogil:
    """The state of TWA."""
    cdef const Bucket* bucket = &rule.bucket
    cdef int64_t start = max(rule.start, 0)
    put_double(out, same_nan(bucket.area))
    put_number(out, bucket.last.time)
    put_double(out, bucket.last.value)
    put_number(out, start)
    put_number(out, later(bucket_last(rule.grid, start), 1))
    put_number(out, bucket.since)
    put_number(out, bucket.last.time)
    put_number(out, bucket.last.time == NO_TIME or bucket.since != start)  # the line does not come from before
    put_number(out, bucket.count)
    put_number(out, False)  # in reverse


cdef void _save_state(Buffer* out, const Rule* rule) noexcept nogil:
    cdef const Bucket* bucket = &rule.bucket
    cdef int aggregator = rule.aggregator
    if aggregator == TWA:
        _save_line(out, rule)
    elif aggregator in (MIN, MAX, RANGE):
        put_double(out, -DBL_MAX if aggregator == MIN else bucket.most)
        put_double(out, DBL_MAX if aggregator == MAX else bucket.least)
    elif aggregator == AVG:
        put_double(out, bucket.sum)
        put_double(out, <double> bucket.count)
        put_number(out, False)  # the sum has overflowed, and is the mean instead
    elif STD_P <= aggregator <= VAR_S:
        put_double(out, bucket.sum)
        put_double(out, bucket.squares)
        put_number(out, bucket.count)
    else:
        put_double(out, aggregate(bucket, aggregator, Sample(NO_TIME, 0), 0) if has_samples(bucket, aggregator) else 0)
        if aggregator == FIRST:
            put_number(out, not bucket.count)


cdef void _save_rule(Saving* to, const Rule* rule) noexcept nogil:
    _put_name(to, rule.target)
    put_number(&to.out, rule.grid.duration)
    put_number(&to.out, rule.grid.alignment)
    put_number(&to.out, rule.aggregator)
    put_number(&to.out, rule.start)
    put_number(&to.out, has_samples(&rule.bucket, rule.aggregator))
    _save_state(&to.out, rule)


cdef void _save_chunk(Saving* to, const Chunk* chunk) noexcept nogil:
    cdef Buffer* out = &to.out
    cdef size_t used = (chunk.bits + 7) // 8
    if chunk.is_plain:
        put_number(out, chunk.first.time)
        put_number(out, chunk.count)
        put_number(out, chunk.size)
    else:
        put_number(out, chunk.size)
        put_number(out, chunk.count)
        put_number(out, chunk.bits)
        put_number(out, bits_of(chunk.first.value))
        put_number(out, chunk.first.time)
        put_number(out, chunk.tail.time)
        put_number(out, chunk.tail.step)
        put_number(out, chunk.tail.value)
        put_number(out, chunk.tail.leading)
        put_number(out, chunk.tail.trailing)
    to.pack.size = 0
    cdef char* padded = reserve(&to.pack, chunk.size)
    memcpy(padded, stream_of(chunk), used)
    memset(padded + used, 0, chunk.size - used)
    put_string(to, padded, chunk.size)


cdef void _save_head(Saving* to, const Series* series) noexcept nogil:
    cdef const Settings* settings = &series.settings
    cdef Buffer* out = &to.out
    put_identifier(out, &series_type, VERSION)
    _put_name(to, series.name)
    put_number(out, settings.retention)
    put_number(out, settings.chunk_bytes)
    put_number(out, PLAIN if settings.is_plain else COMPRESSED)
    put_number(out, max(last_sample(series).time, 0))
    put_double(out, last_sample(series).value)
    put_number(out, series.count)
    put_number(out, settings.policy)
    put_number(out, series.source.start != NULL)
    if series.source.start != NULL:
        _put_name(to, series.source)
    put_number(out, settings.ignored_time)
    put_double(out, settings.ignored_value)
    put_number(out, series.label_count)


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef const Series* series = series_in(record)
    cdef const Settings* settings = &series.settings
    cdef Chunk empty = Chunk(Sample(0, 0), Tail(0, 0, 0, 32, 32), 0, 0, <uint32_t> settings.chunk_bytes, 0, settings.is_plain)
    cdef size_t at, chunk_count = max(series.chunk_count, <size_t> 1)
    if not to.goes_on:
        _save_head(to, series)
    while not ends_step(to):
        at = to.position
        to.position += 1
        if to.phase == LABELS and at < series.label_count:
            _put_name(to, label_name(&series.labels[at]))
            _put_name(to, label_value(&series.labels[at]))
        elif to.phase == RULES and at < series.rule_count:
            _save_rule(to, &series.rules[at])
        elif to.phase != CHUNKS:
            to.phase, to.position = to.phase + 1, 0
            put_number(&to.out, series.rule_count if to.phase == RULES else chunk_count)
        elif at < chunk_count:
            _save_chunk(to, series.chunks[at] if series.chunk_count else &empty)
        else:
            return put_end(&to.out)
    return MODULE_CODE


# Loading. After a failure, reads yield zeros, so only loops and the end check for one.


cdef inline bint _is_fine(const Input* data) noexcept nogil:
    return data.wrong == NULL and not data.missing


cdef uint64_t _number(Input* data, uint64_t most) noexcept nogil:
    cdef uint64_t number
    if not _is_fine(data) or not take_number(data, &number):
        return 0
    return number if number <= most else reply_error(data, BAD_NUMBER)


cdef int64_t _time_or_none(Input* data) noexcept nogil:
    cdef int64_t time = <int64_t> _number(data, UINT64_MAX)
    return time if time >= NO_TIME else reply_error(data, BAD_NUMBER)


cdef void _skip_numbers(Input* data, int count) noexcept nogil:
    while count:
        _number(data, UINT64_MAX)
        count -= 1


cdef double _double(Input* data) noexcept nogil:
    cdef double number
    return number if _is_fine(data) and take_double(data, &number) else 0


cdef int64_t _count_in_double(Input* data) noexcept nogil:
    cdef double count = _double(data)
    return <int64_t> count if 0 <= count <= <double> COUNT_MAX else reply_error(data, BAD_NUMBER)


cdef Name _name(Input* data, Buffer* capacity, Text* text) noexcept nogil:
    return Name(text.start, text.size) if _is_fine(data) and take_string(data, capacity, text) else Name(b"", 0)


cdef void _load_line(Input* data, Rule* rule) noexcept nogil:
    cdef Bucket* bucket = &rule.bucket
    bucket.area = _double(data)
    bucket.last.time = _time_or_none(data)
    bucket.last.value = _double(data)
    _skip_numbers(data, 2)
    bucket.since = max(_time_or_none(data), 0)
    _skip_numbers(data, 1)
    cdef bint is_first = _number(data, 1)
    bucket.count = _number(data, COUNT_MAX)
    _skip_numbers(data, 1)
    if not bucket.count:
        bucket.since = max(rule.start, 0)
        if is_first:
            bucket.last.time = NO_TIME


cdef void _load_state(Input* data, Rule* rule, bint is_filled) noexcept nogil:
    cdef Bucket* bucket = &rule.bucket
    cdef int aggregator = rule.aggregator
    bucket.count = is_filled
    if aggregator == TWA:
        _load_line(data, rule)
    elif aggregator in (MIN, MAX, RANGE):
        bucket.most = _double(data)
        bucket.least = _double(data)
    elif aggregator == AVG:
        bucket.sum = _double(data)
        bucket.count = _count_in_double(data)
        if _number(data, 1):
            bucket.sum *= <double> bucket.count
    elif STD_P <= aggregator <= VAR_S:
        bucket.sum = _double(data)
        bucket.squares = _double(data)
        bucket.count = _number(data, COUNT_MAX)
    elif aggregator == COUNT_NAN:
        bucket.nan_count = _count_in_double(data)
    elif aggregator in (COUNT, COUNT_ALL):
        bucket.count = _count_in_double(data)
    elif aggregator == SUM:
        bucket.sum = _double(data)
    elif aggregator == LAST:
        bucket.last = Sample(rule.start if is_filled else NO_TIME, _double(data))
    else:
        bucket.first = _double(data)
        bucket.count = not _number(data, 1)


cdef void _load_rule(Input* data, int version, Series* series, Loaded* value) noexcept nogil:
    cdef Text text
    cdef Name target = _name(data, &value.name, &text)
    cdef Grid grid
    grid.duration = _number(data, INT64_MAX)
    grid.alignment = _number(data, INT64_MAX)
    cdef int aggregator = <int> _number(data, COUNT_ALL)
    cdef int64_t start = _time_or_none(data)
    if grid.duration and aggregator:
        rule = add_rule(series, target, grid, aggregator)
        rule.start = NO_TIME if start == NO_TIME else max(bucket_start(grid, start), 0)
        _load_state(data, rule, (version < VERSION or _number(data, 1)) and start != NO_TIME)
    elif _is_fine(data):
        reply_error(data, BAD_NUMBER)


cdef void _append_chunk(Series* series, Chunk* chunk) noexcept nogil:
    """Takes over a loaded chunk. One from Redis or an older node may have to be split."""
    cdef size_t bit = 0
    cdef Chunk* part
    cdef Tail tail
    if chunk.is_plain or (chunk.size <= COMPRESSED_BYTES_MAX and chunk.count <= SAMPLES_MAX):
        insert_chunk(series, series.chunk_count, chunk)
        return
    while (part := next_part(chunk, &bit, &tail)) != NULL:
        insert_chunk(series, series.chunk_count, part)
    free(chunk)


cdef void _load_chunk(Input* data, Series* series, Loaded* value) noexcept nogil:
    cdef Chunk head
    cdef Chunk* chunk = NULL
    cdef Text text
    memset(&head, 0, sizeof(head))
    head.is_plain = series.settings.is_plain
    if head.is_plain:
        _skip_numbers(data, 1)
        head.count = <uint32_t> _number(data, STREAM_BYTES_MAX // sizeof(Sample))
        head.size = <uint32_t> _number(data, STREAM_BYTES_MAX)
        head.bits = head.count * SAMPLE_BITS
    else:
        head.size = <uint32_t> _number(data, STREAM_BYTES_MAX)
        head.count = <uint32_t> _number(data, 8 * STREAM_BYTES_MAX)
        head.bits = <uint32_t> _number(data, 8 * STREAM_BYTES_MAX)
        head.first.value = double_from(_number(data, UINT64_MAX))
        head.first.time = _number(data, INT64_MAX)
        _skip_numbers(data, 5)
    cdef Name stream = _name(data, &value.text, &text)
    if not _is_fine(data) or not head.count:
        return
    if stream.size == head.size and head.bits <= 8 * head.size:
        chunk = checked_chunk(&head, stream.start)
    if chunk == NULL or chunk.first.time <= last_sample(series).time:
        reply_error(data, BAD_CHUNK)
    if chunk != NULL:
        _append_chunk(series, chunk)


cdef Series* _load_head(Input* data, int version, Loaded* value) noexcept nogil:
    cdef Settings settings
    cdef Text text
    cdef Name name = _name(data, &value.name, &text)
    memset(&settings, 0, sizeof(settings))
    settings.retention = _number(data, INT64_MAX)
    settings.chunk_bytes = _number(data, CHUNK_BYTES_MAX)
    settings.is_plain = _number(data, COMPRESSED) == PLAIN
    _skip_numbers(data, 1)
    _double(data)
    _skip_numbers(data, 1)
    settings.policy = <int> _number(data, KEEP_SUM)
    cdef Series* series = new_series(name, settings)
    if _number(data, 1):
        set_name(&series.source, _name(data, &value.name, &text))
    if version >= IGNORE_VERSION:
        series.settings.ignored_time = _number(data, INT64_MAX)
        series.settings.ignored_value = _double(data)
    if _is_fine(data) and settings.chunk_bytes < CHUNK_BYTES_MIN:
        reply_error(data, BAD_NUMBER)
    return series


cdef bint _load(Input* data, int version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef Text name_text, text
    cdef Name name
    cdef Series* series = _load_head(data, version, value)
    cdef uint64_t count = _number(data, LABELS_MAX)
    reset_labels(series, count)
    while series.label_count < count and _is_fine(data):
        name = _name(data, &value.name, &name_text)
        append_label(series, name, _name(data, &value.text, &text))
    count = _number(data, UINT64_MAX)
    while series.rule_count < count and _is_fine(data):
        _load_rule(data, version, series, value)
    count = _number(data, UINT64_MAX)
    while count and _is_fine(data):
        _load_chunk(data, series, value)
        count -= 1
    if not _is_fine(data) or not take_end(data):
        release(&series.head)
        return False
    note_links(series)
    value.kind = VALUE
    append(&value.bytes, &series, sizeof(series))
    return True


series_type.save = _save
register_module_type(&series_type, OLDEST_VERSION, VERSION, _load)
show("TSDB-TYPE", TimeSeries)
