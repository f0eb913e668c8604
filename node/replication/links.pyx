# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a primary does for its replicas in every turn: it sends the stream, takes their acknowledgements, and
releases the replies that waited for them. Each class is the base of the one in Python that has the rest.
"""

from node.client.client cimport HeldReplies

from collections import deque

from node.resp.encode import command

cdef bytes _GETACK = command([b"REPLCONF", b"GETACK", b"*"])
# Asks replicas to fsync first. redis-server ignores the last argument.
cdef bytes _GETACK_SYNCED = command([b"REPLCONF", b"GETACK", b"AOF"])


cdef class Link:
    """See node.replication.replicas.Replica."""

    def __init__(self, Client client not None):
        self.client, self.synced_offset = client, -1

    @property
    def is_streaming(self):
        return self.is_online and not self.starts_on_ack


cdef class AckWaiter:
    """A wait for acknowledgements. `is_quiet`: its callback leaves no work for the services."""

    def cancel(self):
        if self.links is not None:
            del self.links.waiters[self]
            self.links = None


cdef class Links:
    """See node.replication.replicas.Replicas. The `on_ack` callbacks run after each acknowledgement."""

    def __cinit__(self):
        self.by_id, self.waiters, self.on_ack = {}, {}, []

    cpdef ask(self, bint synced=False):
        """Asks the replicas for their offsets at the end of this turn; with `synced`, to fsync first."""
        self.wants_ack = True
        self.wants_synced_ack |= synced

    cpdef Py_ssize_t count(self, int64_t offset) except -1:
        """How many replicas have acknowledged `offset`."""
        cdef Py_ssize_t found = 0
        cdef Link link
        for link in self.by_id.values():
            found += link.is_online and link.ack_offset >= offset
        return found

    def count_synced(self, int64_t offset):
        """How many replicas have `offset` on disk."""
        return sum([(<Link> link).is_online and (<Link> link).synced_offset >= offset for link in self.by_id.values()])

    cpdef AckWaiter wait(self, int64_t offset, int64_t count, callback):
        """Asks the replicas, and calls `callback` with their number once `count` have acknowledged `offset`."""
        cdef AckWaiter waiter = AckWaiter.__new__(AckWaiter)
        waiter.links, waiter.offset, waiter.count, waiter.callback = self, offset, count, callback
        self.waiters[waiter] = None
        self.wants_ack = True
        return waiter

    cdef bint end_waits(self) except -1:
        """Ends the waits that are satisfied; True unless all of them are quiet."""
        cdef AckWaiter waiter
        cdef bint has_called = False
        cdef Py_ssize_t have
        for waiter in list(self.waiters):
            if waiter.links is not None and (have := self.count(waiter.offset)) >= waiter.count:
                waiter.cancel()
                has_called |= not waiter.is_quiet
                waiter.callback(have)
        return has_called

    cpdef int64_t acknowledged_by(self, Py_ssize_t count) except? -2:
        """The highest offset that `count` replicas have acknowledged; -1 if there are fewer."""
        cdef int64_t highest = -1
        cdef Link link
        for link in self.by_id.values():
            if link.is_online and link.ack_offset > highest and self.count(link.ack_offset) >= count:
                highest = link.ack_offset
        return highest


cdef class ReplyQueue:
    """See node.replication.confirmation.Confirmation, which keeps the public attributes up to date."""

    def __init__(self, Links links not None, Stream stream not None, Clock clock not None):
        self._links, self._stream, self._clock = links, stream, clock
        self.held, self.leads = deque(), True

    def hold(self, HeldReplies replies not None):
        """Holds the replies of the ending turn, or releases them at once if there is nothing to wait for."""
        if not (self.wanted and self.leads):
            return self.cannot_confirm(replies)  # we still could when the turn started
        if why := self.write_out():  # after a restart without these writes, replicas would drop them too
            return self.not_written(replies, why)
        replies.offset, replies.since_ms = self._stream.data_offset, self._clock.steady()
        if not self.required or self._links.acknowledged_by(self.required) >= replies.offset:
            return replies.release()
        self._links.wants_ack = True
        self.held.append(replies)
        if self.timer is None:
            self.watch_time()

    cdef int acknowledged(self) except -1:
        cdef int64_t offset = self._links.acknowledged_by(self.wanted) if self.held and self.wanted else -1
        while offset >= 0 and self.held and (<HeldReplies> self.held[0]).offset <= offset:
            self.held.popleft().release()
        return 0


cdef class Sender:
    """See node.replication.primary.Primary. While `offset_held_until_ms` is ahead, nothing is added to the stream:
    a fail-over compares offsets. `has_too_few` says that writes are refused for lack of replicas.
    """

    def __init__(self, Links replicas not None, Stream stream not None, Clock clock not None, Counters stats not None):
        self.replicas, self.stream, self._clock, self._stats = replicas, stream, clock, stats

    @property
    def offset_held(self):
        return self._clock.steady() < self.offset_held_until_ms

    def flush(self, *, bint with_next=False):
        """Sends what was fed to the replicas, at the end of a turn. With `with_next`, it may wait for more."""
        cdef Links links = self.replicas
        cdef Link link
        cdef bytes data
        if (links.wants_ack or links.wants_synced_ack) and self._clock.steady() >= self.offset_held_until_ms:
            if self.stream.is_produced:
                self.stream.relay(_GETACK_SYNCED if links.wants_synced_ack else _GETACK)
            links.wants_ack = links.wants_synced_ack = False
        data = self.stream.take()
        if not data:
            return
        for link in list(links.by_id.values()):
            if not link.is_online or link.starts_on_ack:
                self.keep_for(link, data)
                continue
            self._stats.replication_output_bytes += len(data)
            if with_next:
                link.client.send_with_next(data)
            else:
                link.client.write(data, len(data))
            if link.client.output.size:  # ahead of the replies that acknowledge these writes
                link.client.host.with_output.insert(0, link.client)

    cpdef bint acknowledged(self, Client client, int64_t offset, int64_t synced_offset=-1) except -1:
        """REPLCONF ACK; `synced_offset` is its FACK, what the replica has on disk. True if services were called."""
        cdef Link link = self.replicas.by_id.get(client.id)
        if link is None or not client.is_replica:
            return False
        link.ack_offset, link.synced_offset = max(link.ack_offset, offset), max(link.synced_offset, synced_offset)
        link.ack_ms = self._clock.steady()
        self.confirmation.acknowledged()
        cdef bint is_unusual = (
            not link.has_loaded or link.starts_on_ack or len(self.replicas.on_ack) or self.has_too_few or self.confirmation.is_short
        )
        if is_unusual:
            self.heard_from(link)
        return (len(self.replicas.waiters) and self.replicas.end_waits()) or is_unusual
