"""See reservations.pyx."""

from libc.stdint cimport int64_t

from node.base.state cimport ServerState
from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.dispatch.call cimport Call
from node.registry.command cimport RESERVE, CommandIndex


cdef enum:
    BUCKETS = 256
    WRITES_SLOT = 0x8000  # in an entry of `_RESERVE SLOTS`


cdef struct Grant:  # a reservation; its slots follow it
    Grant* next  # in its bucket
    int64_t client_id  # negative once it is detached
    int64_t origin_id  # of its link
    int64_t since_ms, lease_ms
    int slot_count  # one for each key
    bint writes, is_batch, is_kept, has_moving_keys
    bint is_prepared


cdef struct Envelope:  # what `unwrap` has taken off a `_PART`
    const char* argv[2]
    size_t sizes[2]
    const char* encoded


cdef class Reservations:
    cdef ServerState _state
    cdef ClientTable _clients
    cdef object _timers
    cdef Grant* _granted[BUCKETS]  # by client ID
    cdef int _granted_count, _detached_count
    cdef int64_t _last_detached_id
    cdef public object parts  # the `PreparedParts`; None outside a cluster
    cdef readonly dict prepared  # by its link's ID: the part that it has prepared, until its EXEC or DISCARD
    cdef int* _batched  # like `ServerState.reserved`, for batches; NULL before the first reservation
    cdef bytearray _batched_memory
    cdef dict _moving_keys  # by client ID: its keys in slots that were not simply served
    cdef dict _waiting  # by client, oldest first
    cdef dict _fences  # by client: what is left of the lease
    cdef set _sealed  # the clients whose fences are sealed
    cdef long arrivals  # of keys from other nodes, while there may have been a fence
    cdef list _interrupted  # clients whose EXEC waits for the end of a slow script, or for a suspended slot
    cdef readonly set suspended_slots  # see `Router.suspend`
    cdef bint _was_used  # since the last tick

    cdef int admit(self, Call call, int flags) except -1 nogil
    cdef int _queue(self, Call call, int flags, bint keeps_order) except -1 with gil
    cdef int retried(self, client) except -1
    cdef bint may_grant(self) noexcept nogil
    cdef bint may_keep(self) noexcept nogil
    cdef int grant(self, Call call, int64_t lease_ms, bint writes, bint is_exclusive, bint is_kept) except -1 nogil
    cdef int admit_part(self, Call call, const Envelope* envelope, int verdict) except -1 nogil
    cdef int _reserve_part(self, Call call, const Envelope* envelope) except -1 nogil
    cdef int serve_batch(self, Call call) except -1 nogil
    cdef bint has_batch(self, Client client) noexcept nogil
    cdef bint covers(self, Call call) except -1 nogil
    cdef int conclude(self, Call call) except -1 nogil
    cdef bytes prepare(self, Call call, int64_t lease_ms)
    cdef int _end(self, int64_t client_id) except -1 nogil
    cdef int _wake(self) except -1


cdef bint waits_for_reservation(Client client) noexcept nogil
cdef bint has_prepared(Reservations reservations, Client client) except -1 nogil
cdef int refuse_part(Call call) except -1 nogil
cdef bint is_valid_part(Call call, CommandIndex commands) noexcept nogil
cdef void unwrap(Call call, Envelope* envelope) noexcept nogil


cdef inline bint is_for_batch(Call call) noexcept nogil:
    return call.command.identity == RESERVE and call.client.transaction == NULL and call.arg_is(1, b"slots")


cdef inline bint reserves_for_writing(Call call) noexcept nogil:
    return call.arg_is(1, b"write")


cdef inline bint reserves_watched_keys(Call call) noexcept nogil:
    return call.client.watched.count and call.arg_is(1, b"read")
