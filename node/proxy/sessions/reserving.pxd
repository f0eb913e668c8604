"""See reserving.pyx."""

from node.proxy.forwarding.rounds cimport Step
from node.proxy.forwarding.routing cimport Routing
from node.proxy.forwarding.splitting cimport Part


cdef enum Progress:
    UNASKED
    ASKED
    ANSWERED


cdef class Reserving


cdef class Claim:
    cdef Reserving _attempt  # while it is asked
    cdef Part part
    cdef bytes _requests
    cdef int _reply_count
    cdef Progress _progress
    cdef bint _may_wait
    cdef list replies  # None if the link was lost

    cdef int _ask(self, Reserving attempt) except -1
    cdef int _release(self, Reserving attempt) except -1


cdef class Reserving(Step):
    cdef Routing _session
    cdef bytes _discard
    cdef bint _is_kept, _is_in_order, _has_conflict
    cdef list claims
    cdef Claim failed  # the first that was refused or lost; or None

    cdef int add(self, Part part, bytes requests, int reply_count) except -1
    cdef int _advance(self) except -1
    cdef void _count_conflict(self) noexcept
    cdef int release(self) except -1


cdef Reserving new_reserving(Routing session, bytes discard, bint is_kept, bint is_in_order)
