"""See reply_order.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.client.client cimport Client
from node.client.held cimport ReplyBatch
from node.client.queue cimport Queue, queue_length
from node.client.table cimport ClientTable
from node.dispatch.call cimport Call
from node.dispatch.checks cimport Forwarder


cdef class ReplyOrder(Forwarder):
    cdef readonly Client client
    cdef ClientTable _clients
    cdef int awaited  # places without a reply; the client's worker reads it without the node's lock
    cdef int on_links  # those of them whose requests are on links
    cdef Queue unsent  # the `Sent` of those whose requests wait for earlier ones: see request_order.pyx
    cdef uint64_t sent_count  # ever
    cdef size_t sent_bytes  # since none was awaited
    cdef size_t gathered_bytes  # of long replies that have arrived for the session since it last filled a place
    cdef size_t _kept_bytes  # of those that links have handed over
    cdef bint is_exclusive  # no further request begins until none is awaited
    cdef bint is_recovering  # a request was not served: all outcomes go to Python until none is in flight
    cdef ReplyBatch* write_place  # of a write that the session sends itself, and whose reply it passes on unchanged; or NULL
    cdef int64_t reads_expire_ns  # a batch of reads is repeated unless its first reply is taken by then; else 0

    cdef ReplyBatch* reserve(self, Call call) noexcept nogil
    cdef int stall(self, Call call) except -1 nogil
    cdef void end_stall(self) noexcept nogil
    cdef void keep(self, size_t size) noexcept nogil
    cdef void _forget_gathered(self) noexcept nogil
    cdef void flush_soon(self) noexcept nogil
    cdef void _answered(self) noexcept nogil
    cdef bint have_reads_expired(self) noexcept nogil
    cdef int take_grant(self) except -1 nogil

    cdef inline bint has_in_flight(self) noexcept nogil:
        return <size_t> self.awaited > queue_length(&self.unsent)


cdef class Place:
    cdef ReplyBatch* batch

    cpdef fill(self, bytes reply)


cdef inline void* order_of(const ReplyBatch* place) noexcept nogil:
    """Its `ReplyOrder`; NULL if the client has gone."""
    return place.clients.interests.first.holder if place.clients.interests.count else NULL


cdef void fill(ReplyBatch* place, const char* reply, size_t size) noexcept nogil
cdef void abandon(ReplyBatch* place) noexcept nogil
