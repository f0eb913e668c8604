"""See snapshot_waits.pyx."""

from cpython.object cimport PyObject

from node.dispatch.call cimport Call


cdef struct AwaitedKey:  # valid as long as the request
    PyObject* db
    const char* name
    size_t size


cdef bint find_awaited_key(Call call, AwaitedKey* key) except -1 nogil
