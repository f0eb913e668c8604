# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The commands that change time series and their compaction rules."""

from libc.math cimport NAN, fabs, isfinite, isnan
from libc.stdint cimport int64_t
from libc.stdlib cimport qsort
from libc.string cimport memchr, strlen

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport VALUE
from node.engine.key_links cimport leaves_to_main
from node.engine.request cimport NOT_REWRITTEN, Key, Request
from node.engine.rewriting cimport rewrite_args, rewrite_double, rewrite_option, rewrite_text
from node.engine.timeseries.buckets cimport Grid, aggregator_named
from node.engine.timeseries.chunks cimport Sample
from node.engine.timeseries.common cimport existing_series, is_time, name_in, parse_span, reply_text
from node.engine.timeseries.labels cimport Name, is_same
from node.engine.timeseries.ranges cimport Range
from node.engine.timeseries.rules cimport (
    compact_added, compact_late, compact_removed, prune_links, rule_for, source_of, stays_in_buckets, stored_series, target_of,
)
from node.engine.timeseries.value cimport (
    BLOCK, CHUNK_BYTES, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, KEEP_LAST, KEEP_SUM, LABELS_MAX, NO_POLICY, Late, Rule, Series, Settings,
    add_rule, append_label, drop_rule, is_series, last_sample, new_series, note_links, oldest_time, put_late, put_sample,
    remove_samples, reset_labels, series_in, set_name,
)

from node.registry.keyspec import key as key_at, keys
from node.registry.spec import ACCESS, DENYOOM, FAST, INSERT, RO, RW, UPDATE, WRITE, Flag, compiled

cdef enum:  # the options that only some commands have
    ENCODING = 1
    ON_DUPLICATE = 2
    TIMESTAMP = 4


cdef struct Options:
    Settings settings
    int labels, labels_end  # arguments; 0: not given
    int on_duplicate
    int timestamp  # its argument, or 0


cdef struct Outcome:  # of a sample of TS.MADD
    const char* error
    int64_t time


cdef struct Batch:  # the state of TS.MADD
    Outcome* outcomes
    Buffer late  # a `Late` for each sample that is not stored yet
    bint writes_targets  # the last series with a link was the target of a rule


cdef (const char*)[KEEP_SUM + 1] _POLICIES = [b"", b"block", b"last", b"first", b"min", b"max", b"sum"]
cdef Settings _DEFAULTS = Settings(0, 0, 0, CHUNK_BYTES, BLOCK, False)
cdef const char* NOT_A_SERIES = b"ERR TSDB: the key is not a TSDB key"
cdef const char* DUPLICATE = (
    b"ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or either current or new "
    b"value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM"
)


# Options. The functions return False if the request is refused.


cdef bint _parse_policy(Request request, int arg, int* policy) noexcept nogil:
    policy[0] = KEEP_SUM
    while policy[0] and not request.arg_is(arg, _POLICIES[policy[0]]):
        policy[0] -= 1
    return policy[0] or request.reply_error(b"ERR TSDB: Unknown DUPLICATE_POLICY")


cdef bint _parse_encoding(Request request, int arg, Settings* settings) noexcept nogil:
    """Sets no error."""
    settings.is_plain = request.arg_is(arg, b"uncompressed")
    return settings.is_plain or request.arg_is(arg, b"compressed")


cdef bint _parse_ignore(Request request, int arg, Settings* settings) noexcept nogil:
    if not parse_integer(request.argv[arg], request.sizes[arg], &settings.ignored_time) or (
        not parse_double(request.argv[arg + 1], request.sizes[arg + 1], &settings.ignored_value)
    ):
        return request.reply_error(b"ERR TSDB: Couldn't parse IGNORE")
    if settings.ignored_time < 0 or settings.ignored_value < 0:
        return request.reply_error(b"ERR TSDB: IGNORE arguments cannot be negative")
    return True


