# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""One client: who it is, what it has asked for, its buffers, and what a command's handler sees of it.

C and Python use the same object. A client may have no connection: the primary's link, a file that is replayed.
All output to such a client is dropped. The sockets themselves belong to the event loop, the clients' `Host`.

**Output** is queued here and sent at the end of the turn. A push (a published message, an invalidation) must
not land in the middle of a reply, so one for a client whose command is running is deferred until that reply
is complete. Other pushes are sent after all the turn's replies, so that even very many delay no reply.

**In the durable mode**, output is held from the first reply to a write on, until replicas have the writes of
that turn (`HeldReplies`). Requests are still served meanwhile, and their replies queue behind.

Source: https://redis.io/docs/reference/protocol-spec/, "RESP3 Pushes"; redis.conf, "client-output-buffer-limit".
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.string cimport memmove

from node.client.output cimport append_output, count_chunks, move_output
from node.engine.core.buffer cimport close as close_buffer, reserve

from node.engine.core.crc16 import key_slot
from node.resp.encode import RESP2, RESP3
from node.resp.request import MAX_BULK_BYTES

cdef enum:
    LONG_PUSH_BYTES = 16384  # the output limit is checked at once for such a message; else when it is sent

cdef int64_t _MAX_BULK_BYTES = MAX_BULK_BYTES


cdef class HeldReplies:
    """The replies to the writes of one turn. `offset` and `since_ms` are for whoever decides when they leave."""

    def __cinit__(self):
        self.clients = []

    def release(self):
        """Lets the replies go, each after the output that its client holds before it."""
        cdef Client client
        self.is_released = True
        for client in self.clients:
            client.schedule()
        self.clients.clear()

    def fail(self, bytes error not None):
        """Like `release`, with `error` in place of each successful write's reply; returns how many."""
        self.error = error
        self.release()
        return self.writes


cdef class Host:
    """What a client needs of the event loop. `server` has the limits, and logs what exceeds them."""

    def __cinit__(self):
        self.with_output, self.with_pushes, self.resumed = [], [], []

    cdef int wake(self) except -1:
        """Called while `is_parked`, when a client needs a turn."""
        raise NotImplementedError

    cdef int watch(self, Client client, int events) except -1:
        raise NotImplementedError

    cdef size_t send_at_once(self, Client client, iovec* parts, int count, bint with_next) except? 0:
        """Sends without queueing, if nothing has to leave before; returns how many bytes the socket accepted."""
        raise NotImplementedError

    cdef int disconnect(self, Client client, str reason) except -1:
        raise NotImplementedError


