"""When to check hashes whose fields expire: see field_expiry.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.engine.keyspace.partition cimport Table


cdef extern from *:
    """
    #define shoal_borrowed(held) ((PyObject *) (held))
    """
    PyObject* _borrowed "shoal_borrowed"(object held) nogil


cdef struct Due:
    int64_t ms
    uint64_t hashed  # of the key


cdef class FieldExpiries:
    cdef readonly Table at  # key to Unix time in milliseconds
    cdef Due* _heap
    cdef size_t _size
    cdef size_t _capacity

    cdef void put(self, const char* key, size_t size, uint64_t hashed, int64_t expire_at_ms) noexcept nogil
    cdef bint remove(self, const char* key, size_t size, uint64_t hashed) noexcept nogil
    cdef void _push(self, int64_t ms, uint64_t hashed) noexcept nogil
    cdef void _reserve(self, size_t capacity) noexcept nogil
    cdef void _sink(self, size_t at) noexcept nogil
    cdef void _pop(self) noexcept nogil
    cdef void _refill(self) noexcept nogil
    cdef char* _top(self) noexcept


cdef inline void put_expiry(object expiries, const char* key, size_t size, uint64_t hashed, int64_t expire_at_ms) noexcept nogil:
    """Calls `FieldExpiries.put` on an untyped object, without needing the GIL."""
    (<FieldExpiries> _borrowed(expiries)).put(key, size, hashed, expire_at_ms)


cdef inline void take_expiry(object expiries, const char* key, size_t size, uint64_t hashed) noexcept nogil:
    (<FieldExpiries> _borrowed(expiries)).remove(key, size, hashed)
