"""Compaction rules: see rules.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request
from node.engine.timeseries.chunks cimport Sample
from node.engine.timeseries.labels cimport Name
from node.engine.timeseries.ranges cimport View
from node.engine.timeseries.value cimport Late, Rule, Series


cdef Series* stored_series(Request request, Key* key, Name name) noexcept nogil
cdef bint has_expired(Request request, const Key* key) noexcept nogil
cdef Rule* rule_for(const Series* series, Name target) noexcept nogil
cdef Series* target_of(Request request, Key* key, const Series* series, const Rule* rule) noexcept nogil
cdef Series* source_of(Request request, const Series* series, bint removes) noexcept nogil
cdef void prune_links(Request request, Series* series) noexcept nogil

cdef bint stays_in_buckets(const Series* series, int64_t time) noexcept nogil
cdef void compact_added(Request request, Series* series, Sample sample, bint is_last) noexcept nogil
cdef void compact_late(Request request, Series* series, const Late* late, size_t count) noexcept nogil
cdef void compact_removed(Request request, Series* series, int64_t low, int64_t high) noexcept nogil
cdef View view_of(Request request, const Series* series, bint wants_latest) noexcept nogil