cdef bint _ends_labels(Request request, int arg, int allowed) noexcept nogil:
    """Whether an option stands where the name of a label could. redis-py sends IGNORE and ON_DUPLICATE there.

    An ordinary word is an option only if it is in capitals and has a fitting value, or if it cannot be a label.
    """
    cdef int left = request.argc - arg
    cdef bint is_capital = request.sizes[arg] > 1 and request.argv[arg][1] <= c"Z"
    cdef int64_t number
    cdef bint has_number = left > 1 and parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &number)
    cdef Settings unused
    if request.arg_is(arg, b"on_duplicate"):
        return allowed & ON_DUPLICATE
    if request.arg_is(arg, b"ignore"):
        return has_number and left > 2 and parse_double(request.argv[arg + 2], request.sizes[arg + 2], &unused.ignored_value)
    if request.arg_is(arg, b"retention") or request.arg_is(arg, b"chunk_size"):
        return is_capital and has_number
    if allowed & TIMESTAMP and request.arg_is(arg, b"timestamp"):
        return is_capital and left > 1 and (has_number or _is_now(request, arg + 1))
    if allowed & ENCODING and request.arg_is(arg, b"encoding"):
        return is_capital and left > 1 and _parse_encoding(request, arg + 1, &unused)
    if allowed & ENCODING and _parse_encoding(request, arg, &unused):
        return left == 1 or (is_capital and left % 2)
    return request.arg_is(arg, b"duplicate_policy")


cdef bint _parse_labels(Request request, int first, int allowed, Options* options) noexcept nogil:
    cdef int arg, end = first
    cdef size_t size = 0
    while end < request.argc and not _ends_labels(request, end, allowed):
        end = min(end + 2, request.argc)
    options.labels, options.labels_end = first, end
    if end - first > 2 * LABELS_MAX:
        return request.reply_error(b"ERR TSDB: a series has at most 1024 labels")
    for arg in range(first, end):
        size += request.sizes[arg]
        if (end - first) % 2 or not request.sizes[arg] or ((arg - first) % 2 and _has_list_syntax(name_in(request, arg))):
            return request.reply_error(b"ERR TSDB: Couldn't parse LABELS")
    return request.has_memory(3 * size)  # the index builds its keys in a buffer


cdef bint _has_list_syntax(Name value) noexcept nogil:
    return memchr(value.start, c",", value.size) or memchr(value.start, c"(", value.size) or memchr(value.start, c")", value.size)


cdef bint _parse_valued(Request request, int arg, int allowed, Options* options) noexcept nogil:
    """An option at `arg` with one value."""
    cdef Settings* settings = &options.settings
    cdef int64_t size
    if request.arg_is(arg, b"retention"):
        if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &settings.retention):
            return request.reply_error(b"ERR TSDB: Couldn't parse RETENTION")
        return settings.retention >= 0 or request.reply_error(b"TSDB: Couldn't parse RETENTION")
    if request.arg_is(arg, b"chunk_size"):
        if not is_time(request, arg + 1, &size) or size % 8 or not CHUNK_BYTES_MIN <= size <= CHUNK_BYTES_MAX:
            return request.reply_error(b"ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]")
        settings.chunk_bytes = size
        return True
    if request.arg_is(arg, b"duplicate_policy"):
        return _parse_policy(request, arg + 1, &settings.policy)
    if allowed & ON_DUPLICATE and request.arg_is(arg, b"on_duplicate"):
        return _parse_policy(request, arg + 1, &options.on_duplicate)
    if allowed & ENCODING and request.arg_is(arg, b"encoding"):
        return _parse_encoding(request, arg + 1, settings) or request.reply_error(b"ERR TSDB: unknown ENCODING parameter")
    if allowed & TIMESTAMP and request.arg_is(arg, b"timestamp"):
        options.timestamp = arg + 1
        return True
    return request.reply_syntax_error()


