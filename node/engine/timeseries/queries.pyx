# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The engine's part of the queries by label: finding this node's series, and reducing groups of them.

`node.commands.timeseries` has the commands. It gathers what each node has found, and builds the reply.

A query starts from the filter that the fewest series in the index pass. A hit counts if its key in the client's
database holds that very series. Once the first step has done enough work, it only lists the other names for later steps.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.math cimport NAN
from libc.stdint cimport int64_t
from libc.stdlib cimport qsort
from libc.string cimport memchr, memcpy, memset, strlen

from node.engine.command cimport called, engine_handler, run_args
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.index cimport Index, add_new, close_index, is_indexed, open_index
from node.engine.core.memory cimport allocate, free
from node.engine.replies cimport reply_map
from node.engine.request cimport Key, Request
from node.engine.timeseries.buckets cimport (
    NO_TIME, SUM, TWA, Bucket, add_samples, aggregate, aggregator_name, aggregator_named, begin_bucket,
)
from node.engine.timeseries.chunks cimport Sample
from node.engine.timeseries.common cimport (
    has_too_many_empty, name_in, parse_range, reply_label, reply_labels, reply_last, reply_name, reply_row, reply_rows,
    reply_text,
)
from node.engine.timeseries.labels cimport Label, Name, Pair, find_pair, is_same, label_name, next_pair
from node.engine.timeseries.ranges cimport Range, Rows, View, close_rows, next_row, open_rows
from node.engine.timeseries.rules cimport has_expired, stored_series, view_of
from node.engine.timeseries.value cimport Series, value_of_label

from node.base.errors import CommandError

cpdef enum Shape:  # what a query wants of each series
    NAME
    LAST_SAMPLE  # its entry in the reply of TS.MGET
    ROWS  # its entry in the reply of TS.MRANGE
    SAMPLES  # as `reduced` takes them
    LABEL_NAMES  # a row for each, with the name as its group
    LABEL_VALUE  # that of the label to group by

cdef enum:
    FILTERS_MAX = 256
    GROUP_COPIES = 8  # of a group's label, on its way into the reply
    STEP_WORK = 1 << 18  # in bytes of the reply
    SERIES_WORK = 512
    LABEL_WORK = 128
    SAMPLE_WORK = 4


cdef struct Filter:
    Name label
    bint is_negated
    bint has_values  # else it asks whether the label is missing
    Index values
    size_t series_count  # that have one of the values


cdef struct Query:  # its arguments are: a reducer, a label to group by, a range with its options, selected labels, filters
    Shape shape
    bint is_reverse, with_labels, excludes_empty
    int selected_at, filters_at
    Buffer found  # a `Found` for each series
    size_t work
    Buffer deferred  # names, each after its size
    Name resumed  # what is left of those in a later step
    int64_t reduced_count  # rows of the group so far


cdef struct Found:
    Name key, group
    int slot
    size_t end  # of its part of the reply


cdef struct Ranked:
    Sample sample
    size_t rank  # keeps the order of the series among samples with one time


cdef enum:
    REDUCER_AT = 0
    GROUP_AT = 1
    RANGE_AT = 2

cdef Query _query  # queries run alone


# Filters


cdef void _add_value(Filter* filter, Name value) noexcept nogil:
    cdef const Pair* pair
    if add_new(&filter.values, value.start, value.size) and (pair := find_pair(filter.label, value)) != NULL:
        filter.series_count += pair.count


cdef bint _parse_filter(Request request, Name text, Filter* filter) noexcept nogil:
    """Parses `label=value`, `label=(value,…)` or `label=`, or the same with `!=`. If it succeeds, `values` must be closed."""
    cdef const char* at = <const char*> memchr(text.start, c"=", text.size)
    cdef const char* end = text.start + text.size
    cdef const char* comma
    cdef size_t count = 1, number
    filter.is_negated = at != NULL and at > text.start and (at - 1)[0] == c"!"
    if at == NULL or at - filter.is_negated == text.start or (at + 1 < end and at[1] == c"(" and text.start[text.size - 1] != c")"):
        return request.reply_error(b"ERR TSDB: failed parsing labels")
    filter.label, filter.series_count = Name(text.start, at - filter.is_negated - text.start), 0
    at += 1
    filter.has_values = at < end
    if at < end and at[0] == c"(":
        at, end = at + 1, end - 1
        for number in range(<size_t> (end - at)):
            count += at[number] == c","
    if not request.has_memory(64 * count):
        return False
    open_index(&filter.values, count)
    while count > 1:
        comma = <const char*> memchr(at, c",", end - at)
        _add_value(filter, Name(at, comma - at))
        at, count = comma + 1, count - 1
    _add_value(filter, Name(at, end - at))
    return True


