"""See propagation.pyx."""

from libc.stdint cimport int64_t

from node.base.parallel cimport CACHE_LINE_BYTES
from node.engine.core.blob cimport Blob
from node.engine.core.spliced cimport Spliced, is_empty


cpdef enum:  # who gets a command; the values are those of redis.set_repl
    TO_FILES = 1
    TO_REPLICAS = 2
    TO_ALL = 3


cdef enum:
    UNIT_COPIES = 4  # further ones, with their spare capacity: a replica of the same size must queue, keep and log a unit


cdef struct Unwritten:
    bint is_dirty  # the sinks have got commands since a loop last had them write
    int writing  # how many loops are having them write


cdef class TurnWriter:
    cdef int end_turn(self) except -1 nogil


cdef class Sink(TurnWriter):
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
    cdef Unwritten* unwritten  # shared with the workers' logs
    cdef Unwritten _unwritten
    cdef PropagationLog _original  # of a worker's log: keeps `unwritten` alive
    cdef Spliced _pending
    cdef int _pending_db, _pending_targets
    cdef Spliced _unit
    cdef size_t _last  # the offset of the unit's last entry
    cdef size_t granted_bytes  # up to this size, the unit is known to fit
    cdef bint _is_full
    cdef bint _is_mixed  # its commands have different targets
    cdef char[CACHE_LINE_BYTES] _apart  # from the next worker's

    cdef Spliced* open(self, int db, int targets, int count) except NULL nogil
    cdef int close(self) except -1 nogil
    cdef int append_list(self, int db, int targets, list argv) except -1
    cdef Spliced* _pending_for(self, int db, int targets) except NULL nogil
    cdef int drain(self) except -1 nogil
    cdef int _feed(self, const Spliced* commands) except -1 nogil
    cdef int _failed(self) except -1 with gil
    cdef bint unit_may_grow(self) noexcept nogil
    cdef int end_unit(self) except -1 nogil
    cdef void drop_unit(self) noexcept nogil
    cdef int _commit(self, int targets) except -1 nogil

    cdef inline bint has_pending(self) noexcept nogil:
        return not is_empty(&self._pending)

    cdef inline bint has_unwritten(self) noexcept nogil:
        return self.unwritten.is_dirty or self.unwritten.writing or self.has_pending()
