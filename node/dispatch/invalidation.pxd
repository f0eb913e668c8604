"""Invalidation messages for CLIENT TRACKING: see invalidation.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.client.topics cimport Topic, Topics
from node.dispatch.call cimport Call
from node.dispatch.tracked_keys cimport TrackedKeys
from node.engine.core.buffer cimport Buffer
from node.engine.core.table cimport Table
from node.engine.request cimport Change


cdef class Invalidation:
    cdef readonly TrackedKeys keys
    cdef readonly set clients  # all that track
    cdef Topics _by_id  # those, and the ones they redirect to
    cdef Topics _prefixes
    cdef Table _changed  # in this turn and under a prefix, each with the id of its last writer
    cdef Buffer _names, _push
    cdef public Py_ssize_t keys_max  # maximum number of tracked keys; 0: no limit
    cdef public object on_too_many  # called when `keys_max` is exceeded

    cdef int remember(self, Call call) except -1 nogil
    cdef void changed(self, const Change* change, int64_t writer) noexcept nogil
    cdef void _forget(self, const char* key, size_t size, int64_t writer) noexcept nogil
    cdef void broadcast(self) noexcept nogil
    cdef void _broadcast(self, const Topic* prefix, const char** records, size_t count) noexcept nogil
    cdef size_t _encode(self, const char** records, size_t count, int64_t not_by) noexcept nogil
    cdef void* _find(self, int64_t id) noexcept nogil
    cdef void _notify(self, Client client, size_t count) noexcept nogil
