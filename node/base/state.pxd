"""See state.pyx."""

from libc.stdint cimport uint32_t

from node.base.atomics cimport peek_int


cpdef enum StateFlag:
    LOADING = 0x1
    ASYNC_LOADING = 0x2  # a snapshot is loaded beside the data, which is still served
    PAUSED = 0x4
    BUSY = 0x8  # a script has run for longer than busy-reply-threshold
    STALE = 0x10  # a replica without its primary, and replica-serve-stale-data is no
    REPLICA = 0x20  # and read-only
    FEW_REPLICAS = 0x40
    DURABLE = 0x80  # replies to writes wait for replicas
    OUT_OF_MEMORY = 0x100
    SAVE_FAILED = 0x200
    AOF_FAILED = 0x400
    IMPORT_MODE = 0x800
    SLOTS_HELD = 0x1000
    MAXMEMORY = 0x2000
    ALL_PAUSED = 0x4000  # with PAUSED: not only writes
    REPLICA_BEHIND = 0x8000  # so writes do not run in parallel
    SLOTS_RESERVED = 0x10000  # see node.dispatch.reservations
    SNAPSHOTTING = 0x20000  # writes may have to wait: see node.dispatch.snapshot_waits
    READS_PAUSED = 0x40000  # with PAUSED: also commands that read data

cdef enum:
    RESERVED_FOR_WRITING = -1


cdef class ServerState:
    cdef readonly int flags
    cdef public Py_ssize_t memory_limit_bytes, memory_alarm_bytes  # see node.memory.eviction
    cdef public bint is_eviction_due
    cdef uint32_t* holds  # by slot; NULL unless SLOTS_HELD
    cdef Py_ssize_t _hold_count
    cdef int* reserved  # by slot: RESERVED_FOR_WRITING, or the number of readers; NULL before the first reservation

    cdef int begin_reserving(self) except -1

    cdef inline bint is_reserved(self, int slot, bint writes) noexcept nogil:
        """Whether a read or a write has to wait for a transaction across shards."""
        if not self.flags & SLOTS_RESERVED:
            return False
        return peek_int(&self.reserved[slot]) != 0 if writes else peek_int(&self.reserved[slot]) == RESERVED_FOR_WRITING
