"""Trimming streams: see trimming.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request
from node.engine.streams.ids cimport StreamId
from node.engine.streams.value cimport Stream

cdef enum:
    # Trimming strategies of XADD and XTRIM
    NOT_TRIMMED = 0
    MAXLEN = 1
    MINID = 2

    # How deletion treats an entry that groups still refer to
    NOT_SAID = 0  # the same as KEEPREF
    KEEPREF = 1  # deleted, but stays pending
    DELREF = 2  # deleted, and no longer pending
    ACKED = 3  # deleted only if every group has acknowledged it


cdef struct Trimming:
    int strategy
    StreamId below  # of MINID
    int64_t length  # of MAXLEN
    bint is_rough  # `~`: only whole nodes are removed, so extra entries may stay
    bint has_limit
    int64_t limit  # maximum entries removed with `~`; 0: unlimited
    int references


cdef bint read_references(Request request, int arg, int* references) noexcept nogil
cdef void begin_trimming(Trimming* trimming) noexcept nogil
cdef bint read_trimming(Request request, int* arg, Trimming* trimming) noexcept nogil
cdef bint check_trimming(Request request, Trimming* trimming) noexcept nogil
cdef bint has_memory_to_trim(Request request, const Stream* stream, const Trimming* trimming) noexcept nogil
cdef int64_t trim(Request request, Key* key, const Trimming* trimming, bint propagates) noexcept nogil
cdef void rewrite_bound(Request request, const Stream* stream, const Trimming* trimming) noexcept nogil
