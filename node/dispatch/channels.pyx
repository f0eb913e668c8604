# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Who is subscribed to what on this node, and the delivery of published messages to them.

Each channel, pattern and shard channel has an audience: the subscribed clients, in subscription order. A
message is encoded once, and queued for the whole audience at once.

Shard channels belong to slots. When this node loses a slot, the subscribers of its shard channels are
unsubscribed and notified (`leave_slots`).
"""

from node.client.modes cimport Subscriptions
from node.dispatch.call cimport append_bulk, append_length
from node.engine.core.buffer cimport append, clear, close
from node.engine.core.crc16 cimport slot_of

cdef tuple _SUBSCRIBED = (b"subscribe", b"psubscribe", b"ssubscribe")  # by Kind
cdef tuple _UNSUBSCRIBED = (b"unsubscribe", b"punsubscribe", b"sunsubscribe")


cdef class Channels:
    """`by_slot` has the audiences of the shard channels in each slot. `queued` counts this turn's messages.

    `forward(channel, message, is_sharded)` sends a message that was published here to the other nodes of a
    cluster; it is None outside one.
    """

    def __init__(self, ClientTable clients not None):
        self.by_channel, self.by_pattern, self.by_slot, self.patterns, self.clients = {}, {}, {}, Patterns(), clients

    def __dealloc__(self):
        close(&self._message)

    # Subscriptions

    cdef int subscribe(self, Client client, Kind kind, bytes name, Buffer* confirmations) except -1:
        cdef dict audiences = self.by_channel if kind == CHANNEL else self.by_pattern
        if client.subscriptions is None:
            client.subscriptions, client.has_state = Subscriptions.__new__(Subscriptions), True
            self.subscriber_count += 1
        if kind == SHARD_CHANNEL:
            audiences = self.by_slot.setdefault(slot_of(name, len(name)), {})
        elif kind == PATTERN and name not in audiences:
            self.patterns.add(name)
        (<dict> audiences.setdefault(name, {}))[client] = _names(client, kind)[name] = None
        return _confirm(confirmations, client, kind, _SUBSCRIBED[<int> kind], name)

    cdef int unsubscribe(self, Client client, Kind kind, bytes name, Buffer* confirmations) except -1:
        cdef Subscriptions subscriptions = client.subscriptions
        cdef dict audience, audiences = self.by_channel if kind == CHANNEL else self.by_pattern
        if subscriptions is not None and name in _names(client, kind):
            if kind == SHARD_CHANNEL:
                audiences = self.by_slot[slot_of(name, len(name))]
            audience = audiences[name]
            del audience[client], _names(client, kind)[name]
            if not audience:
                del audiences[name]
                if kind == PATTERN:
                    self.patterns.remove(name)
                elif kind == SHARD_CHANNEL and not audiences:
                    del self.by_slot[slot_of(name, len(name))]
            if not (subscriptions.channels or subscriptions.patterns or subscriptions.shard_channels):
                client.subscriptions = None
                self.subscriber_count -= 1
        return _confirm(confirmations, client, kind, _UNSUBSCRIBED[<int> kind], name)

    cdef int unsubscribe_all(self, Client client, Kind kind, Buffer* confirmations) except -1:
        for name in (client.subscriptions is not None and list(_names(client, kind))) or (None,):
            self.unsubscribe(client, kind, name, confirmations)
        return 0

    def forget(self, Client client not None):
        """Ends all subscriptions of a client without confirmations, on RESET or disconnect."""
        if client.subscriptions is not None:
            self.unsubscribe_all(client, CHANNEL, NULL)
            self.unsubscribe_all(client, PATTERN, NULL)
            self.unsubscribe_all(client, SHARD_CHANNEL, NULL)

    def leave_slots(self, is_ours):
        """Ends subscriptions to shard channels in slots that we do not own, and notifies the clients."""
        cdef Client client
        for slot in [slot for slot in self.by_slot if not is_ours(slot)]:
            for channel, audience in list(self.by_slot[slot].items()):
                for client in list(audience):
                    self._message.size = 0
                    self.unsubscribe(client, SHARD_CHANNEL, channel, &self._message)
                    client.push_bytes(self._message.start, self._message.size)

    # Messages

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


cdef dict _names(Client client, Kind kind):
    if kind == SHARD_CHANNEL:
        return client.subscriptions.shard_channels
    return client.subscriptions.channels if kind == CHANNEL else client.subscriptions.patterns


cdef int _confirm(Buffer* out, Client client, Kind kind, bytes event, bytes name) except -1:
    """Channels and patterns are counted together, and shard channels by themselves. `out` may be NULL."""
    cdef Subscriptions mine = client.subscriptions
    cdef size_t count = 0
    if out == NULL:
        return 0
    if mine is not None:
        count = len(mine.shard_channels) if kind == SHARD_CHANNEL else len(mine.channels) + len(mine.patterns)
    append_length(out, c"*" if client.reply_version == 2 else c">", 3)
    append_bulk(out, event, len(event))
    if name is not None:
        append_bulk(out, name, len(name))
    elif client.reply_version == 2:
        append(out, b"$-1\r\n", 5)
    else:
        append(out, b"_\r\n", 3)
    append_length(out, c":", count)
    return 0
