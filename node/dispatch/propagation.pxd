"""See propagation.pyx."""

from node.engine.core.buffer cimport Buffer


cpdef enum:  # who gets a command; the values are those of redis.set_repl
    TO_FILES = 1
    TO_REPLICAS = 2
    TO_ALL = 3


cdef class PropagationLog:
    cdef readonly list sinks, files
    cdef public int targets
    cdef public object on_failure
    cdef readonly int depth
    cdef bint is_dirty  # commands were appended since the loop last had the sinks write them
    cdef Buffer _pending
    cdef int _pending_db, _pending_targets
    cdef Buffer _unit
    cdef size_t _last  # the offset of the unit's last command
    cdef bint _is_mixed  # its commands have different targets

    cdef Buffer* open(self, int db, int targets, int count) except NULL
    cdef int close(self) except -1
    cdef int append_list(self, int db, int targets, list argv) except -1
    cdef Buffer* _pending_for(self, int db, int targets) except NULL
    cpdef int drain(self) except -1
    cpdef int end_unit(self) except -1
    cdef int _commit(self, int targets) except -1
