"""See routing.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.dispatch.call cimport Call
from node.proxy.forwarding.link cimport Sent
from node.proxy.forwarding.native_links cimport ReadyLinks
from node.proxy.forwarding.owners cimport Owners
from node.proxy.forwarding.reply_order cimport ReplyOrder
from node.proxy.forwarding.splitting cimport Pieces


cdef enum:
    BITMAP_BYTES = 2048  # a bit for each slot
    AWAITED_MAX = 1024  # replies, for one client


cdef class WrittenSlots:
    cdef uint8_t[BITMAP_BYTES] _bits

    cdef inline void mark(self, int slot) noexcept nogil:
        self._bits[slot >> 3] |= 1 << (slot & 7)


cdef class EncodedRequests:
    cdef public bytes asking, untracked, multi, multi_beside_watch, exec, discard, release
    cdef public bytes reserve, part  # only their names; the latter is None if it is disabled
    cdef public bint can_reserve, may_span_slots
    cdef public int64_t timeout_ms
    cdef public int64_t grace_ms  # by which a lease outlasts the patience, in case this node stalls

    cdef int64_t patience_ms(self, int64_t wanted_ms) noexcept nogil


cdef class Routing(ReplyOrder):
    cdef Owners _owners
    cdef uint64_t _version  # of the routes by which the requests in flight left
    cdef public ReadyLinks pool
    cdef readonly EncodedRequests requests
    cdef Pieces _scatter  # None before the first request that needs it, and once the client has gone
    cdef WrittenSlots _written
    cdef public bint is_stale
    cdef readonly uint64_t tracked_requests  # whose replies the client may have cached
    cdef public bint has_hung_up  # the event loop has seen the end of the client's input
    cdef public object watch  # a `WatchedKeys` of node.proxy.sessions.transactions, until its links know that it has ended
    cdef readonly bint writes_in_rounds

    cdef PyObject* _written_slots(self) except NULL nogil
    cdef bint skips_tracking(self) noexcept nogil
    cdef bint _is_subscribing(self) except -1 with gil
    cdef bint _is_served(self, int slot) noexcept nogil
    cdef int _admit_in_transaction(self, Call call) except -1 nogil
    cdef int _end_watch(self) except -1 nogil
    cdef int _route(self, Call call, int slot) except -1 nogil
    cdef int _run_here(self, Call call, int slot) except -1 nogil
    cdef int _drop_rest(self) except -1 nogil
    cdef bint _is_full(self) noexcept nogil
    cdef PyObject* _link_for(self, int slot) except? NULL nogil
    cdef int _send(self, Sent* sent, PyObject* link) except -1 nogil
    cdef int _coordinate(self, Call call) except -1 nogil
    cdef int _plan(self, Call call) except -1 with gil
    cdef Sent* _take(self, Call call) noexcept nogil
    cdef int _serve_in_session(self, Call call) except -1 with gil
    cpdef exclusive_place(self, Call call)
