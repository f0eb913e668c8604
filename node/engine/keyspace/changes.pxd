"""See changes.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.base.borrowed cimport list_len
from node.base.parallel cimport THREADS_MAX, thread_number
from node.engine.core.buffer cimport Buffer

cdef enum:  # further reasons of a `Removal`
    MISSED = 16  # nothing was removed: a read found no such key
    FIELD  # an expired field of a hash, in place of a key
    FIELDS_EXPIRED  # the key of the fields before it
    EMPTIED  # follows FIELDS_EXPIRED if they were the last


cdef struct Removal:  # followed by the key, padded to a multiple of 8 bytes
    uint64_t hashed
    size_t size
    int db
    int reason  # EXPIRED or EVICTED: see node.engine.core.lazyfree


cdef class Changes:
    cdef Buffer[THREADS_MAX] _removals
    cdef public list log, expired, rewritten
    cdef public Py_ssize_t expired_logged
    cdef readonly list sinks, on_flush
    cdef public int64_t total
    cdef public bint records_new, records_replaced, records_parts, records_missed

    cdef void removed(self, int db, const char* key, size_t size, uint64_t hashed, int reason) noexcept nogil
    cpdef clear(self)

    cdef inline bint has_logged(self) noexcept nogil:
        """Whether Python code has left anything to apply."""
        return list_len(self.log) or self.rewritten is not None

    cdef inline Buffer* removals(self) noexcept nogil:
        """Those of the calling thread."""
        return &self._removals[thread_number()]


cdef inline bint is_removal(const Buffer* removals, const Removal* removal) noexcept nogil:
    """False after the last."""
    return <size_t> removal - <size_t> removals.start < removals.size


cdef inline const char* name_of(const Removal* removal) noexcept nogil:
    return <const char*> (removal + 1)


cdef inline const Removal* next_removal(const Removal* removal) noexcept nogil:
    return <const Removal*> (<const char*> (removal + 1) + (removal.size + 7 & ~<size_t> 7))
