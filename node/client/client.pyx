# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""One client: who it is, what it has asked for, its buffers, and what a command's handler sees of it.

C and Python use the same object. A client may have no connection: the primary's link, a file that is replayed.
All output to such a client is dropped. The sockets themselves belong to the event loop, the clients' `ClientLoop`.

**Output** is queued here and sent at the end of the turn. A push (a published message, an invalidation) must
not land in the middle of a reply, so one for a client whose command is running is deferred until that reply
is complete. Other pushes are sent after all the turn's replies, so that even very many delay no reply.
They wait behind held replies, except for that of a command that is blocked at another node.

A replica's output is the replication stream. It gets no pushes, and a request that has a reply closes its link.

Clients are *borrowed* (`node.base.borrowed`) wherever C keeps one. A client leaves its topics when it is removed,
and the event loop keeps it until it is in none of its queues.

Source: https://redis.io/docs/reference/protocol-spec/, "RESP3 Pushes"; redis.conf, "client-output-buffer-limit".
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MAX

from node.base.free_memory cimport can_allocate
from node.base.parallel cimport Thread, assert_node_locked, is_parallel, this_thread
from node.client.budget cimport can_queue
from node.client.guard cimport LATEST, NO_ACCESS, READS, WRITES
from node.client.held cimport backlog_of, drop_held, hold_reply, insert_before_last, new_batch, release_batch
from node.client.modes cimport NO_SLOT, Kind, free_transaction, requests_of
from node.client.output cimport CHUNK_BYTES_MAX, UNREAD_BYTES, Output, append_output, count_chunks, move_output
from node.client.queue cimport enqueue
from node.client.topics cimport Interest, add_interest
from node.engine.core.buffer cimport append, close as close_buffer

from node.resp.encode import RESP2, RESP3

cdef enum:
    LONG_PUSH_BYTES = 16384  # the output limit is checked at once for such a message; else when it is sent
    SHORT_OUTPUT_BYTES = 512  # a client always gets this much


cdef bint _has_memory(Client client, size_t size) noexcept nogil:
    """Whether there is memory for output of which one step may give a copy to each of many clients."""
    cdef const Output* output = &client.held.output if client.is_holding() else &client.output
    assert_node_locked()
    if output.size + size <= SHORT_OUTPUT_BYTES or (output.last != NULL and output.last.end + size <= output.last.capacity):
        return True
    return can_queue(size + min(output.size, <size_t> CHUNK_BYTES_MAX))  # with the rest of the new chunk


cdef class ClientLoop:
    """What a client needs of the event loop. `server` has the limits, and logs what exceeds them."""

    def __dealloc__(self):
        close_buffer(&self.replicas.items)
        close_buffer(&self.with_output.items)
        close_buffer(&self.with_pushes.items)
        close_buffer(&self.resumed.items)
        close_buffer(&self.with_input.items)
        close_buffer(&self.deferred.items)
        if self.holding != NULL:
            release_batch(self.holding)
        while self.held_reads != NULL:
            batch, self.held_reads = self.held_reads, self.held_reads.next
            release_batch(batch)

    cdef void wake(self) noexcept nogil:
        """Called while `is_parked`, when a client needs a turn."""
        raise NotImplementedError

    cdef void alert(self) noexcept nogil:
        """Called by another thread, which has left work for this loop."""
        raise NotImplementedError

    cdef int watch(self, Client client, int events) except -1 nogil:
        raise NotImplementedError

    cdef size_t send_at_once(self, Client client, iovec* parts, int count, bint with_next) except? 0 nogil:
        """Sends without queueing, if nothing has to leave before; returns how many bytes the socket accepted."""
        raise NotImplementedError

    cdef int disconnect(self, Client client, str reason) except -1 with gil:
        raise NotImplementedError


