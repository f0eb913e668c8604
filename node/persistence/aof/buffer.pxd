"""See buffer.pyx."""

from libc.stdint cimport int64_t

from node.base.clock cimport Clock
from node.client.output cimport Output
from node.dispatch.propagation cimport Sink
from node.engine.keyspace.database cimport Policy
from node.persistence.aof.appender cimport Appender
from node.persistence.aof.syncer cimport Syncer


cdef class AofBuffer(Sink):
    cdef Clock _clock
    cdef Sink _stream
    cdef Policy _policy
    cdef Output _unwritten
    cdef bint _has_news  # something was fed since the last attempt to write
    cdef int64_t _stamped_s
    cdef readonly int64_t fed
    cdef public int64_t written_fed, written_offset, synced_fed, size_bytes
    cdef readonly int64_t kept_fed
    cdef int64_t _synced_offset, _kept_offset, _sync_ended_ns
    cdef public Appender appender
    cdef public str write_error, sync_error
    cdef public Syncer syncer  # None until there is a file
    cdef readonly bint syncing  # until the end of the last sync has been noticed
    cdef readonly list on_synced
    cdef public bint stamps, postpones, syncs_each_write, ignores_errors
    cdef public double sync_due_s  # monotonic time
    cdef readonly double last_stall_s
    cdef readonly int stalls  # recent writes that have waited long for the disk
    cdef public bytes position_prefix  # unless empty, each write ends with this and the stream's offset
    cdef readonly int64_t position_offset  # the last of those offsets
    cdef public bint is_position_due  # even without a change
    cdef public object before_position  # unless None, it is called first
    cdef public bytes history  # the replication id for marks; empty if the stream does not describe the data
    cdef public bint is_history_due  # the files may name another history
    cdef int64_t _counted_offset  # the last mark's offset, plus the bytes of the commands after it

    cdef int _write(self, bint force) except -1 nogil
    cdef int _append(self, size_t* written_bytes) noexcept nogil
    cdef bint write_all(self) except -1 nogil
    cdef void ask_to_sync(self) noexcept nogil
    cdef int64_t kept_offset(self) noexcept nogil
    cpdef notify_synced(self)
    cpdef int64_t synced_offset(self)
    cpdef int64_t offset_to_acknowledge(self)

    cdef inline bint is_behind(self) noexcept nogil:
        return self.appender is not None and self.written_fed != self.fed