cdef bint _passes(const Series* series, const Filter* filters, int count) noexcept nogil:
    cdef const Filter* filter
    cdef Name value
    cdef int at
    for at in range(count):
        filter = &filters[at]
        value = value_of_label(series, filter.label)
        if value.start == NULL:
            if filter.has_values != filter.is_negated:
                return False
        elif (filter.has_values and is_indexed(&filter.values, value.start, value.size)) == filter.is_negated:
            return False
    return True


# Finding series


cdef void _reply_wanted_labels(Request request, const Series* series) noexcept nogil:
    cdef int arg
    if _query.with_labels:
        reply_labels(request, series)
        return
    reply_map(request, _query.filters_at - _query.selected_at, 1)
    for arg in range(_query.selected_at, _query.filters_at):
        reply_label(request, name_in(request, arg), value_of_label(series, name_in(request, arg)))


cdef void _reply_aggregators(Request request, const Range* wanted) noexcept nogil:
    cdef int at
    reply_text(request, b"%1\r\n$11\r\naggregators\r\n")
    request.reply_length(c"*", wanted.aggregator_count)
    for at in range(wanted.aggregator_count):
        request.reply_bulk(aggregator_name(wanted.aggregators[at]), strlen(aggregator_name(wanted.aggregators[at])))


cdef void _reply_entry(Request request, View view, Range* wanted) noexcept nogil:
    cdef size_t start = request.out_bytes
    reply_text(request, b"*3\r\n" if request.version == 2 else b"")
    reply_name(request, view.series.name)
    if request.version == 3:
        request.reply_length(c"*", 2 if _query.shape == LAST_SAMPLE else 3)
    _reply_wanted_labels(request, view.series)
    if _query.shape == LAST_SAMPLE:
        reply_last(request, view)
        return
    if request.version == 3:
        _reply_aggregators(request, wanted)
    if not reply_rows(request, view, wanted) and _query.excludes_empty and not request.is_cut:
        request.drop_reply(start)


cdef void _reply_samples(Request request, View view, Range* wanted) noexcept nogil:
    cdef Sample sample
    cdef Rows rows
    open_rows(&rows, view, wanted)
    while not request.is_cut and next_row(&rows) and not has_too_many_empty(request, wanted):
        sample = Sample(rows.time, rows.values[0])
        request.reply(<const char*> &sample, sizeof(sample))
    close_rows(&rows)


cdef inline bint _has_worked_enough(Request request) noexcept nogil:
    return _query.work + request.out_bytes >= STEP_WORK


cdef void _add_found(Request request, Found found) noexcept nogil:
    if request.has_memory(GROUP_COPIES * found.group.size):
        found.end = request.out_bytes
        append(&_query.found, &found, sizeof(found))
        _query.work += found.group.size


cdef void _take(Request request, const Series* series, Range* wanted) noexcept nogil:
    cdef Key key
    cdef Found found
    cdef size_t at, size = series.name.size
    if stored_series(request, &key, series.name) != series or has_expired(request, &key):
        return
    if _has_worked_enough(request):
        append(&_query.deferred, &size, sizeof(size))
        append(&_query.deferred, key.name, key.size)
        return
    _query.work += <size_t> SERIES_WORK + (SAMPLE_WORK * series.count if _query.shape in (ROWS, SAMPLES) else 0)
    found.key, found.slot, found.group = series.name, key.slot, Name(b"", 0)
    if _query.shape == LABEL_NAMES:
        for at in range(series.label_count):
            found.group = label_name(&series.labels[at])
            _add_found(request, found)
        _query.work += LABEL_WORK * series.label_count
        return
    if _query.shape in (SAMPLES, LABEL_VALUE):
        found.group = value_of_label(series, name_in(request, GROUP_AT))
        if found.group.start == NULL:
            return
    if _query.shape == SAMPLES:
        _reply_samples(request, view_of(request, series, wanted.wants_latest), wanted)
    elif _query.shape in (LAST_SAMPLE, ROWS):
        _reply_entry(request, view_of(request, series, wanted.wants_latest), wanted)
    _add_found(request, found)


