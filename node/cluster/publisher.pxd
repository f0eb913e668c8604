"""See publisher.pyx."""

from node.base.timetable cimport Timer
from node.cluster.link cimport BusLink, Traffic
from node.dispatch.call cimport Call
from node.dispatch.propagation cimport TurnWriter
from node.engine.core.buffer cimport Buffer


cdef class Publisher(TurnWriter):
    cdef public bint is_stale
    cdef Traffic _traffic
    cdef object _find_recipients
    cdef list _all, _shard
    cdef bytes _full_header
    cdef bint[2] _has_unsent  # for all, for the shard
    cdef Buffer _body
    cdef Timer _timer
    cdef bint _is_checking

    cdef bint publish(self, Call call, Py_ssize_t count, bint is_sharded) except -1 nogil
    cdef bint _queue(self, list links, Call call, bint is_sharded, int* asked) noexcept nogil
    cdef void _queue_header(self, BusLink link, bint is_sharded, bint wants_receipt) noexcept nogil
    cdef int _refresh(self) except -1 with gil
    cdef void _check_later(self) noexcept nogil