cdef class Client:
    """For a handler: `slot` is that of the command's first key, `now_ms` the turn's time, and `reply` the
    encoder. `served` has a byte per slot, which is not zero if the slot's keys are served without routing.

    `intercept` sees each request first, and returns True if it consumed it. `intercept_many` sees several
    before that, and returns how many of the first ones it consumed. `on_close` is called instead of closing,
    for a client whose connection belongs to someone else.
    """

    def __init__(self, int64_t id, list databases not None, Changes changes not None, bytearray served not None):
        self.id, self.databases, self.db, self.changes, self.served = id, databases, databases[0], changes, served
        self.address = self.local_address = self.name = self.lib_name = self.lib_version = self.password_hash = b""
        self.user, self.authenticated = b"default", True
        self.protocol = self.reply_version = 2
        self.fd = -1
        self.parser.max_bulk_bytes, self.parser.is_trusted = INT64_MAX, True

    def __dealloc__(self):
        close_buffer(&self.input)
        close_buffer(&self.pending_pushes)
        move_output(&self.output, NULL, self.output.size)
        drop_held(&self.held)
        free_transaction(self.transaction)
        Client.leave_topics(self)

    # What a handler sees

    @property
    def reply(self):
        return RESP2 if self.reply_version == 2 else RESP3

    @reply.setter
    def reply(self, encoder):
        self.reply_version = encoder.version

    @property
    def may_block(self):
        """If not, a command that would wait times out at once."""
        return not (self.from_primary or self.in_unit)

    @property
    def limits(self):
        """The limits for compact collections."""
        return self.db.limits

    @property
    def database(self):
        """The current request's database; in a transaction, a queued SELECT may have changed it."""
        return self.db if self.transaction == NULL or self.transaction.selected == NULL else <object> self.transaction.selected

    def changed(self, kind, bytes event not None, bytes key not None):
        """Records that `key` changed; `event` is the name used in keyspace notifications."""
        self.changes.log.append((kind, event, key, self.db.index))

    def rewrite(self, *commands):
        """Propagates these commands (possibly none) instead of the running one, which has recorded its changes."""
        assert self.changes.log, "only a command that changed something is propagated"
        self.changes.rewritten = [(self.db.index, command) for command in commands]

    def read(self, key):
        """The value of a key, for reading."""
        return self.db.read(key, self.db.key_slot(key), self.now_ms)

    def peek(self, key):
        """The value of a key, without counting a hit or a miss."""
        return self.db.peek(key, self.db.key_slot(key), self.now_ms)

    def remove(self, key):
        """Removes a key and returns its value."""
        return self.db.remove(key, self.db.key_slot(key))

    # Its state

    @property
    def last_command(self):
        return None if self.command == NULL else <object> self.command

    @property
    def blocked(self):
        """The `Block` that it waits in, or None."""
        return None if self.block == NULL else <object> self.block

    @property
    def is_awaiting(self):
        """Whether a reply is held: see `node.client.held`."""
        return self.is_holding()

    @property
    def is_owed(self):
        """Whether the reply to a write may be among those that it has yet to get: see `node.client.pacing`."""
        return self.has_written and (self.unsent_bytes() != 0 or self.is_holding())

    @property
    def in_transaction(self):
        return self.transaction != NULL

    @property
    def queued_bytes(self):
        """The size of the arguments in its transaction."""
        return 0 if self.transaction == NULL else self.transaction.size_bytes

    def queued_requests(self):
        """The command and the arguments of each request in its transaction."""
        return [] if self.transaction == NULL else requests_of(self.transaction)

    def break_transaction(self):
        """Makes EXEC fail."""
        if self.transaction != NULL:
            self.transaction.is_broken = True

    def discard_transaction(self):
        self.end_transaction()

    cdef void end_transaction(self) noexcept nogil:
        """Ends its transaction, if one is open, and its watch."""
        if self.transaction == NULL or not self.transaction.ignores_watch:
            self.unwatch()
        free_transaction(self.transaction)
        self.transaction, self.asking = NULL, False

    def subscribed_to(self, Kind kind):
        """The names, in order of subscription."""
        cdef Interest* interest = self.subscriptions[<int> kind].first
        cdef list names = []
        while interest != NULL:
            names.append(interest.topic.name[:interest.topic.size])
            interest = interest.next_own
        return names

    cdef void leave_topics(self) noexcept nogil:
        cdef int kind
        drop_interests(&self.watched)
        drop_interests(&self.interests)
        for kind in range(3):
            drop_interests(&self.subscriptions[kind])

    def speak(self, encoder):
        """Switches to another protocol version."""
        self.protocol = self.reply_version = encoder.version

    def restrict(self, user):
        """Applies the user's current permissions."""
        self.permissions = user.permissions if user.is_restricted else None

    def trust(self):
        """The client has authenticated: the tighter bounds on requests are lifted."""
        self.parser.is_trusted = True

    def limit_requests(self, int64_t max_bulk_bytes):
        """INT64_MAX also lifts the query buffer limit. Only clients that connect start with less."""
        self.parser.max_bulk_bytes = max_bulk_bytes

    cdef size_t take_replies(self, const char* data, size_t size) except? 0 nogil:
        """Handles the input of a link; returns the bytes consumed."""
        raise NotImplementedError

    # Output

    cdef void write(self, const char* data, size_t size) noexcept nogil:
        """Queues replies."""
        if self.is_connected:
            append_output(self.open_output(), data, size)

    cdef void schedule(self) noexcept nogil:
        assert_node_locked()
        if not self.is_scheduled and self.is_connected:
            self.is_scheduled = True
            enqueue(&self.worker.with_output, <void*> self)
        if is_parallel and self.is_connected:
            self.alert_worker()

    cdef void alert_worker(self) noexcept nogil:
        """Tells the client's worker that it has new output, or may go on."""
        cdef Thread* thread = this_thread()
        thread.has_pushed = True
        if self.worker.number != thread.number:
            self.worker.alert()

    def send(self, bytes data not None):
        """Queues bytes. Inside a transaction they follow its reply."""
        if self.in_unit:
            self.push(data)
        else:
            self.write(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    def send_when_confirmed(self, bytes reply not None):
        """Queues the reply to a write that was made outside a request, in the durable mode."""
        self.hold_write(0, len(reply), False)
        self.write(reply, len(reply))

    def send_with_next(self, bytes data not None):
        """Sends at once, but lets the kernel hold the data until the next send or for 0.2 s.

        The data arrives even if this process dies, because the kernel has it.
        """
        cdef iovec part = iovec(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        cdef size_t sent = self.main_loop.send_at_once(self, &part, 1, True) if self.is_connected else 0
        if sent < part.iov_len:
            self.write(<char*> part.iov_base + sent, part.iov_len - sent)

    def send_now(self):
        """Flushes the data that `send_with_next` left with the kernel."""
        if self.is_connected:
            self.main_loop.uncork(self)

    def push(self, bytes message not None):
        """Queues a message that is not a reply."""
        self.push_bytes(PyBytes_AS_STRING(message), PyBytes_GET_SIZE(message))

    cdef void push_bytes(self, const char* data, size_t size) noexcept nogil:
        """Queues a push. Never closes the connection, because the caller is looping over clients."""
        assert_node_locked()
        if not self.is_connected or self.has_overflowed or self.is_replica:
            return
        if is_parallel:
            self.alert_worker()
        if self.depth and (size <= UNREAD_BYTES or can_allocate(2 * size)):
            append(&self.pending_pushes, data, size)
            return
        if not self.depth:
            self.review_writes()
        if self.depth or not _has_memory(self, size):
            self.has_overflowed = True
        elif not self.is_holding():
            append_output(&self.output, data, size)
        elif self.blocks_remotely:
            insert_before_last(&self.held, data, size)
        else:
            append_output(&self.held.output, data, size)
        if not self.is_scheduled:
            self.is_scheduled = True
            enqueue(&self.worker.with_pushes, <void*> self)
            if self.main_loop.is_parked:
                self.main_loop.wake()
        if self.has_overflowed or (size > LONG_PUSH_BYTES and self.is_over_output_limit()):
            self.has_overflowed = True
            self.proceed()

    cdef void refuse_reply(self, const char* reply, size_t size) noexcept with gil:
        """Closes the link of a replica, which would take the reply for a part of the stream."""
        if self.is_connected and not self.closing:
            self.main_loop.server.replica_answered(self, reply[:min(size, <size_t> SHORT_OUTPUT_BYTES)])
            self.close_after_reply()  # not at once: the caller may be looping over clients

    cdef bint admits_reply(self) noexcept nogil:
        """Whether CLIENT REPLY lets the current request's reply through. Advances the SKIP state."""
        if self.reply_mode == ON:
            return True
        if self.reply_mode == SKIP_NEXT:
            self.reply_mode = SKIP
        elif self.reply_mode == SKIP:
            self.reply_mode = ON
        return False

    cdef bint admits_answer(self, size_t size, bint is_error) noexcept nogil:
        """Like `admits_reply`, for the request that blocked the client. Holds the `size` bytes that follow, if they must wait."""
        cdef bint is_held = self.holds_reply, is_guarded = self.is_connected and self.main_loop.guard.is_on
        cdef DataAccess access = self.blocked_access if is_guarded else NO_ACCESS
        self.holds_reply, self.blocked_access = False, NO_ACCESS
        if not self.admits_reply():
            return False
        if self.is_replica:
            self.refuse_reply(b"", 0)
            return False
        if is_held or access == WRITES:
            self.hold_write(0, size, is_error and not is_guarded)
        elif access == READS and size:
            self.hold_read(0, size, LATEST if self.blocked_slot == NO_SLOT else self.main_loop.guard.offset_of(self.blocked_slot))
        return True

    cdef void answer(self, const char* reply, size_t size) noexcept nogil:
        """Queues the reply to the request that blocked the client."""
        if self.admits_answer(size, size and reply[0] == c"-"):
            self.write(reply, size)

    def answer_paced(self, list chunks not None):
        """Like `answer`, with a long report, of which each turn sends only a part."""
        cdef bytes chunk
        cdef size_t size = sum(map(len, chunks))
        if not _has_memory(self, size):
            self.has_overflowed = True
            self.proceed()
        elif self.admits_answer(size, False):
            self.is_paced = True
            for chunk in chunks:
                self.write(PyBytes_AS_STRING(chunk), PyBytes_GET_SIZE(chunk))

    def when_sent(self, callback):
        """Calls `callback` once when all output is sent; never if the connection closes first."""
        if not self.unsent_bytes():
            callback()
        elif self.on_sent is None:
            self.on_sent = [callback]
        else:
            self.on_sent.append(callback)

    cdef void hold_write(self, size_t offset, size_t size, bint is_error) noexcept nogil:
        """Holds the reply to a write (`node.client.held`), which starts `offset` bytes into what is written next."""
        assert_node_locked()
        if self.is_connected:
            if self.worker.holding == NULL:
                self.worker.holding = new_batch()
            self.worker.holding.awaits_replicas |= self.main_loop.guard.awaits_replicas
            if hold_reply(&self.held, self.worker.holding, offset, size, is_error):
                _await_batch(self, self.worker.holding)

    cdef void hold_read(self, size_t offset, size_t size, int64_t shown_offset) noexcept nogil:
        """Like `hold_write`, for a reply that shows the stream's changes up to `shown_offset`."""
        assert_node_locked()
        if not self.is_connected:
            return
        cdef ReplyBatch* batch = self.worker.held_reads
        if batch == NULL or batch.offset != shown_offset:
            batch = new_batch()
            batch.offset, batch.next, batch.awaits_replicas = shown_offset, self.worker.held_reads, self.main_loop.guard.has_record
            self.worker.held_reads = batch
        if hold_reply(&self.held, batch, offset, size, False):
            _await_batch(self, batch)

    # Limits

    def output_bytes(self):
        """The bytes waiting to be sent, with those that other nodes have replied."""
        cdef size_t size = self.unsent_bytes()
        if self.proxy is not None:
            backlog = backlog_of(&self.held, NULL)
            size += backlog.ready_bytes + backlog.waiting_bytes
            for link in self.paused_links or ():
                size += link.pending_bytes()
        return size

    def shared_output_bytes(self):
        """Those of them that are not copies: see node.engine.core.blob."""
        return _value_bytes(&self.output) + _value_bytes(&self.held.output)

    def output_parts(self):
        """The number of pieces waiting to be sent."""
        return count_chunks(&self.output) + count_chunks(&self.held.output)

    cpdef size_t pending_bytes(self) except? 0:
        """The buffered bytes of an incomplete request and of waiting requests."""
        return self.input.size + (0 if self.postponed is None else <size_t> sum(map(len, self.postponed)))

    cdef bint is_over_output_limit(self) except -1 with gil:
        cdef size_t size = self.unsent_bytes() + self.behind_bytes if self.proxy is None else self.output_bytes()
        cdef int64_t now_ms = self.main_loop.clock.steady()
        limit = self.main_loop.server.output_limit(self)
        if limit.hard_bytes and size > limit.hard_bytes:
            return True
        if not limit.soft_bytes or size <= limit.soft_bytes:
            self.soft_limit_since_ms = 0
            return False
        self.soft_limit_since_ms = self.soft_limit_since_ms or now_ms
        return now_ms - self.soft_limit_since_ms > limit.soft_seconds * 1000

    def check_output_limit(self):
        """Closes a client that does not read its output; returns whether it is still connected."""
        self.enforce_output_limit()
        return self.is_connected

    cdef int enforce_output_limit(self) except -1 nogil:
        cdef bint has_output = self.unsent_bytes() or self.behind_bytes or self.is_holding()
        if not has_output:
            self.soft_limit_since_ms = 0
        elif self.checked_bytes != self.output.consumed and self.has_written:  # reading slowly is not being idle
            self.checked_bytes, self.last_seen_ms = self.output.consumed, self.main_loop.clock.steady()
        if self.is_connected and (self.has_overflowed or (has_output and not self.is_link and self.is_over_output_limit())):
            with gil:
                self.main_loop.server.output_limit_exceeded(self)
                self.close("the output buffer limit was exceeded")
        return 0

    def may_queue(self, size):
        """Whether a reply that is being built may grow to this size. If not, the connection will close."""
        if not self.is_connected or not 0 < self.main_loop.server.output_limit(self).hard_bytes < size:
            return True
        if not self.closing:
            self.main_loop.server.output_limit_exceeded(self)
            self.close_after_reply()  # not at once, in the middle of a command
        return False

    # Resuming and closing

    def resume(self):
        """Continues with the requests that waited, once the turn's commands are done."""
        self.proceed()

    cdef void proceed(self) noexcept nogil:
        assert_node_locked()
        if self.is_connected and (self.input.size or self.postponed is not None or not self.events & READABLE or self.has_overflowed):
            enqueue(&self.worker.resumed, <void*> self)
            self.is_stopped = True
            if is_parallel:
                self.alert_worker()
            elif self.main_loop.is_parked:
                self.main_loop.wake()

    cdef void defer(self, int reason) noexcept nogil:
        """Leaves the client to the main thread, until that has served its input."""
        assert_node_locked()
        if not self.deferral:
            self.deferral = reason
            enqueue(&self.main_loop.deferred, <void*> self)
            self.main_loop.alert()

    cpdef close(self, str reason="closed by the server"):
        """Closes the connection at once, and drops its output."""
        self.closing = True
        if self.on_close is not None:
            self.on_close()
        elif self.is_connected:
            self.main_loop.disconnect(self, reason)

    cpdef close_after_reply(self):
        """Closes the connection once the queued output, including the current reply, has been sent."""
        if not self.is_connected:
            self.close()
            return
        self.closing = True
        self.main_loop.watch(self, self.events & WRITABLE)
        self.schedule()


cdef size_t _value_bytes(const Output* output) noexcept nogil:
    """Its bytes in blobs that are, or were, a key's value."""
    cdef size_t size = 0
    chunk = output.first if output.shared_bytes else NULL
    while chunk != NULL:
        size += 0 if chunk.blob == NULL or chunk.blob.is_copy else chunk.end - chunk.start
        chunk = chunk.next
    return size


cdef inline void _await_batch(Client client, ReplyBatch* batch) noexcept nogil:
    """A pipeline may alternate between two batches, and needs only one interest in each."""
    if batch.clients.interests.last == NULL or batch.clients.interests.last.holder != <void*> client:
        add_interest(&batch.clients, &client.interests, <void*> client)
