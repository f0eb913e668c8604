"""See propagation.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.blob cimport Blob
from node.engine.core.spliced cimport Spliced, is_empty


cpdef enum:  # who gets a command; the values are those of redis.set_repl
    TO_FILES = 1
    TO_REPLICAS = 2
    TO_ALL = 3


cdef class Writer:
    cdef int end_turn(self) except -1 nogil


cdef class Sink(Writer):
    cdef bint is_file
    cdef int selected  # the database of the last command; -1: the next one is preceded by SELECT
    cdef public int64_t offset

    cdef int take(self, int db, const Spliced* commands) except -1 nogil
    cdef void put(self, const char* data, size_t size, Blob* blob) noexcept nogil


cdef class PropagationLog:
    cdef readonly list sinks
    cdef public int targets
    cdef public object on_failure
    cdef readonly int depth
    cdef bint* is_dirty  # the sinks have got commands since a loop last had them write; shared with the workers' logs
    cdef bint _is_dirty
    cdef PropagationLog _original
    cdef Spliced _pending
    cdef int _pending_db, _pending_targets
    cdef Spliced _unit
    cdef size_t _last  # the offset of the unit's last command
    cdef bint _is_mixed  # its commands have different targets

    cdef Spliced* open(self, int db, int targets, int count) except NULL nogil
    cdef int close(self) except -1 nogil
    cdef int append_list(self, int db, int targets, list argv) except -1
    cdef Spliced* _pending_for(self, int db, int targets) except NULL nogil
    cdef int drain(self) except -1 nogil
    cdef int _feed(self, const Spliced* commands) except -1 nogil
    cdef int _failed(self) except -1 with gil
    cdef int end_unit(self) except -1 nogil
    cdef void drop_unit(self) noexcept nogil
    cdef int _commit(self, int targets) except -1 nogil

    cdef inline bint has_unwritten(self) noexcept nogil:
        return self.is_dirty[0] or not is_empty(&self._pending)