cdef bint _parse_options(Request request, int arg, int allowed, Settings before, Options* options) noexcept nogil:
    options[0] = Options(before, 0, 0, NO_POLICY, 0)
    while arg < request.argc and not request.error.size:
        if request.arg_is(arg, b"labels"):
            _parse_labels(request, arg + 1, allowed, options)
            arg = options.labels_end
        elif allowed & ENCODING and (request.arg_is(arg, b"uncompressed") or request.arg_is(arg, b"compressed")):
            _parse_encoding(request, arg, &options.settings)
            arg += 1
        elif request.arg_is(arg, b"ignore") and arg + 2 < request.argc:
            _parse_ignore(request, arg + 1, &options.settings)
            arg += 3
        elif arg + 1 < request.argc:
            _parse_valued(request, arg, allowed, options)
            arg += 2
        else:
            request.reply_syntax_error()
    return not request.error.size


# Creating


def set_defaults(int64_t retention, int64_t ignored_time, double ignored_value, size_t chunk_bytes, str policy not None):
    """Applies the directives ts-*."""
    global _DEFAULTS
    cdef int number = [_POLICIES[at].decode() for at in range(KEEP_SUM + 1)].index(policy)
    _DEFAULTS = Settings(retention, ignored_time, ignored_value, chunk_bytes, number, False)


cdef void _propagate_creation(Request request, const Options* options) noexcept nogil:
    """Propagates a TS.CREATE with all settings, because replicas may have other defaults."""
    cdef const Settings* settings = &options.settings
    cdef int label_args = options.labels_end - options.labels
    request.rewrite(13 + (label_args > 0) + label_args)
    rewrite_text(request, b"TS.CREATE")
    rewrite_args(request, 1, 2)
    rewrite_option(request, b"RETENTION", settings.retention)
    rewrite_option(request, b"CHUNK_SIZE", settings.chunk_bytes)
    rewrite_text(request, b"ENCODING")
    rewrite_text(request, b"UNCOMPRESSED" if settings.is_plain else b"COMPRESSED")
    rewrite_text(request, b"DUPLICATE_POLICY")
    rewrite_text(request, _POLICIES[settings.policy])
    rewrite_option(request, b"IGNORE", settings.ignored_time)
    rewrite_double(request, settings.ignored_value)
    if label_args:
        rewrite_text(request, b"LABELS")
        rewrite_args(request, options.labels, options.labels_end)


