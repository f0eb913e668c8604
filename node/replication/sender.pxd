"""See sender.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.client.client cimport Client
from node.client.output cimport Output
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.propagation cimport TurnWriter
from node.replication.links cimport Link, Links
from node.replication.reply_queue cimport ReplyQueue
from node.replication.stream cimport Stream


cdef class Sender(TurnWriter):
    cdef readonly Links replicas
    cdef public ReplyQueue confirmation
    cdef public int64_t offset_held_until_ms
    cdef public bint has_too_few
    cdef public bint is_spill_due
    cdef public uint64_t spilled_until
    cdef uint64_t _flushed_until, _pinned_from, _pinned_until
    cdef Output _pinned  # chunks that only the pin still needs
    cdef Stream stream
    cdef Clock _clock
    cdef Counters _stats

    cdef int _send(self, bint with_next) except -1 nogil
    cdef void _free_before(self, uint64_t position) noexcept nogil
    cdef int _send_to(self, Link link, size_t new_bytes, bint with_next) except -1 nogil
    cdef PyObject* _link_of(self, Client client) noexcept nogil
    cdef bint needs_services(self, Client client) noexcept nogil
    cdef int acknowledged(self, Dispatcher dispatcher, Client client, int64_t offset, int64_t synced_offset) except -1 nogil
