"""See channels.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.dispatch.patterns cimport Patterns
from node.engine.core.buffer cimport Buffer

cdef enum Kind:
    CHANNEL
    PATTERN
    SHARD_CHANNEL


cdef class Channels:
    cdef readonly dict by_channel, by_pattern, by_slot
    cdef readonly Patterns patterns
    cdef readonly ClientTable clients
    cdef public object forward
    cdef public Py_ssize_t queued
    cdef readonly Py_ssize_t subscriber_count
    cdef int64_t _queued_ms
    cdef Buffer _message

    cdef int subscribe(self, Client client, Kind kind, bytes name, Buffer* confirmations) except -1
    cdef int unsubscribe(self, Client client, Kind kind, bytes name, Buffer* confirmations) except -1
    cdef int unsubscribe_all(self, Client client, Kind kind, Buffer* confirmations) except -1
    cdef Py_ssize_t deliver(self, bytes channel, const char* message, size_t size, bint is_sharded) except -1
    cdef Py_ssize_t _send(self, dict audience, bytes head, bytes pattern, bytes channel, const char* message, size_t size) except -1

    cdef inline bint has_listeners(self) noexcept:
        """Whether anybody is subscribed to a channel or a pattern."""
        return len(self.by_channel) or len(self.by_pattern)
