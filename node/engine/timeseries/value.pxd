"""A time series: see value.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.values cimport Type, Value
from node.engine.timeseries.buckets cimport Bucket, Grid
from node.engine.timeseries.chunks cimport Chunk, Sample
from node.engine.timeseries.labels cimport Label, Name

cdef enum:
    CHUNK_BYTES = 4096
    CHUNK_BYTES_MIN = 48
    CHUNK_BYTES_MAX = 1048576
    LABELS_MAX = 1024  # they are searched one by one

cdef enum:  # what becomes of a second sample with the same time, numbered as in files
    NO_POLICY
    BLOCK
    KEEP_LAST
    KEEP_FIRST
    KEEP_MIN
    KEEP_MAX
    KEEP_SUM


cdef struct Settings:
    int64_t retention  # 0: for ever
    int64_t ignored_time  # IGNORE
    double ignored_value
    size_t chunk_bytes
    int policy
    bint is_plain


cdef struct Rule:
    Name target
    Grid grid
    int aggregator
    int64_t start  # of the open bucket, at least 0; NO_TIME before the first sample
    Bucket bucket


cdef struct Series:
    Value head
    Chunk** chunks
    size_t chunk_count
    size_t count  # of samples, with those past the retention that are still stored
    Settings settings
    Rule* rules
    size_t rule_count
    bint crosses_slots  # its source or a target is in another slot
    Name name  # of its key
    Name source  # of the rule that it is the target of
    Label* labels
    size_t label_count


cdef struct Late:  # a sample that is not after the last of its series
    Series* series
    Sample sample
    size_t number  # among those of its request
    # Set by `put_late`
    bint is_refused
    bint is_adjacent  # no other sample lies between the previous late one and this


cdef Type series_type

cdef bint is_series(const char* record) noexcept nogil
cdef Series* series_in(const char* record) noexcept nogil
cdef Series* new_series(Name name, Settings settings) noexcept nogil
cdef size_t series_bytes(const Series* series) noexcept nogil
cdef void reset_labels(Series* series, size_t capacity) noexcept nogil
cdef void append_label(Series* series, Name name, Name value) noexcept nogil
cdef Name value_of_label(const Series* series, Name name) noexcept nogil

cdef void set_name(Name* name, Name text) noexcept nogil
cdef Rule* add_rule(Series* series, Name target, Grid grid, int aggregator) noexcept nogil
cdef void drop_rule(Series* series, Rule* rule) noexcept nogil
cdef void note_links(Series* series) noexcept nogil

cdef Sample last_sample(const Series* series) noexcept nogil
cdef int64_t oldest_time(const Series* series) noexcept nogil
cdef size_t chunk_from(const Series* series, int64_t time) noexcept nogil
cdef void insert_chunk(Series* series, size_t index, Chunk* chunk) noexcept nogil
cdef void put_late(Series* series, Late* late, size_t count, int policy) noexcept nogil
cdef bint put_sample(Series* series, Sample sample, int policy) noexcept nogil
cdef size_t remove_samples(Series* series, int64_t low, int64_t high) noexcept nogil
