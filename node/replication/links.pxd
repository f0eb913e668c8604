"""See links.pyx."""

from libc.stdint cimport int64_t

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.client.client cimport Client
from node.replication.stream cimport Stream


cdef class Link:
    cdef readonly Client client
    cdef public bint is_online, starts_on_ack, has_loaded
    cdef public int64_t ack_offset, synced_offset, ack_ms


cdef class Links


cdef class AckWaiter:
    cdef Links links  # None once it has ended
    cdef int64_t offset, count
    cdef object callback
    cdef bint is_quiet


cdef class Links:
    cdef readonly dict by_id
    cdef bint wants_ack, wants_synced_ack
    cdef dict waiters  # as a set, in order
    cdef readonly list on_ack

    cpdef ask(self, bint synced=*)
    cpdef Py_ssize_t count(self, int64_t offset) except -1
    cpdef AckWaiter wait(self, int64_t offset, int64_t count, callback)
    cdef bint end_waits(self) except -1
    cpdef int64_t acknowledged_by(self, Py_ssize_t count) except? -2


cdef class ReplyQueue:
    cdef readonly object held
    cdef public Py_ssize_t wanted, required
    cdef public bint leads, is_short
    cdef public object timer
    cdef Links _links
    cdef Stream _stream
    cdef Clock _clock
    cdef public object write_out

    cdef int acknowledged(self) except -1


cdef class Sender:
    cdef readonly Links replicas
    cdef public ReplyQueue confirmation
    cdef public int64_t offset_held_until_ms
    cdef public bint has_too_few
    cdef Stream stream
    cdef Clock _clock
    cdef Counters _stats

    cpdef bint acknowledged(self, Client client, int64_t offset, int64_t synced_offset=*) except -1