cdef bint _is_first_of_name(const Label* label) noexcept nogil:
    """A series may have several labels with one name. Only the first counts."""
    cdef const Label* earlier = (<const Series*> label.owner).labels
    while earlier < label and not is_same(label_name(earlier), label_name(label)):
        earlier += 1
    return earlier == label


cdef void _take_labelled(Request request, Range* wanted) noexcept nogil:
    """Takes every series that has labels, where the walk meets the first of them."""
    cdef size_t bucket = 0, position = 0
    cdef const Pair* pair
    cdef const Label* label
    while not request.error.size and (pair := next_pair(&bucket, &position)) != NULL:
        label = pair.first
        while label != NULL and not request.error.size:
            if label == (<const Series*> label.owner).labels:
                _take(request, <const Series*> label.owner, wanted)
            label = label.next


cdef void _take_all(Request request, const Filter* filters, int count, Range* wanted) noexcept nogil:
    cdef const Filter* best = NULL
    cdef const Pair* pair
    cdef const Label* label
    cdef size_t at
    for at in range(<size_t> count):
        if filters[at].has_values and not filters[at].is_negated and (best == NULL or filters[at].series_count < best.series_count):
            best = &filters[at]
    if best == NULL:
        request.reply_error(b"ERR TSDB: please provide at least one matcher")
        return
    for at in range(best.values.mask + 1):
        if best.values.cells[at].text != NULL:
            pair = find_pair(best.label, Name(best.values.cells[at].text, best.values.cells[at].size))
            label = NULL if pair == NULL else pair.first
            while label != NULL and not request.error.size:
                if _passes(<const Series*> label.owner, filters, count) and _is_first_of_name(label):
                    _take(request, <const Series*> label.owner, wanted)
                label = label.next


cdef void _take_deferred(Request request, const Filter* filters, int count, Range* wanted) noexcept nogil:
    cdef const Series* series
    cdef size_t size
    cdef Key key
    while _query.resumed.size and not request.error.size and not _has_worked_enough(request):
        memcpy(&size, _query.resumed.start, sizeof(size))
        series = stored_series(request, &key, Name(_query.resumed.start + sizeof(size), size))
        _query.resumed = Name(_query.resumed.start + sizeof(size) + size, _query.resumed.size - sizeof(size) - size)
        if series != NULL and _passes(series, filters, count):
            _take(request, series, wanted)


cdef int _parse_reducer(Request request, const Range* wanted) noexcept nogil:
    """Parses the reducer; 0 if the request is refused."""
    cdef int reducer = aggregator_named(request.argv[REDUCER_AT], request.sizes[REDUCER_AT])
    if not reducer or reducer == TWA:
        return request.reply_error(b"ERR TSDB: Invalid reducer type")
    if wanted.aggregator_count > 1:
        return request.reply_error(b"ERR TSDB: GROUPBY cannot be used with several aggregators")
    return reducer


cdef int _find(Request request) noexcept nogil:
    cdef int parsed = 0, count = request.argc - _query.filters_at
    cdef Range wanted
    cdef size_t at
    if count > FILTERS_MAX:
        return request.reply_error(b"ERR TSDB: a query takes at most 256 filters")
    if not parse_range(request, RANGE_AT, _query.selected_at, &wanted):
        return 0
    if _query.shape == SAMPLES and not _parse_reducer(request, &wanted):
        return 0
    wanted.is_reverse = _query.is_reverse
    cdef Filter* filters = <Filter*> allocate((count + 1) * sizeof(Filter))
    while parsed < count and _parse_filter(request, name_in(request, _query.filters_at + parsed), &filters[parsed]):
        parsed += 1
    if parsed == count and _query.resumed.size:
        _take_deferred(request, filters, count, &wanted)
    elif not count and _query.shape in (LABEL_NAMES, LABEL_VALUE):
        _take_labelled(request, &wanted)
    elif parsed == count:
        _take_all(request, filters, count, &wanted)
    for at in range(<size_t> parsed):
        close_index(&filters[at].values)
    free(filters)
    return 0


