"""See checks.pyx."""

from libc.stdint cimport int64_t

from node.base.state cimport ServerState
from node.dispatch.call cimport Call
from node.dispatch.reservations cimport Reservations

cdef enum:
    ADMITTED = 0
    REJECTED = 1  # the call has its error
    BLOCKED = 2  # the client is blocked, and the request runs again when it resumes
    RUN_ON_MAIN = 3  # a worker may not run it: the call has its `deferral`
    TAKEN = 4  # the proxy has answered it, or will
    QUEUED = 5  # the proxy leaves its other checks to the node that will run the transaction

cpdef enum SlotMark:  # in `Client.served`; 0: node.cluster.routing decides
    SERVED = 1
    MIGRATING = 2  # served if all of a request's keys are still here


cdef class Forwarder:
    cdef int admit(self, Call call) except -1 nogil
    cdef int send_unsent(self) except -1 nogil


cdef class Checks:
    cdef ServerState state
    cdef Reservations reservations
    cdef object deps, _script_flags
    cdef list _moved
    cdef bint is_clustered
    cdef int64_t _changes_seen  # when memory was last relieved

    cdef int admit(self, Call call) except -1 nogil
    cdef int ask_acl(self, Call call) except -1 nogil
    cdef int check_state(self, Call call, int flags) except -1 nogil
    cdef bint _lacks_memory(self, Call call) noexcept nogil
    cdef bint knows_permission(self, Call call) noexcept nogil
    cdef bint is_permitted(self, Call call) except -1 nogil
    cdef int flags_of(self, Call call) except -1 nogil
    cdef int route(self, Call call, int slot, bint asking) except -1 nogil
    cdef int _route_slots(self, Call call, bint asking) except -1 nogil
    cdef int _ask_router_for_each(self, Call call, bint asking) except -1 with gil
    cdef int _ask_router(self, Call call, int slot, bint asking) except -1 with gil
    cdef int _redirect(self, Call call) except -1 with gil
    cdef int _pause(self, Call call, int flags) except -1 with gil
    cdef bint _may_be_held(self, Call call) except -1 nogil
    cdef int _hold(self, Call call) except -1 with gil
    cdef int _postpone(self, Call call, block) except -1
    cdef tuple _as_one(self, Call call)


cdef bint needs_one_shard(Call call) noexcept nogil
