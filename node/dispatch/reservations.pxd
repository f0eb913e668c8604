"""See reservations.pyx."""

from node.base.state cimport ServerState
from node.client.table cimport ClientTable
from node.dispatch.call cimport Call


cdef class Reservations:
    cdef ServerState _state
    cdef ClientTable _clients
    cdef object _timers
    cdef dict _granted, _waiting  # by client, oldest first
    cdef dict _fences  # by client: what is left of the lease
    cdef set _sealed  # the clients whose fences are sealed
    cdef long arrivals  # of keys from other nodes, while there may have been a fence
    cdef list _interrupted  # clients whose EXEC waits for the end of a slow script, or for a suspended slot
    cdef readonly set suspended_slots  # see `Router.suspend`
    cdef bint _was_used  # since the last tick

    cdef int admit(self, Call call, int flags) except -1 nogil
    cdef int _queue(self, Call call, int flags) except -1 with gil
    cdef int retried(self, client) except -1
    cdef bint may_grant(self) noexcept
    cdef int grant(self, Call call, long lease_ms, bint is_exclusive, bint is_kept) except -1
    cdef int conclude(self, Call call) except -1 with gil
    cpdef int release(self, client) except -1
    cdef int _wake(self) except -1


cdef inline bint reserves_for_writing(Call call) noexcept nogil:
    return call.arg_is(1, b"write")


cdef inline bint reserves_watched_keys(Call call) noexcept nogil:
    return call.client.watched.count and call.arg_is(1, b"read")
