"""See changes.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.buffer cimport Buffer


cdef struct Removal:  # followed by the key, padded to a multiple of 8 bytes
    uint64_t hashed
    size_t size
    int db
    int reason  # EXPIRED or EVICTED: see node.engine.core.lazyfree


cdef class Changes:
    cdef Buffer removals
    cdef public list log, expired, rewritten
    cdef public Py_ssize_t expired_logged
    cdef readonly dict parts
    cdef readonly list sinks, on_flush
    cdef public int64_t total
    cdef public bint records_new, records_replaced, records_parts
    cdef public object on_missed

    cdef void removed(self, int db, const char* key, size_t size, uint64_t hashed, int reason) noexcept nogil
    cpdef clear(self)


cdef inline const Removal* next_removal(const Removal* removal) noexcept nogil:
    return <const Removal*> (<const char*> (removal + 1) + (removal.size + 7 & ~<size_t> 7))
