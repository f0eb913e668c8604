# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A time series: an array of chunks in order of time, with its settings, labels and compaction rules.

A sample after the last is appended. Any other change decodes one chunk and encodes it again. Samples past the
retention are hidden at once, and freed when their whole chunk is past it.

A series knows the name of its key: files have it, and the index of labels and the rules need it. Whatever stores
a value under a key calls `notify_stored`.
"""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX
from libc.string cimport memcpy, memmove, memset

from node.engine.core.crc16 cimport slot_of
from node.engine.core.memory cimport Progress, allocate, allocate_movable, defragmented, free, resized
from node.engine.core.records cimport big_value, is_big, key_bytes, key_of
from node.engine.key_links cimport count_cross_slot_links
from node.engine.timeseries.buckets cimport NO_TIME, begin_bucket
from node.engine.timeseries.chunks cimport Tail, append_like, append_sample, chunk_memory, double_from, fitted, new_chunk, read_samples
from node.engine.timeseries.labels cimport add_label, defragment_label, drop_label, is_same, label_bytes, label_name, label_value

cdef enum:
    FREED_CHUNKS = 1024  # in one step
    EDIT_BITS = 256  # more than a gap needs: two times, a value and two windows


cdef bint is_series(const char* record) noexcept nogil:
    return is_big(record) and big_value(record).type == &series_type


cdef Series* series_in(const char* record) noexcept nogil:
    return <Series*> big_value(record)


cdef Series* new_series(Name name, Settings settings) noexcept nogil:
    cdef Series* series = <Series*> memset(allocate(sizeof(Series)), 0, sizeof(Series))
    series.head.type, series.head.owners, series.settings = &series_type, 1, settings
    set_name(&series.name, name)
    return series


# Labels


cdef void reset_labels(Series* series, size_t capacity) noexcept nogil:
    """Drops all labels, and makes space for so many."""
    while series.label_count:
        series.label_count -= 1
        drop_label(&series.labels[series.label_count])
    free(series.labels)
    series.labels = <Label*> allocate(capacity * sizeof(Label)) if capacity else NULL


cdef void append_label(Series* series, Name name, Name value) noexcept nogil:
    add_label(&series.labels[series.label_count], series, name, value)
    series.label_count += 1


cdef Name value_of_label(const Series* series, Name name) noexcept nogil:
    cdef size_t at
    for at in range(series.label_count):
        if is_same(label_name(&series.labels[at]), name):
            return label_value(&series.labels[at])
    return Name(NULL, 0)


# Its name, and its links to other series: see rules.pyx


cdef void set_name(Name* name, Name text) noexcept nogil:
    """Makes `name` a copy of `text`."""
    free(<void*> name.start)
    name[0] = text
    if text.start != NULL:
        name.start = <const char*> memcpy(allocate(text.size + 1), text.start, text.size)


cdef Rule* add_rule(Series* series, Name target, Grid grid, int aggregator) noexcept nogil:
    series.rules = <Rule*> resized(series.rules, (series.rule_count + 1) * sizeof(Rule))
    cdef Rule* rule = &series.rules[series.rule_count]
    series.rule_count += 1
    rule.target.start, rule.grid, rule.aggregator, rule.start = NULL, grid, aggregator, NO_TIME
    set_name(&rule.target, target)
    begin_bucket(&rule.bucket, Sample(NO_TIME, 0), 0)
    return rule


cdef void drop_rule(Series* series, Rule* rule) noexcept nogil:
    free(<void*> rule.target.start)
    series.rule_count -= 1
    memmove(rule, rule + 1, (series.rules + series.rule_count - rule) * sizeof(Rule))


cdef void note_links(Series* series) noexcept nogil:
    """To be called after a change to its name, its source or its rules."""
    cdef int slot = slot_of(series.name.start, series.name.size)
    cdef bint crosses = series.source.start != NULL and slot_of(series.source.start, series.source.size) != slot
    cdef size_t at
    for at in range(series.rule_count):
        crosses |= slot_of(series.rules[at].target.start, series.rules[at].target.size) != slot
    if crosses != series.crosses_slots:
        count_cross_slot_links(1 if crosses else -1)
        series.crosses_slots = crosses


cdef bint _links_other_slots(const char* record) noexcept nogil:
    return series_in(record).crosses_slots


cdef void _drop_links(Series* series) noexcept nogil:
    while series.rule_count:
        drop_rule(series, &series.rules[series.rule_count - 1])
    set_name(&series.source, Name(NULL, 0))
    note_links(series)


cdef void _stored(const char* record) noexcept nogil:
    """Gives a series the name of its key. It loses its links if that name is new."""
    if not is_same(series_in(record).name, Name(key_of(record), key_bytes(record))):
        set_name(&series_in(record).name, Name(key_of(record), key_bytes(record)))
        _drop_links(series_in(record))


# Samples


cdef Sample last_sample(const Series* series) noexcept nogil:
    """Returns the newest sample. Its time is NO_TIME if the series is empty."""
    if not series.chunk_count:
        return Sample(NO_TIME, 0)
    cdef const Chunk* chunk = series.chunks[series.chunk_count - 1]
    return Sample(chunk.tail.time, double_from(chunk.tail.value))


cdef int64_t oldest_time(const Series* series) noexcept nogil:
    """The lowest time within the retention."""
    return max(last_sample(series).time - series.settings.retention, 0) if series.settings.retention else 0


cdef size_t chunk_from(const Series* series, int64_t time) noexcept nogil:
    """The index of the first chunk that does not end before `time`; `chunk_count` if there is none."""
    cdef size_t low = 0, high = series.chunk_count, middle
    while low < high:
        middle = (low + high) // 2
        if series.chunks[middle].tail.time < time:
            low = middle + 1
        else:
            high = middle
    return low


cdef void insert_chunk(Series* series, size_t index, Chunk* chunk) noexcept nogil:
    if not series.chunk_count & (series.chunk_count - 1):  # the capacity is the next power of two, or more
        series.chunks = <Chunk**> resized(series.chunks, max(2 * series.chunk_count, <size_t> 1) * sizeof(Chunk*))
    memmove(series.chunks + index + 1, series.chunks + index, (series.chunk_count - index) * sizeof(Chunk*))
    series.chunks[index] = chunk
    series.chunk_count += 1
    series.count += chunk.count


cdef void _drop_chunks(Series* series, size_t first, size_t end) noexcept nogil:
    cdef size_t at
    if first < end:
        for at in range(first, end):
            series.count -= series.chunks[at].count
            free(series.chunks[at])
        _close_gap(series, first, end)


cdef void _close_gap(Series* series, size_t first, size_t end) noexcept nogil:
    memmove(series.chunks + first, series.chunks + end, (series.chunk_count - end) * sizeof(Chunk*))
    series.chunk_count -= end - first


cdef size_t _encode(
    Series* series, size_t index, const Sample* samples, size_t count, size_t each, size_t chunk_bytes, const Chunk* model
) noexcept nogil:
    """Inserts chunks of up to `each` samples at `index`; returns the index after them. `model`: see `append_like`."""
    cdef size_t at = 0, bit = 0
    cdef Tail tail
    cdef Chunk* chunk
    while at < count:
        chunk = new_chunk(samples[at], chunk_bytes, series.settings.is_plain)
        at += 1
        while at < count and chunk.count < each and append_like(&chunk, samples[at], model, &bit, &tail):
            at += 1
        insert_chunk(series, index, fitted(chunk))
        index += 1
    return index


cdef size_t _encode_evenly(
    Series* series, size_t first, const Sample* samples, size_t count, size_t chunk_bytes, const Chunk* model
) noexcept nogil:
    """A chunk that overflows is split in the middle, so that more late samples do not get a chunk each."""
    cdef size_t end = _encode(series, first, samples, count, count, chunk_bytes, model)
    if end != first + 2:
        return end
    _drop_chunks(series, first, end)
    return _encode(series, first, samples, count, (count + 1) // 2, chunk_bytes, model)


cdef void _replace_chunk(Series* series, size_t index, const Sample* samples, size_t count, size_t edits) noexcept nogil:
    """`edits` counts the samples that are new or changed, and the gaps.

    One edit can leave all later values with a wider window. They then keep their old windows.
    """
    cdef Chunk* old = series.chunks[index]
    cdef size_t chunk_bytes = max(<size_t> series.settings.chunk_bytes, old.size)  # TS.ALTER may have lowered it
    series.count -= old.count
    _close_gap(series, index, index + 1)
    cdef size_t at, bits = 0, end = _encode_evenly(series, index, samples, count, chunk_bytes, NULL)
    for at in range(index, end):
        bits += series.chunks[at].bits
    if bits > old.bits + edits * EDIT_BITS and not old.is_plain:
        _drop_chunks(series, index, end)
        _encode_evenly(series, index, samples, count, chunk_bytes, old)
    free(old)


cdef Sample* _decoded(const Chunk* chunk, size_t spare) noexcept nogil:
    """Space for `spare` samples, followed by those of the chunk. The caller frees it."""
    cdef Sample* samples = <Sample*> allocate((spare + chunk.count) * sizeof(Sample))
    read_samples(chunk, INT64_MAX, samples + spare)
    return samples


cdef size_t _sample_from(const Sample* samples, size_t count, int64_t time) noexcept nogil:
    """The index of the first that is not before `time`."""
    while count and samples[count - 1].time >= time:
        count -= 1
    return count


cdef bint _resolve(double* stored, double value, int policy) noexcept nogil:
    """Applies the duplicate policy; False if it refuses the value."""
    if policy <= BLOCK or (policy >= KEEP_MIN and (isnan(stored[0]) != 0) != (isnan(value) != 0)):
        return False
    if policy == KEEP_SUM:
        stored[0] += value
    elif policy == KEEP_LAST or (policy == KEEP_MIN and value < stored[0]) or (policy == KEEP_MAX and value > stored[0]):
        stored[0] = value
    return True


cdef void _merge(Series* series, size_t index, Late* late, size_t count, int policy) noexcept nogil:
    """Merges samples into a chunk."""
    cdef Sample* samples = _decoded(series.chunks[index], count)
    cdef size_t at, merged = 0, old = count, end = count + series.chunks[index].count
    cdef bint has_changed = False
    for at in range(count):
        late[at].is_refused, late[at].is_adjacent = False, at > 0
        while old < end and samples[old].time <= late[at].sample.time:
            samples[merged], late[at].is_adjacent = samples[old], False
            merged, old = merged + 1, old + 1
        if merged and samples[merged - 1].time == late[at].sample.time:
            late[at].is_refused = not _resolve(&samples[merged - 1].value, late[at].sample.value, policy)
        else:
            samples[merged] = late[at].sample
            merged += 1
        has_changed |= not late[at].is_refused
    if has_changed:
        memmove(samples + merged, samples + old, (end - old) * sizeof(Sample))
        _replace_chunk(series, index, samples, merged + end - old, count)
    free(samples)


cdef void put_late(Series* series, Late* late, size_t count, int policy) noexcept nogil:
    """Stores samples that are sorted by time, and encodes each affected chunk once."""
    cdef size_t index, size
    while count:
        index, size = chunk_from(series, late.sample.time), 1
        while size < count and late[size].sample.time <= series.chunks[index].tail.time:
            size += 1
        _merge(series, index, late, size, policy)
        late, count = late + size, count - size


cdef bint put_sample(Series* series, Sample sample, int policy) noexcept nogil:
    """Stores a sample. False if there is a sample with that time, and `policy` refuses another."""
    cdef Late late = Late(series, sample, 0, False, False)
    if sample.time <= last_sample(series).time:
        put_late(series, &late, 1, policy)
        return not late.is_refused
    if series.chunk_count and append_sample(&series.chunks[series.chunk_count - 1], sample):
        series.count += 1
    else:
        insert_chunk(series, series.chunk_count, new_chunk(sample, series.settings.chunk_bytes, series.settings.is_plain))
    if series.settings.retention and series.chunks[0].tail.time < oldest_time(series):
        _drop_chunks(series, 0, chunk_from(series, oldest_time(series)))
    return True


cdef void _remove_within(Series* series, size_t index, int64_t low, int64_t high) noexcept nogil:
    cdef size_t count = series.chunks[index].count
    cdef Sample* samples = _decoded(series.chunks[index], 0)
    cdef size_t first = _sample_from(samples, count, low), end = first
    while end < count and samples[end].time <= high:
        end += 1
    if first < end:
        memmove(samples + first, samples + end, (count - end) * sizeof(Sample))
        _replace_chunk(series, index, samples, count - (end - first), 1)
    free(samples)


cdef size_t remove_samples(Series* series, int64_t low, int64_t high) noexcept nogil:
    """Removes those from `low` to `high`, both included; returns how many."""
    cdef size_t before = series.count, first = chunk_from(series, low), end = chunk_from(series, high)
    if low > high:
        return 0
    if end < series.chunk_count and series.chunks[end].first.time <= high:
        _remove_within(series, end, low, high)
    if first < end:
        _drop_chunks(series, first + 1, end)
        _remove_within(series, first, low, high)
    return before - series.count


# The type's functions


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return series_in(record).count


cdef size_t series_bytes(const Series* series) noexcept nogil:
    cdef size_t at, total = sizeof(Series) + series.name.size + series.source.size
    for at in range(series.chunk_count):
        total += sizeof(Chunk*) + chunk_memory(series.chunks[at])
    for at in range(series.label_count):
        total += label_bytes(&series.labels[at])
    for at in range(series.rule_count):
        total += sizeof(Rule) + series.rules[at].target.size
    return total


cdef size_t _bytes(const Value* value, size_t _samples) noexcept nogil:
    return series_bytes(<const Series*> value)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const Series* series = <const Series*> value
    cdef Series* other = new_series(series.name, series.settings)
    cdef Rule* rule
    cdef size_t at, size
    for at in range(series.chunk_count):
        size = chunk_memory(series.chunks[at])
        insert_chunk(other, at, <Chunk*> memcpy(allocate_movable(size), series.chunks[at], size))
    reset_labels(other, series.label_count)
    for at in range(series.label_count):
        append_label(other, label_name(&series.labels[at]), label_value(&series.labels[at]))
    for at in range(series.rule_count):
        rule = add_rule(other, series.rules[at].target, series.rules[at].grid, series.rules[at].aggregator)
        rule.start, rule.bucket = series.rules[at].start, series.rules[at].bucket
    set_name(&other.source, series.source)
    note_links(other)
    return &other.head


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    cdef Series* series = <Series*> value
    reset_labels(series, 0)
    _drop_links(series)
    _drop_chunks(series, series.chunk_count - min(series.chunk_count, <size_t> FREED_CHUNKS), series.chunk_count)
    if series.chunk_count:
        return True
    free(series.chunks)
    free(series.rules)
    free(<void*> series.name.start)
    free(series)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef Series* series = <Series*> value
    if progress.chunk < series.chunk_count:
        series.chunks[progress.chunk] = <Chunk*> defragmented(series.chunks[progress.chunk])
        progress.chunk += 1
    elif progress.item < series.label_count:
        defragment_label(&series.labels[progress.item])
        progress.item += 1
    else:
        return False
    return True


series_type.name = b"TSDB-TYPE"
series_type.encoding = _encoding
series_type.length = _length
series_type.bytes = _bytes
series_type.copy = _copy
series_type.free = _free
series_type.defragment = _defragment
series_type.stored = _stored
series_type.links_other_slots = _links_other_slots