cdef class Client:
    """For a handler: `slot` is that of the command's first key, `now_ms` the turn's time, and `reply` the
    encoder. `served` has a byte per slot, which is not zero if the slot's keys are served without routing.

    `intercept` sees each request first, and returns True if it consumed it. `intercept_many` sees several
    before that, and returns how many of the first ones it consumed. `on_close` is called instead of closing,
    for a client whose connection belongs to someone else.
    """

    def __init__(self, id, list databases not None, Changes changes not None, bytearray served not None):
        self.id, self.databases, self.db, self.changes, self.served = id, databases, databases[0], changes, served
        self.address = self.local_address = self.name = self.lib_name = self.lib_version = self.password = b""
        self.user, self.authenticated = b"default", True
        self.protocol = self.reply_version = 2
        self.fd = -1
        self.parser.max_bulk_bytes, self.parser.is_trusted = _MAX_BULK_BYTES, True

    def __dealloc__(self):
        close_buffer(&self.input)
        move_output(&self.output, NULL, self.output.size)
        Client.drop_held(self)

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
        if self.transaction is None or self.transaction.selected is None:
            return self.db
        return self.transaction.selected

    def changed(self, kind, bytes event not None, bytes key not None):
        """Records that `key` changed; `event` is the name used in keyspace notifications."""
        self.changes.log.append((kind, event, key, self.db.index))

    def changed_in(self, db, kind, bytes event not None, bytes key not None):
        """Like `changed`, for a key in another database."""
        self.changes.log.append((kind, event, key, db.index))

    def rewrite(self, *commands):
        """Propagates these commands (possibly none) instead of the running one, which has recorded its changes."""
        assert self.changes.log, "only a command that changed something is propagated"
        self.changes.rewritten = [(self.db.index, command) for command in commands]

    def read(self, key):
        """The value of a key, for reading."""
        return self.db.read(key, key_slot(key), self.now_ms)

    def inspect(self, key):
        """Like `read`, for introspection: a missing key triggers no notification."""
        return self.db.inspect(key, key_slot(key), self.now_ms)

    def peek(self, key):
        """The value of a key, without counting a hit or a miss."""
        return self.db.peek(key, key_slot(key), self.now_ms)

    def remove(self, key):
        """Removes a key and returns its value."""
        return self.db.remove(key, key_slot(key))

    # Its state

    def speak(self, encoder):
        """Switches to another protocol version."""
        self.protocol = self.reply_version = encoder.version

    @property
    def in_subscriber_mode(self):
        """Whether only a few commands are allowed, because RESP2 messages look like replies."""
        return self.subscriptions is not None and self.protocol == 2

    def restrict(self, user):
        """Applies the user's current permissions."""
        self.permissions = user.permissions if user.is_restricted else None

    def trust(self):
        """The client has authenticated, or `moves_slots` now: the tighter bounds on requests are lifted."""
        self.parser.is_trusted = True
        if self.moves_slots:
            self.parser.max_bulk_bytes = max(self.parser.max_bulk_bytes, _MAX_BULK_BYTES)

    # Output

    cdef int write(self, const char* data, size_t size) except -1:
        """Queues replies."""
        if self.is_connected:
            append_output(&self.held if self.held_writes.size else &self.output, data, size)
            self.schedule()
        return 0

    cdef int schedule(self) except -1:
        if not self.is_scheduled and self.is_connected:
            self.is_scheduled = True
            self.host.with_output.append(self)
        return 0

    def send(self, bytes data not None):
        """Queues bytes. Inside a transaction they follow its reply."""
        if self.in_unit:
            self.push(data)
        else:
            self.write(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    def send_with_next(self, bytes data not None):
        """Sends at once, but lets the kernel hold the data until the next send or for 0.2 s.

        The data arrives even if this process dies, because the kernel has it.
        """
        cdef iovec part = iovec(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        cdef size_t sent = self.host.send_at_once(self, &part, 1, True) if self.is_connected else 0
        if sent < part.iov_len:
            self.write(<char*> part.iov_base + sent, part.iov_len - sent)

    def send_now(self):
        """Flushes the data that `send_with_next` left with the kernel."""
        if self.is_connected:
            self.host.uncork(self)

    cpdef push(self, bytes message):
        """Queues a message that is not a reply."""
        self.push_bytes(PyBytes_AS_STRING(message), PyBytes_GET_SIZE(message))

    cdef int push_bytes(self, const char* data, size_t size) except -1:
        """Never closes the connection, because the caller is looping over clients."""
        if not self.is_connected or self.has_overflowed:
            return 0
        if self.depth:
            if self.deferred is None:
                self.deferred = []
            self.deferred.append(PyBytes_FromStringAndSize(data, size))
            return 0
        append_output(&self.held if self.held_writes.size else &self.output, data, size)
        if not self.is_scheduled:
            self.is_scheduled = True
            self.host.with_pushes.append(self)
            if self.host.is_parked:
                self.host.wake()
        if size > LONG_PUSH_BYTES and self.is_over_output_limit():
            self.has_overflowed = True
            self.resume()
        return 0

    cdef bint admits_reply(self) noexcept:
        """Whether CLIENT REPLY lets the current request's reply through. Advances the SKIP state."""
        if self.reply_mode == ON:
            return True
        if self.reply_mode == SKIP_NEXT:
            self.reply_mode = SKIP
        elif self.reply_mode == SKIP:
            self.reply_mode = ON
        return False

    cpdef int answer(self, bytes reply) except -1:
        """Queues the reply to the request that blocked the client."""
        cdef bint is_held = self.holds_reply
        self.holds_reply = False
        if not self.admits_reply():
            return 0
        if is_held:
            self.hold_write(0, PyBytes_GET_SIZE(reply), PyBytes_AS_STRING(reply)[0] == c"-")
        return self.write(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))

    def answer_paced(self, list chunks not None):
        """Like `answer`, with a long reply of which each turn sends only a part."""
        cdef bytes chunk
        if self.admits_reply():
            self.is_paced = True
            for chunk in chunks:
                self.write(PyBytes_AS_STRING(chunk), PyBytes_GET_SIZE(chunk))

    def when_sent(self, callback):
        """Calls `callback` once when all output is sent; never if the connection closes first."""
        if not self.output_bytes():
            callback()
        elif self.on_sent is None:
            self.on_sent = [callback]
        else:
            self.on_sent.append(callback)

    # Replies that wait for replicas

    cdef int hold_write(self, size_t offset, size_t size, bint is_error) except -1:
        """Holds the reply to a write, which starts `offset` bytes into what is written next."""
        cdef HeldReplies replies
        cdef HeldWrite* write
        if not self.is_connected:
            return 0
        if self.host.holding is None:
            self.host.holding = HeldReplies.__new__(HeldReplies)
        replies = self.host.holding
        write = <HeldWrite*> reserve(&self.held_writes, sizeof(HeldWrite))
        if not self.held_writes.size or (write - 1).replies != <PyObject*> replies:
            replies.clients.append(self)
        write[0] = HeldWrite(self.held.consumed + self.held.size + offset, size, is_error, <PyObject*> replies)
        Py_INCREF(replies)
        self.held_writes.size += sizeof(HeldWrite)
        replies.writes += not is_error
        return 0

    cdef int release_held(self) except -1:
        """Moves the held output that may leave now to the output. None of its commands may be running."""
        cdef HeldWrite* writes = <HeldWrite*> self.held_writes.start
        cdef size_t at = self.first_held_write, count = self.held_writes.size // sizeof(HeldWrite)
        cdef bytes error
        while at < count and (<HeldReplies> writes[at].replies).is_released:
            error = (<HeldReplies> writes[at].replies).error
            if error is not None and not writes[at].is_error:
                move_output(&self.held, &self.output, writes[at].start - self.held.consumed)
                move_output(&self.held, NULL, writes[at].size)
                append_output(&self.output, PyBytes_AS_STRING(error), PyBytes_GET_SIZE(error))
            Py_DECREF(<object> writes[at].replies)
            at += 1
        if at == count:
            move_output(&self.held, &self.output, self.held.size)
            close_buffer(&self.held_writes)
            at = 0
        elif at > self.first_held_write:
            move_output(&self.held, &self.output, writes[at].start - self.held.consumed)
            if at > count // 2:
                self.held_writes.size = (count - at) * sizeof(HeldWrite)
                memmove(writes, writes + at, self.held_writes.size)
                at = 0
        self.first_held_write = at
        return 0

    cdef void drop_held(self) noexcept:
        cdef HeldWrite* writes = <HeldWrite*> self.held_writes.start
        cdef size_t at
        for at in range(self.first_held_write, self.held_writes.size // sizeof(HeldWrite)):
            Py_DECREF(<object> writes[at].replies)
        self.first_held_write = 0
        close_buffer(&self.held_writes)
        move_output(&self.held, NULL, self.held.size)

    # Limits

    cpdef size_t output_bytes(self) noexcept:
        """The bytes waiting to be sent."""
        return self.output.size + self.held.size + self.has_encrypted

    def output_parts(self):
        """The number of pieces waiting to be sent."""
        return count_chunks(&self.output) + count_chunks(&self.held)

    cpdef size_t pending_bytes(self) except? 0:
        """The buffered bytes of an incomplete request and of waiting requests."""
        return self.input.size + (0 if self.postponed is None else <size_t> sum(map(len, self.postponed)))

    cdef bint is_over_output_limit(self) except -1:
        cdef size_t size = self.output_bytes()
        cdef int64_t now_ms = self.host.clock.steady()
        if not size:
            self.soft_limit_since_ms = 0
            return False
        limit = self.host.server.output_limit(self)
        if limit.hard_bytes and size > limit.hard_bytes:
            return True
        if not limit.soft_bytes or size <= limit.soft_bytes:
            self.soft_limit_since_ms = 0
            return False
        self.soft_limit_since_ms = self.soft_limit_since_ms or now_ms
        return now_ms - self.soft_limit_since_ms > limit.soft_seconds * 1000

    cpdef bint check_output_limit(self) except -1:
        """Closes a client that does not read its output; returns whether it is still connected."""
        if self.is_connected and (self.has_overflowed or self.is_over_output_limit()):
            self.host.server.output_limit_exceeded(self)
            self.close("the output buffer limit was exceeded")
        return self.is_connected

    def may_queue(self, size):
        """Whether a reply that is being built may grow to this size. If not, the connection will close."""
        if not self.is_connected or not 0 < self.host.server.output_limit(self).hard_bytes < size:
            return True
        if not self.closing:
            self.host.server.output_limit_exceeded(self)
            self.close_after_reply()  # not at once, in the middle of a command
        return False

    # Resuming and closing

    cpdef resume(self):
        """Continues with the requests that waited, once the turn's commands are done."""
        if self.is_connected and (self.input.size or self.postponed is not None or not self.events & READABLE or self.has_overflowed):
            self.host.resumed.append(self)
            if self.host.is_parked:
                self.host.wake()

    cpdef close(self, str reason="closed by the server"):
        """Closes the connection at once, and drops its output."""
        self.closing = True
        if self.on_close is not None:
            self.on_close()
        elif self.is_connected:
            self.host.disconnect(self, reason)

    cpdef close_after_reply(self):
        """Closes the connection once the queued output, including the current reply, has been sent."""
        if not self.is_connected:
            self.close()
            return
        self.closing = True
        self.host.watch(self, self.events & WRITABLE)
        self.schedule()