cdef void _set_labels(Request request, Series* series, const Options* options) noexcept nogil:
    cdef int arg
    reset_labels(series, (options.labels_end - options.labels) // 2)
    for arg in range(options.labels, options.labels_end, 2):
        append_label(series, name_in(request, arg), name_in(request, arg + 1))


cdef Series* _create(Request request, Key* key, const Options* options) noexcept nogil:
    cdef Series* series = new_series(Name(key.name, key.size), options.settings)
    _set_labels(request, series, options)
    request.put(key, VALUE, &series, sizeof(series))
    _propagate_creation(request, options)
    return series


cdef int _done(Request request, Key* key, const char* event) noexcept nogil:
    request.changed(key, c"d", event)
    return request.reply(b"+OK\r\n", 5)


cdef int create(Request request) noexcept nogil:
    cdef Options options
    cdef Key key
    if not _parse_options(request, 2, ENCODING, _DEFAULTS, &options):
        return 0
    if request.find(&key, 1):
        return request.reply_error(b"ERR TSDB: key already exists")
    _create(request, &key, &options)
    return _done(request, &key, b"ts.create")


cdef Series* _find(Request request, Key* key, int arg) noexcept nogil:
    request.find(key, arg)
    return existing_series(request, key)


cdef int alter(Request request) noexcept nogil:
    cdef Options options
    cdef Key key
    cdef Series* series = _find(request, &key, 1)
    if series == NULL or not _parse_options(request, 2, 0, series.settings, &options):
        return 0
    series.settings = options.settings
    if options.labels:
        _set_labels(request, series, &options)
    return _done(request, &key, b"ts.alter")


# Adding samples. A function that returns a text returns the error, or NULL.


cdef inline bint _is_now(Request request, int arg) noexcept nogil:
    return request.sizes[arg] == 1 and request.argv[arg][0] == c"*"


cdef const char* _parse_time(Request request, int arg, int64_t* time) noexcept nogil:
    if _is_now(request, arg):
        time[0] = request.now_ms
    elif not parse_integer(request.argv[arg], request.sizes[arg], time):
        return b"ERR TSDB: invalid timestamp"
    elif time[0] < 0:
        return b"ERR TSDB: invalid timestamp, must be a nonnegative integer"
    return NULL


cdef const char* _parse_sample(Request request, int arg, Sample* sample) noexcept nogil:
    if not parse_double(request.argv[arg + 1], request.sizes[arg + 1], &sample.value) or not isfinite(sample.value):
        if not request.arg_is(arg + 1, b"nan"):
            return b"ERR TSDB: invalid value"
        sample.value = NAN
    return _parse_time(request, arg, &sample.time)


cdef const char* _add(Request request, Key* key, Sample* sample, int policy, const char* event) noexcept nogil:
    """A sample that is ignored gets the time of the last one."""
    cdef Series* series = series_in(key.record)
    cdef const Settings* settings = &series.settings
    cdef Sample last = last_sample(series)
    if settings.policy == KEEP_LAST == policy and 0 <= last.time <= sample.time:
        if sample.time - last.time <= settings.ignored_time and fabs(sample.value - last.value) <= settings.ignored_value:
            sample.time = last.time
            return NULL
    if sample.time < last.time and sample.time < oldest_time(series):
        return b"ERR TSDB: Timestamp is older than retention"
    if not put_sample(series, sample[0], policy or _DEFAULTS.policy):  # a series of Redis Stack may have none
        return DUPLICATE
    if series.rule_count:
        compact_added(request, series, sample[0], sample.time > last.time)
    request.changed(key, c"d", event)
    return NULL


cdef void _rewrite_now(Request request) noexcept nogil:
    cdef char[20] digits
    request.rewrite_arg(digits, write_integer(digits, request.now_ms))


cdef void _rewrite_times(Request request, int first, int last) noexcept nogil:
    """Propagates the current time for `*` in every third argument from `first` to `last`."""
    cdef int arg
    request.rewrite(request.argc)
    for arg in range(request.argc):
        if first <= arg <= last and (arg - first) % 3 == 0 and _is_now(request, arg):
            _rewrite_now(request)
        else:
            request.rewrite_arg(request.argv[arg], request.sizes[arg])


cdef bint _may_add(Request request, Key* key, const Options* options, int64_t time) noexcept nogil:
    """Finds or creates the series in the first argument. False if the handler must return."""
    if not request.find(key, 1):
        _create(request, key, options)
    elif not is_series(key.record):
        return request.reply_error(NOT_A_SERIES)
    elif series_in(key.record).crosses_slots and not stays_in_buckets(series_in(key.record), time):
        return not leaves_to_main(request, 1)
    return True


cdef int add(Request request) noexcept nogil:
    cdef Options options
    cdef Sample sample
    cdef Key key
    cdef const char* error = _parse_sample(request, 2, &sample)
    if error != NULL:
        return request.reply_error(error)
    if not _parse_options(request, 4, ENCODING | ON_DUPLICATE, _DEFAULTS, &options):
        return 0
    if not _may_add(request, &key, &options, sample.time):
        return 0
    error = _add(request, &key, &sample, options.on_duplicate or series_in(key.record).settings.policy, b"ts.add")
    if error != NULL:
        return request.reply_error(error)
    if _is_now(request, 2) or request.rewritten_count != NOT_REWRITTEN:
        _rewrite_times(request, 2, 2)
    return request.reply_integer(sample.time)


cdef int _compare_late(const void* first, const void* second) noexcept nogil:
    cdef const Late* one = <const Late*> first
    cdef const Late* other = <const Late*> second
    if one.series != other.series:
        return -1 if <size_t> one.series < <size_t> other.series else 1
    if one.sample.time != other.sample.time:
        return -1 if one.sample.time < other.sample.time else 1
    return (one.number > other.number) - (one.number < other.number)


cdef void _store_late(Request request, Batch* batch) noexcept nogil:
    """Stores the samples that were put off, series by series."""
    cdef Late* late = <Late*> batch.late.start
    cdef size_t left = batch.late.size // sizeof(Late), count, stored, at
    cdef bint is_adjacent = True
    cdef Series* series
    cdef Key key
    if left:
        qsort(late, left, sizeof(Late), _compare_late)
    while left:
        series, count, stored = late.series, 1, 0
        while count < left and late[count].series == series:
            count += 1
        put_late(series, late, count, series.settings.policy)
        for at in range(count):
            if late[at].is_refused:
                batch.outcomes[late[at].number].error, is_adjacent = DUPLICATE, False
            else:
                late[stored] = late[at]
                late[stored].is_adjacent &= is_adjacent
                stored, is_adjacent = stored + 1, True
        compact_late(request, series, late, stored)
        stored_series(request, &key, name_in(request, 1 + 3 * <int> late.number))
        for _ in range(stored):
            request.changed(&key, c"d", b"ts.add")
        late, left = late + count, left - count
    batch.late.size = 0


cdef const char* _add_to_batch(Request request, Batch* batch, Key* key, Sample* sample, size_t number) noexcept nogil:
    """Like `_add`, but puts off a late sample until the order matters: to a rule's target, the retention or IGNORE."""
    cdef Series* series = series_in(key.record)
    cdef const Settings* settings = &series.settings
    cdef Late late = Late(series, sample[0], number, False, False)
    cdef bint is_target = series.source.start != NULL, ignores = settings.ignored_time != 0 or settings.ignored_value != 0
    if (is_target or series.rule_count) and is_target != batch.writes_targets:
        _store_late(request, batch)
        batch.writes_targets = is_target
    if sample.time <= last_sample(series).time - ignores and sample.time >= oldest_time(series):
        append(&batch.late, &late, sizeof(late))
        return NULL
    if settings.retention and series.chunk_count and series.chunks[0].tail.time < sample.time - settings.retention:
        _store_late(request, batch)
    return _add(request, key, sample, settings.policy, b"ts.add")


cdef int madd(Request request) noexcept nogil:
    """Each sample has its own reply. Those that fail here fail on replicas too."""
    cdef size_t number, count = request.argc // 3
    cdef const char* error
    cdef bint has_now = False
    cdef Sample sample = Sample(0, 0)
    cdef Key key
    cdef int arg
    if request.argc % 3 != 1:
        return request.reply_error(b"ERR wrong number of arguments for 'ts.madd' command")
    for arg in range(1, request.argc, 3):
        if leaves_to_main(request, arg):
            return 0
        has_now |= _is_now(request, arg + 1)
    cdef Batch batch = Batch(<Outcome*> allocate(count * sizeof(Outcome)), Buffer(NULL, 0, 0), False)
    for arg in range(1, request.argc, 3):
        error = _parse_sample(request, arg + 1, &sample)
        if error == NULL and (not request.find(&key, arg) or not is_series(key.record)):
            error = NOT_A_SERIES
        if error == NULL:
            error = _add_to_batch(request, &batch, &key, &sample, arg // 3)
        batch.outcomes[arg // 3] = Outcome(error, sample.time)
    _store_late(request, &batch)
    request.reply_length(c"*", count)
    for number in range(count):
        if (error := batch.outcomes[number].error) == NULL:
            request.reply_integer(batch.outcomes[number].time)
        else:
            reply_text(request, b"-")
            reply_text(request, error)
            reply_text(request, b"\r\n")
    free(batch.outcomes)
    close(&batch.late)
    if has_now:
        _rewrite_times(request, 2, request.argc)
    return 0


cdef void _rewrite_with_timestamp(Request request) noexcept nogil:
    cdef int arg
    request.rewrite(request.argc + 2)
    for arg in range(request.argc):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
        if arg == 2:
            request.rewrite_arg(b"TIMESTAMP", strlen(b"TIMESTAMP"))
            _rewrite_now(request)


cdef int _increase(Request request, int sign, const char* event) noexcept nogil:
    cdef Sample sample = Sample(request.now_ms, 0)
    cdef const char* error
    cdef Options options
    cdef Key key
    if not parse_double(request.argv[2], request.sizes[2], &sample.value) or not isfinite(sample.value):
        return request.reply_error(b"ERR TSDB: invalid increase/decrease value")
    if not _parse_options(request, 3, ENCODING | TIMESTAMP, _DEFAULTS, &options):
        return 0
    if options.timestamp and (error := _parse_time(request, options.timestamp, &sample.time)) != NULL:
        return request.reply_error(error)
    if not _may_add(request, &key, &options, sample.time):
        return 0
    cdef Sample last = last_sample(series_in(key.record))
    if sample.time < last.time:
        return request.reply_error(b"TSDB: timestamp must be equal to or higher than the maximum existing timestamp")
    if isnan(last.value):
        return request.reply_error(b"ERR TSDB: cannot increment/decrement NaN value")
    sample.value = last.value + sign * sample.value
    _add(request, &key, &sample, KEEP_LAST, event)
    if not options.timestamp:
        _rewrite_with_timestamp(request)
    elif _is_now(request, options.timestamp) or request.rewritten_count != NOT_REWRITTEN:
        _rewrite_times(request, options.timestamp, options.timestamp)
    return request.reply_integer(sample.time)


cdef int incrby(Request request) noexcept nogil:
    return _increase(request, 1, b"ts.incrby")


cdef int decrby(Request request) noexcept nogil:
    return _increase(request, -1, b"ts.decrby")


cdef int del_(Request request) noexcept nogil:
    """Targets keep their buckets from before the source's retention."""
    cdef Range span
    cdef Series* series
    cdef Key key
    if not parse_span(request, 2, &span) or leaves_to_main(request, 1) or (series := _find(request, &key, 1)) == NULL:
        return 0
    cdef int64_t oldest = oldest_time(series), low = max(span.low, oldest)
    cdef size_t removed = remove_samples(series, low, span.high)
    if removed:
        compact_removed(request, series, low, span.high)
        if oldest_time(series) < oldest:
            remove_samples(series, 0, oldest - 1)  # they would be within the retention again
        request.changed(&key, c"d", b"ts.del")
    return request.reply_integer(removed)


# Compaction rules


cdef bint _has_targets(Request request, const Series* series) noexcept nogil:
    cdef size_t at
    cdef Key key
    for at in range(series.rule_count):
        if target_of(request, &key, series, &series.rules[at]) != NULL:
            return True
    return False


cdef int createrule(Request request) noexcept nogil:
    cdef Grid grid = Grid(0, 0)
    cdef Key source_key, target_key
    cdef Series* source
    cdef Series* target
    if request.argc > 7:
        return request.reply_error(b"ERR wrong number of arguments for 'ts.createrule' command")
    cdef int aggregator = aggregator_named(request.argv[4], request.sizes[4])
    if not request.arg_is(3, b"aggregation") or not parse_integer(request.argv[5], request.sizes[5], &grid.duration):
        return request.reply_error(b"ERR TSDB: Couldn't parse AGGREGATION")
    if not aggregator:
        return request.reply_error(b"ERR TSDB: Unknown aggregation type")
    if grid.duration <= 0:
        return request.reply_error(b"ERR TSDB: bucketDuration must be greater than zero")
    if request.argc == 7 and not is_time(request, 6, &grid.alignment):
        return request.reply_error(b"ERR TSDB: Couldn't parse alignTimestamp")
    if is_same(name_in(request, 1), name_in(request, 2)):
        return request.reply_error(b"ERR TSDB: the source key and destination key should be different")
    if leaves_to_main(request, 1) or leaves_to_main(request, 2):
        return 0
    if (source := _find(request, &source_key, 1)) == NULL or (target := _find(request, &target_key, 2)) == NULL:
        return 0
    if source_of(request, source, True) != NULL:
        return request.reply_error(b"ERR TSDB: the source key already has a source rule")
    if source_of(request, target, True) != NULL:
        return request.reply_error(b"ERR TSDB: the destination key already has a src rule")
    if _has_targets(request, target):
        return request.reply_error(b"ERR TSDB: the destination key already has a dst rule")
    prune_links(request, source)
    prune_links(request, target)
    add_rule(source, target.name, grid, aggregator)
    set_name(&target.source, source.name)
    note_links(source)
    note_links(target)
    request.changed(&source_key, c"d", b"ts.createrule:src")
    return _done(request, &target_key, b"ts.createrule:dest")


cdef int deleterule(Request request) noexcept nogil:
    cdef Key source_key, target_key
    cdef Series* source = _find(request, &source_key, 1)
    if source == NULL:
        return 0
    cdef Rule* rule = rule_for(source, name_in(request, 2))
    cdef Series* target = NULL if rule == NULL else target_of(request, &target_key, source, rule)
    if target == NULL:
        return request.reply_error(b"ERR TSDB: compaction rule does not exist")
    target_key.name = request.argv[2]  # and not the rule's copy
    drop_rule(source, rule)
    set_name(&target.source, Name(NULL, 0))
    note_links(source)
    note_links(target)
    request.changed(&source_key, c"d", b"ts.deleterule:src")
    return _done(request, &target_key, b"ts.deleterule:dest")


_OF_SERIES = {"group": "module", "since": "1.0.0", "categories": ["timeseries"]}
_FAST = {**_OF_SERIES, "categories": ["timeseries", "fast"]}
_CHANGES = WRITE | Flag.MODULE
_GROWS = _CHANGES | DENYOOM
_UPDATES = [key_at(1, RW | UPDATE)]
_INSERTS = [key_at(1, RW | INSERT)]
_OF_RULE = [key_at(1, RO | ACCESS), key_at(2, RW | UPDATE)]
_ADDING = "O(R), R: compaction rules; a sample that is not after the last also encodes its chunk again"

compiled(
    engine_handler(create), b"TS.CREATE", "Creates an empty time series.",
    arity=-2, flags=_GROWS, keys=_INSERTS, complexity="O(L), L: labels", **_FAST,
)
compiled(
    engine_handler(alter), b"TS.ALTER", "Changes the settings of a time series, or replaces its labels.",
    arity=-2, flags=_GROWS, keys=_UPDATES, complexity="O(L), L: labels", **_OF_SERIES,
)
compiled(
    engine_handler(add), b"TS.ADD", "Adds a sample to a time series, which is created if it is missing.",
    arity=-4, flags=_GROWS, keys=_INSERTS, complexity=_ADDING, **_OF_SERIES,
)
compiled(
    engine_handler(madd), b"TS.MADD", "Adds samples to existing time series; returns a timestamp or an error for each.",
    arity=-4, flags=_GROWS, keys=[keys(1, RW | INSERT, step=3)], complexity="That of TS.ADD for each sample", **_OF_SERIES,
)
compiled(
    engine_handler(incrby), b"TS.INCRBY", "Adds a sample whose value is that of the last one plus a number.",
    arity=-3, flags=_GROWS, keys=_UPDATES, complexity=_ADDING, **_OF_SERIES,
)
compiled(
    engine_handler(decrby), b"TS.DECRBY", "Adds a sample whose value is that of the last one minus a number.",
    arity=-3, flags=_GROWS, keys=_UPDATES, complexity=_ADDING, **_OF_SERIES,
)
compiled(
    engine_handler(del_), b"TS.DEL", "Removes the samples between two times; returns how many were removed.",
    arity=4, flags=_CHANGES, keys=_UPDATES, complexity="O(N), N: chunks", **{**_OF_SERIES, "since": "1.6.0"},
)
compiled(
    engine_handler(createrule), b"TS.CREATERULE", "Makes a time series write aggregates of its future samples to another.",
    arity=-6, flags=_CHANGES | FAST, keys=_OF_RULE, complexity="O(R), R: compaction rules", **_OF_SERIES,
)
compiled(
    engine_handler(deleterule), b"TS.DELETERULE", "Removes a compaction rule.",
    arity=3, flags=_CHANGES, keys=_OF_RULE, complexity="O(R), R: compaction rules", **_FAST,
)
