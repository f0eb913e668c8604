# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a primary does for its replicas in every turn: it sends the stream, takes their acknowledgements, and
releases the replies that waited for them. `ReplyQueue` and `Sender` are the bases of classes in Python that have
the rest.
"""

from libc.string cimport memset, strlen

from node.base.borrowed cimport list_item, list_len
from node.client.held cimport release_batch
from node.client.output cimport OutputCursor, copy_output, move_output, output_as_bytes
from node.client.queue cimport enqueue
from node.client.topics cimport Interest
from node.engine.core.buffer cimport append

cdef const char* _GETACK = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"
# Asks replicas to fsync first. redis-server ignores the last argument.
cdef const char* _GETACK_SYNCED = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$3\r\nAOF\r\n"


cdef class HeldReplies:
    """The replies to the writes of one turn, for Python code, which must `release` or `fail` them."""

    cdef ReplyBatch* _batch
    cdef readonly int64_t offset

    def __dealloc__(self):
        if self._batch != NULL:  # the node is being freed
            release_batch(self._batch)

    def release(self):
        """Lets the replies go, each after the output that its client holds before it."""
        _release(self._batch)
        self._batch = NULL

    def fail(self, bytes error not None):
        """Like `release`, with `error` in place of each successful write's reply; returns how many."""
        cdef int writes = self._batch.writes
        append(&self._batch.replacement, <char*> error, len(error))
        self.release()
        return writes


cdef HeldReplies _for_python(ReplyBatch* batch):
    cdef HeldReplies replies = HeldReplies.__new__(HeldReplies)
    replies._batch, replies.offset = batch, batch.offset
    return replies


cdef void _release(ReplyBatch* batch) noexcept nogil:
    cdef const Interest* each = batch.clients.interests.first
    while each != NULL:
        (<Client> each.holder).schedule()
        each = each.next
    release_batch(batch)


cdef class ReplyQueue(ReplyHolder):
    """Queues the replies that wait for replicas.

    See node.replication.confirmation.WriteConfirmation, which keeps the public attributes up to date.
    """

    def __init__(self, Links links not None, Stream stream not None, Clock clock not None):
        self._links, self._stream, self._clock, self.leads = links, stream, clock, True

    def __dealloc__(self):
        while self._oldest != NULL:
            release_batch(ReplyQueue._take(self))

    cdef int hold(self, ReplyBatch* batch) except -1 nogil:
        """Holds the replies of the ending turn, or releases them at once if there is nothing to wait for."""
        if not (self.wanted and self.leads):
            with gil:
                self.cannot_confirm(_for_python(batch))  # we still could when the turn started
            return 0
        if not self.file.write_all():  # after a restart without these writes, replicas would drop them too
            with gil:
                self.not_written(_for_python(batch), self.file.write_error)
            return 0
        batch.offset, batch.since_ms = self._stream.data_offset, self._clock.steady()
        if not self.required or self._links.acknowledged_by(self.required) >= batch.offset:
            _release(batch)
            return 0
        self._links.wants_ack = True
        (&self._oldest if self._oldest == NULL else &self._newest.next)[0] = batch
        self._newest = batch
        if self.timer is None:
            with gil:
                self.watch_time()
        return 0

    cdef ReplyBatch* _take(self) noexcept nogil:
        cdef ReplyBatch* batch = self._oldest
        self._oldest = batch.next
        return batch

    cdef void acknowledged(self) noexcept nogil:
        cdef int64_t offset = self._links.acknowledged_by(self.wanted) if self._oldest != NULL and self.wanted else -1
        while offset >= 0 and self._oldest != NULL and self._oldest.offset <= offset:
            _release(self._take())

    @property
    def oldest_ms(self):
        """Since when the oldest replies are held; None if there are none."""
        return None if self._oldest == NULL else self._oldest.since_ms

    def take_held(self, latest_ms=None):
        """Removes the replies that are held since `latest_ms` or longer, or all, and returns them in order."""
        cdef list taken = []
        while self._oldest != NULL and (latest_ms is None or self._oldest.since_ms <= latest_ms):
            taken.append(_for_python(self._take()))
        return taken


