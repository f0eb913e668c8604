"""Serialises and loads values of any type in RDB format: see value.pyx."""

from libc.stdint cimport uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.files.reading cimport Input
from node.engine.core.limits cimport Limits
from node.engine.core.values cimport Loaded, Saving

cdef enum:
    STRING_CODE = 0
    CODE_MAX = 19  # the highest type code of Redis 7.0
    PORTABLE_VERSION = 10  # the RDB version of Redis 7.0
    FOOTER_BYTES = 10


cdef struct Content:  # a record's value, as `new_record` takes it
    int kind
    const char* start
    size_t size


cdef bint is_large(const char* record) noexcept nogil
cdef int save_value(const char* record, Saving* to) noexcept nogil
cdef int payload_version(int code, int reader) noexcept nogil
cdef void append_footer(Buffer* payload, int reader) noexcept nogil
cdef void close_saving(Saving* to) noexcept nogil

cdef bint is_version(uint64_t version) noexcept nogil
cdef bint is_valkeys_version(uint64_t version) noexcept nogil
cdef bint is_known(int code) noexcept nogil
cdef bint load_value(Input* data, int code, const Limits* limits, Loaded* value, Content* content) noexcept nogil
cdef void drop_content(const Content* content) noexcept nogil
cdef void close_loaded(Loaded* value) noexcept nogil
cdef int code_of(int code, bint is_valkeys) noexcept nogil
