"""See syncer.pyx."""

from libc.stdint cimport int64_t

from node.base.parallel cimport Mutex
from node.base.platform cimport Alarm

cdef extern from "<pthread.h>" nogil:
    ctypedef struct Condition "pthread_cond_t":
        pass


cdef struct Position:  # in the log and in the replication stream: see buffer.pyx
    int64_t fed, offset


cdef struct Progress:
    Position synced
    int error  # errno of a sync that has failed
    bint is_busy  # a sync is running or wanted
    int64_t started_ns  # of the running one, or 0
    int64_t ended_ns, took_ns  # of the last one


cdef class Syncer:
    cdef Mutex _running  # held for a whole sync
    cdef Mutex _lock  # for the next four lines
    cdef Condition _asked
    cdef Position _wanted
    cdef Progress _progress
    cdef int _fd, _retired_count, _is_wanted, _is_slowed, _is_stopped
    cdef Alarm _alarm
    cdef readonly list retired
    cdef object _faults

    cdef void ask(self, int fd, Position position) noexcept nogil
    cdef Progress take_progress(self) noexcept nogil
    cdef Progress progress(self) noexcept nogil
    cdef int _sync(self) except -1 nogil
    cdef int _finish_retired(self, int count, int error) except -1 with gil
