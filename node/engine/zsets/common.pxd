"""Helpers shared by the sorted set commands: see common.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request
from node.engine.zsets.value cimport Member, Span, BigZset

cdef enum:
    # Reply formats for members
    ALONE = 0
    WITH_SCORES = 1  # a flat list in RESP2, pairs in RESP3
    PAIRS = 2  # pairs in both versions


cdef int read_zset(Request request, Key* key, int arg) noexcept nogil
cdef int find_zset(Request request, Key* key, int arg) noexcept nogil
cdef void create_zset(Request request, Key* key, int64_t count, int64_t longest) noexcept nogil
cdef void drop_if_empty(Request request, Key* key) noexcept nogil
cdef int store_zset(Request request, int arg, BigZset* zset, const char* event) noexcept nogil
cdef bint number(Request request, int arg, double* value) noexcept nogil

cdef void reply_member(Request request, const Member* member, int form) noexcept nogil
cdef void reply_span(Request request, const char* record, Span span, bint reverse, int form) noexcept nogil
