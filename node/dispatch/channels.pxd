"""See channels.pyx."""

from libc.stdint cimport int64_t

from node.client.client cimport Client
from node.client.modes cimport Kind
from node.client.table cimport ClientTable
from node.client.topics cimport Interest, Topic, Topics, has_topics
from node.dispatch.patterns cimport Patterns
from node.engine.core.buffer cimport Buffer


cdef struct Message:
    const char* channel
    size_t channel_size
    const char* text
    size_t size


cdef class Channels:
    cdef Topics _channels, _shard_channels
    cdef Patterns _patterns
    cdef readonly ClientTable clients
    cdef public object forward
    cdef public Channels relays
    cdef public Py_ssize_t queued
    cdef readonly Py_ssize_t subscriber_count
    cdef int64_t _queued_ms
    cdef Buffer _encoded, _matching

    cdef Topics* topics(self, Kind kind) noexcept nogil
    cdef void subscribe(self, Client client, Kind kind, const char* name, size_t size, Buffer* confirmations) noexcept nogil
    cdef void unsubscribe(self, Client client, Kind kind, const char* name, size_t size, Buffer* confirmations) noexcept nogil
    cdef void unsubscribe_all(self, Client client, Kind kind, Buffer* confirmations) noexcept nogil
    cdef void _leave(self, Client client, Kind kind, Interest* interest, Buffer* confirmations) noexcept nogil
    cdef Py_ssize_t deliver(self, Message message, bint is_sharded) noexcept nogil
    cdef void deliver_event(self, Message message) noexcept nogil
    cdef Py_ssize_t _deliver(self, const Message* message, Kind kind, bint is_relayed) noexcept nogil
    cdef Py_ssize_t _send(self, const Topic* audience, Kind kind, const Message* message, bint is_relayed) noexcept nogil

    cdef inline bint has_listeners(self) noexcept nogil:
        """Whether anybody is subscribed to a channel or a pattern."""
        return (
            has_topics(&self._channels) or has_topics(&self._patterns.all)
            or has_topics(&self.relays._channels) or has_topics(&self.relays._patterns.all)
        )


cdef inline bint hears_from_primary(Client client) noexcept nogil:
    """Whether this is a replica, and the client gets its shard's events from the primary by way of a proxy link."""
    return (client.proxy is not None or client.origin_id) and client.db.policy.is_replica
