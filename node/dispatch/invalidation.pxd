"""Invalidation messages for CLIENT TRACKING: see invalidation.pyx."""

from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.tracked_keys cimport TrackedKeys
from node.engine.request cimport Change


cdef class Invalidation:
    cdef readonly TrackedKeys keys
    cdef readonly dict clients  # all tracking clients, by id
    cdef readonly dict audiences  # by prefix
    cdef list _lengths  # the distinct prefix lengths
    cdef dict _changed  # audiences with pending invalidations, by prefix
    cdef dict _all_clients
    cdef public object on_failure  # gets an exception in broadcasting, and all tracking clients
    cdef public Py_ssize_t keys_max  # maximum number of tracked keys; 0: no limit
    cdef public object on_too_many  # called when `keys_max` is exceeded

    cdef bint concerns(self, const Change* change) except -1
    cpdef bint has_too_many(self) noexcept
    cdef int key_changed(self, bytes key, by) except -1
    cdef int _record(self, bytes key, by) except -1
    cdef int remember(self, Call call) except -1
    cdef int broadcast(self) except -1
    cdef int _broadcast(self, dict changed) except -1
    cdef int _notify(self, Client client, bytes push) except -1