cdef class Sender(TurnWriter):
    """Sends the stream to the replicas in every turn.

    See node.replication.primary.Primary. While `offset_held_until_ms` is ahead, nothing is added to the stream: a failover
    compares offsets. `has_too_few` says that writes are refused for lack of replicas.
    """

    def __init__(self, Links replicas not None, Stream stream not None, Clock clock not None, Counters stats not None):
        self.replicas, self.stream, self._clock, self._stats = replicas, stream, clock, stats

    @property
    def offset_held(self):
        return self._clock.steady() < self.offset_held_until_ms

    def flush(self, *, bint with_next=False):
        """Sends what was fed to the replicas, as the end of a turn does. With `with_next`, it may wait for more."""
        self._send(with_next)

    cdef int end_turn(self) except -1 nogil:
        return self._send(False)

    cdef int _send(self, bint with_next) except -1 nogil:
        cdef const char* ask = _GETACK_SYNCED if self.replicas.wants_synced_ack else _GETACK
        cdef Py_ssize_t at
        if self.replicas.wants_ack and self._clock.steady() >= self.offset_held_until_ms:
            if self.stream.is_produced:
                self.stream.put(ask, strlen(ask), NULL)
            self.replicas.wants_ack = self.replicas.wants_synced_ack = False
        if not self.stream.unsent.size:
            return 0
        cdef Output data = self.stream.unsent
        memset(&self.stream.unsent, 0, sizeof(Output))
        try:
            for at in range(list_len(self.replicas.all) - 1, -1, -1):  # one that is closed leaves the list
                self._send_to(<Link> list_item(self.replicas.all, at), &data, with_next)
        finally:
            move_output(&data, NULL, data.size)
        return 0

    cdef int _send_to(self, Link link, const Output* data, bint with_next) except -1 nogil:
        cdef OutputCursor cursor = OutputCursor(data.consumed, NULL, 0)
        if not link.is_online or link.starts_on_ack:
            with gil:
                self.keep_for(link, output_as_bytes(data))
            return 0
        self._stats.replication_output_bytes += data.size
        if with_next:
            with gil:
                link.client.send_with_next(output_as_bytes(data))
        elif link.client.is_connected:
            copy_output(data, &cursor, &link.client.output, data.size)
        if link.client.output.size:  # ahead of the replies that acknowledge these writes
            enqueue(&link.client.main_loop.replicas, <void*> link.client)
        return 0

    cdef PyObject* _link_of(self, Client client) noexcept nogil:
        """NULL if it is not a replica."""
        cdef Py_ssize_t at
        for at in range(list_len(self.replicas.all) if client.is_replica else 0):
            if (<Link> list_item(self.replicas.all, at)).client is client:
                return list_item(self.replicas.all, at)
        return NULL

    cdef bint needs_services(self, Client client) noexcept nogil:
        """Whether more than the waiting replies and clients depend on this client's next acknowledgement."""
        cdef PyObject* link = self._link_of(client)
        return link != NULL and (
            not (<Link> link).has_loaded or (<Link> link).starts_on_ack or list_len(self.replicas.on_ack) or self.has_too_few
            or self.confirmation.is_short
        )

    cdef int acknowledged(self, Dispatcher dispatcher, Client client, int64_t offset, int64_t synced_offset) except -1 nogil:
        """Handles REPLCONF ACK; `synced_offset` is its FACK, what the replica has on disk."""
        cdef PyObject* link = self._link_of(client)
        if link == NULL:
            return 0
        (<Link> link).ack_offset = max((<Link> link).ack_offset, offset)
        (<Link> link).synced_offset = max((<Link> link).synced_offset, synced_offset)
        (<Link> link).ack_ms = self._clock.steady()
        self.replicas.ack_count += 1
        self.confirmation.acknowledged()
        if self.needs_services(client):
            with gil:
                dispatcher.call_service(self.heard_from, (<Link> link,))
        self.replicas.end_waits()
        return 0