# Groups


cdef int _compare(const void* one, const void* other) noexcept nogil:
    cdef const Ranked* first = <const Ranked*> one
    cdef const Ranked* second = <const Ranked*> other
    if first.sample.time != second.sample.time:
        return -1 if (first.sample.time < second.sample.time) != _query.is_reverse else 1
    return -1 if first.rank < second.rank else first.rank > second.rank


cdef int _reduce(Request request) noexcept nogil:
    """The samples of all series are the last argument."""
    cdef size_t at, total = request.sizes[request.argc - 1] // sizeof(Sample)
    cdef Range wanted
    cdef Bucket bucket
    cdef double value
    cdef int reducer = parse_range(request, RANGE_AT, request.argc - 1, &wanted) and _parse_reducer(request, &wanted)
    if not reducer or not request.has_memory(2 * total * sizeof(Ranked)):
        return 0
    cdef Ranked* ranked = <Ranked*> allocate((total + 1) * sizeof(Ranked))
    for at in range(total):
        memcpy(&ranked[at].sample, request.argv[request.argc - 1] + at * sizeof(Sample), sizeof(Sample))
        ranked[at].rank = at
    qsort(ranked, total, sizeof(Ranked), _compare)
    at = 0
    while at < total and _query.reduced_count < wanted.count:
        time = ranked[at].sample.time
        begin_bucket(&bucket, Sample(NO_TIME, 0), 0)
        while at < total and ranked[at].sample.time == time:
            add_samples(&bucket, &ranked[at].sample, 1, False)
            at += 1
        value = NAN if reducer == SUM and not bucket.count else aggregate(&bucket, reducer, Sample(NO_TIME, 0), 0)
        reply_row(request, time, &value, 1)
        _query.reduced_count += 1
    free(ranked)
    return 0


# For Python


_finding, _reducing = engine_handler(_find), engine_handler(_reduce)


def find_series(client, query, Shape shape, bytes names not None, size_t offset):
    """Reads a step's share of the series that a `LabelQuery` selects, as (key, slot, group, content). Raises CommandError.

    The content is empty for a series that EXCLUDEEMPTY leaves out. Also returns the `names` and the `offset` for the next
    step, which at first are empty and 0.
    """
    cdef list argv = [query.reducer, query.group_label, *query.range], rows = []
    cdef const Found* found
    cdef size_t at, start = 0
    memset(&_query, 0, sizeof(_query))
    _query.resumed = Name(<const char*> names + offset, len(names) - offset)
    _query.shape, _query.is_reverse, _query.with_labels = shape, query.is_reverse, query.with_labels
    _query.excludes_empty = query.excludes_empty
    _query.selected_at, _query.filters_at = len(argv), len(argv) + len(query.selected_labels)
    called.only_reads = True
    cdef Request request = run_args(_finding, client, argv + query.selected_labels + query.filters)
    try:
        if request.error.size:
            raise CommandError(request.error.start[:request.error.size])
        for at in range(_query.found.size // sizeof(Found)):
            found = <const Found*> _query.found.start + at
            content = PyBytes_FromStringAndSize(request.out + start, found.end - start)
            if not at or found.key.start != (found - 1).key.start:
                key = found.key.start[:found.key.size]
            rows.append((key, found.slot, found.group.start[:found.group.size], content))
            start = found.end
        if _query.deferred.size:
            return rows, _query.deferred.start[:_query.deferred.size], 0
        return rows, names, len(names) - _query.resumed.size
    finally:
        close(&_query.deferred)
        close(&_query.found)
        request.forget_reply()


def reduced(client, query, bytes samples not None, int64_t earlier):
    """Encodes the rows of a group for some of its SAMPLES, and counts them with the `earlier` ones. Raises CommandError."""
    _query.is_reverse, _query.reduced_count = query.is_reverse, earlier
    rows = _reducing(client, [query.reducer, query.group_label, *query.range, samples])
    return rows, _query.reduced_count
