"""See guard.pyx."""

from libc.stdint cimport int64_t

from node.base.atomics cimport peek_int, peek_int64
from node.engine.keyspace.slots cimport SLOTS

cdef extern from "<stdint.h>":
    const int64_t LATEST "INT64_MAX"  # as an offset: that of the last change, once the log is drained

cdef enum:
    NO_OFFSET = -1
    ALL_SLOTS = SLOTS

cdef enum DataAccess:
    NO_ACCESS
    READS
    WRITES


cdef class ReplyGuard:
    cdef readonly bint is_on, has_record
    cdef public bint awaits_replicas  # writes do, whether or not it is on
    cdef readonly int64_t visible_offset
    cdef public int64_t lease_until_ms, renew_from_ms
    cdef public object on_lease_wanted
    cdef const int64_t* data_offset  # the stream's; without a record, the append-only file's `fed`
    cdef int64_t* changed_at  # by slot, and for ALL_SLOTS; NULL until it is first on
    cdef int64_t last_change  # the highest of them, apart from LATEST
    cdef int marking_threads  # those that have set some to LATEST
    cdef int64_t _asked_ms

    cdef int64_t use_lease(self) except -1 nogil

    cdef inline int64_t offset_of(self, int slot) noexcept nogil:
        """At least the offset of the slot's last change. While all are visible, it avoids a cache miss in the table."""
        cdef int64_t last_change = LATEST if peek_int(&self.marking_threads) else peek_int64(&self.last_change)
        if last_change <= peek_int64(&self.visible_offset):
            return last_change
        return max(peek_int64(&self.changed_at[slot]), peek_int64(&self.changed_at[<int> ALL_SLOTS]))
