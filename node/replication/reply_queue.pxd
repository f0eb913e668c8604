"""See reply_queue.pyx."""

from libc.stdint cimport int64_t

from node.base.clock cimport Clock
from node.client.guard cimport ReplyGuard
from node.client.held cimport ReplyBatch
from node.dispatch.propagation cimport TurnWriter
from node.net.turns cimport ReplyHolder
from node.persistence.aof.buffer cimport AofBuffer
from node.replication.links cimport Links
from node.replication.stream cimport Stream


cdef struct Batches:  # in order of time
    ReplyBatch* oldest
    ReplyBatch* newest


cdef class ReplyQueue(ReplyHolder):
    cdef Batches _writes, _reads
    cdef Batches _unsynced_writes, _unsynced_reads  # they wait only for our own file
    cdef int64_t _kept_fed  # of that file, as of its last sync that counts
    cdef public Py_ssize_t wanted, required, awaited_count
    cdef public int64_t floor_offset
    cdef readonly int64_t confirmed_offset
    cdef int64_t _stored_offset  # our own file has the changes up to here
    cdef int64_t _asked_offset  # a GETACK follows the changes up to here
    cdef public bint leads, is_short
    cdef public object timer, read_timer
    cdef public AofBuffer file
    cdef readonly ReplyGuard guard
    cdef TurnWriter _sender
    cdef Links _links
    cdef Stream _stream
    cdef Clock _clock

    cdef void advance(self) noexcept nogil
