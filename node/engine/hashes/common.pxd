"""Helpers shared by the hash commands: see common.pyx."""

from libc.stdint cimport int64_t

from node.engine.hashes.value cimport next_expiry
from node.engine.request cimport Key, Request

cdef int read_hash(Request request, Key* key, int arg, int64_t* hidden_ms) noexcept nogil
cdef int find_hash(Request request, Key* key, int arg) noexcept nogil
cdef int create_hash(Request request, Key* key, const char** strings, const size_t* sizes, int count) noexcept nogil
cdef void drop_if_empty(Request request, Key* key) noexcept nogil
cdef void reindex_expiry(Request request, Key* key, int64_t before_ms) noexcept nogil
cdef void rewrite_expiry(Request request, const Key* key, int64_t expire_at_ms, int count) noexcept nogil


cdef inline void update_expiry_index(Request request, Key* key, int64_t before_ms) noexcept nogil:
    """Call this after changing fields. `before_ms` is the result of `next_expiry` before the change."""
    if next_expiry(key.record) != before_ms:
        reindex_expiry(request, key, before_ms)
