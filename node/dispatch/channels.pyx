# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Delivers published messages to this node's subscribers. `node.dispatch.pubsub` manages the subscriptions.

Each channel, pattern and shard channel has an audience: the subscribed clients, in subscription order. A
message is encoded once, and queued for the whole audience at once.
"""

cimport cython

from node.client.client cimport Client
from node.dispatch.call cimport append_bulk
from node.engine.buffer cimport append, clear, close
from node.engine.crc16 cimport slot_of


@cython.auto_pickle(False)
cdef class Channels:
    """`by_slot` has the audiences of the shard channels in each slot. `queued` counts this turn's messages.

    `forward(channel, message, is_sharded)` sends a message that was published here to the other nodes of a
    cluster; it is None outside one.
    """

    def __init__(self, ClientTable clients not None):
        self.by_channel, self.by_pattern, self.by_slot, self.patterns, self.clients = {}, {}, {}, Patterns(), clients

    def __dealloc__(self):
        close(&self._message)

    def receive(self, bytes channel not None, bytes message not None, bint sharded=False):
        """Delivers a message from another node."""
        try:
            self.deliver(channel, message, len(message), sharded)
        except Exception as failed:  # or one message would end every node that it reaches
            self.clients.abort(failed)

    cdef Py_ssize_t deliver(self, bytes channel, const char* message, size_t size, bint is_sharded) except -1:
        """Returns the number of receivers."""
        cdef Py_ssize_t count
        cdef dict audiences = self.by_slot.get(slot_of(channel, len(channel))) if is_sharded else self.by_channel
        head = b"*3\r\n$8\r\nsmessage\r\n" if is_sharded else b"*3\r\n$7\r\nmessage\r\n"
        count = self._send(audiences.get(channel), head, None, channel, message, size) if audiences else 0
        if self.by_pattern and not is_sharded:
            for pattern in self.patterns.match(channel):
                count += self._send(self.by_pattern[pattern], b"*4\r\n$8\r\npmessage\r\n", pattern, channel, message, size)
        if self._queued_ms != self.clients.clock.now_ms:
            self.queued, self._queued_ms = 0, self.clients.clock.now_ms
        self.queued += count
        return count

    cdef Py_ssize_t _send(self, dict audience, bytes head, bytes pattern, bytes channel, const char* message, size_t size) except -1:
        cdef Buffer* out = &self._message
        cdef Client client
        if audience is None:
            return 0
        out.size = 0
        append(out, <char*> head, len(head))
        if pattern is not None:
            append_bulk(out, pattern, len(pattern))
        append_bulk(out, channel, len(channel))
        append_bulk(out, message, size)
        for client in audience:
            out.start[0] = c"*" if client.protocol == 2 else c">"
            client.push_bytes(out.start, out.size)
        clear(out)
        return len(audience)
