"""Strings: see value.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request


cdef struct Text:
    const char* start
    size_t size
    void* big  # the BigString that has these bytes, or NULL
    char[20] digits  # space for an integer's text; `start` then points here
    bint is_copy  # set by `hold_text`


cdef bint is_string(const char* record) noexcept nogil
cdef bint string_at(const char* record, Text* text) noexcept nogil
cdef size_t hold_text(const char* record, Text* text) noexcept nogil
cdef void release_text(Text* text) noexcept nogil
cdef int read_string(Request request, Key* key, int arg, Text* text) noexcept nogil
cdef int find_string(Request request, Key* key, int arg, Text* text) noexcept nogil
cdef int reply_text(Request request, const Text* text, size_t offset, size_t size) noexcept nogil
cdef int64_t longest_string(Request request) noexcept nogil
cdef bint may_grow_string(Request request, const Key* key, size_t size) noexcept nogil

cdef void put_string(Request request, Key* key, const char* text, size_t size) noexcept nogil
cdef void put_bytes(Request request, Key* key, const char* text, size_t size) noexcept nogil
cdef bint compresses_at_once(Request request, size_t size) noexcept nogil
cdef void keep_integer(Request request, Key* key, int64_t value) noexcept nogil
cdef void keep_bytes(Request request, Key* key, const char* text, size_t size) noexcept nogil
cdef char* edit_string(Request request, Key* key, size_t size) noexcept nogil
