# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads and writes the sockets of clients, and never waits. `node.net.turns` decides when.

**Input** is read into one buffer that all clients share, and served from there. A client keeps only what is
left over: an incomplete request, or the requests after one that blocked it. A long request is read straight
into the client's own buffer, which grows in proportion to what has arrived, and may become the value
(`node.engine.core.blob`). A blocked client is not read
from, once it has sent anything; only a hang-up is noticed. The exception is one with paused links, which may not read
its replies before it has written all its requests.

**Output** is sent until the socket is full, and the rest when it is writable again.

**A hang-up** does not cancel requests that a single Redis would have run by then. A client that waits only for the
server's own work stays until that is done and its input has been served. If its socket was reset, its replies are dropped.

**With worker threads** (worker_loops.pyx), a worker polls each client's socket, and gives up the node's lock while it
receives or sends. The main thread may serve any client while it runs alone. Whichever worker ends a turn sends to the
replicas, so their sockets are used only with the lock.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.errno cimport EAGAIN, ECONNABORTED, ECONNRESET, EINTR, EPIPE, errno
from libc.stdint cimport INT64_MAX
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memmove, strerror
from posix.unistd cimport close

from node.base.free_memory cimport can_allocate
from node.base.parallel cimport assert_node_locked, is_parallel, resume_node_lock, suspend_node_lock, this_thread
from node.client.blocks cimport Block
from node.client.client cimport MUTED, READABLE, WRITABLE
from node.client.held cimport drop_held, release_held
from node.client.output cimport move_output, view_output
from node.client.queue cimport Queue, dequeue, enqueue, queue_length
from node.engine.core.blob cimport Blob, consume, expect_bytes, lend_buffer
from node.engine.core.buffer cimport Buffer, append, close as close_buffer, exempt_buffer, reserve
from node.engine.core.memory cimport resized
from node.net.streams cimport Stream, Trunk
from node.net.system cimport (
    EPOLLEXCLUSIVE, EPOLLIN, EPOLLONESHOT, EPOLLOUT, EPOLLRDHUP, EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLL_CTL_MOD, close_poller,
    open_poller, poll_for, receive_bytes, send_corked, send_parts,
)
from node.resp.request cimport Parser, completes_long_request, is_ending, missing_bytes
from node.tls.openssl cimport CAPACITY_BYTES_MIN, SslHandle, receive as receive_tls, send_all as send_tls, send_encrypted
from node.workers.exclusion cimport BACKGROUND


cdef extern from "<sys/ioctl.h>" nogil:
    int ioctl(int fd, unsigned long request, ...)
    unsigned long FIONREAD

cdef enum:
    READ_BYTES = 65536
    LINK_READ_BYTES = 1 << 18
    SHARED_BYTES = 1 << 20
    LONG_READ_BYTES = 1 << 20  # at most, in one turn
    MISSING_BYTES_MIN = 4096  # an argument that lacks so much is probably on its way: the socket is read again at once
    AHEAD_BYTES = 4096
    COUNTED_INPUT_BYTES = 256  # less counts toward maxmemory, like the rest of a connection
    ARGUMENT_BYTES = 96  # about the memory for each argument of a running request
    PARTS_MAX = 16
    PACED_BYTES = 65536


cdef class Connections(ClientLoop):
    def __cinit__(self):
        self.sources, self.removed, self.workers, self._polled_by = [], [], [], {}
        self._buffer = <char*> malloc(SHARED_BYTES + READ_BYTES)  # not counted as data
        if open_poller(&self.epoll) or self._buffer == NULL:
            raise OSError(errno, strerror(errno).decode())

    def __dealloc__(self):
        free(self._buffer)
        close_poller(self.epoll)

    # What is polled

    cpdef add(self, int fd, source):
        """Polls a descriptor for reading. A source that is not a client has the methods of `node.net.loop.EventSource`."""
        self._poll_with([self], fd, source)

    def add_to_any(self, int fd, source):
        """Like `add`, for a source that a worker may serve: it touches no data and calls no service."""
        self._poll_with([self._least_used()], fd, source)

    def add_to_all(self, int fd, source):
        """Like `add_to_any`, but whichever worker is free serves it."""
        self._poll_with(self.workers or [self], fd, source)

    cdef int _poll_with(self, list loops, int fd, source) except -1:
        cdef Connections loop
        for loop in loops:
            if poll_for(loop.epoll, EPOLL_CTL_ADD, fd, EPOLLIN | (EPOLLEXCLUSIVE if len(loops) > 1 else 0)):
                raise OSError(errno, strerror(errno).decode())
        while len(self.sources) <= fd:
            self.sources.append(None)
        self.sources[fd] = source
        if loops[0] is not self:
            self._polled_by[fd] = loops
        return 0

    cdef list _loops_of(self, int fd):
        return self._polled_by.get(fd) or [self]

    cdef Connections _least_used(self):
        cdef Connections worker, least = self
        for worker in self.workers:
            least = worker if least is self or worker.client_count < least.client_count else least
        return least

    def modify(self, int fd, uint32_t events):
        cdef list loops = self._loops_of(fd)
        cdef Connections loop
        for loop in loops:
            if len(loops) == 1:
                poll_for(loop.epoll, EPOLL_CTL_MOD, fd, events)
                continue
            poll_for(loop.epoll, EPOLL_CTL_DEL, fd, 0)  # an exclusive entry cannot be changed
            loop.forget_events(fd)
            self.forget_events(fd)
            if events:
                poll_for(loop.epoll, EPOLL_CTL_ADD, fd, events | EPOLLEXCLUSIVE)

    cpdef remove(self, int fd):
        cdef Connections loop
        for loop in self._loops_of(fd):
            poll_for(loop.epoll, EPOLL_CTL_DEL, fd, 0)  # closing would not do it: a child process may hold the socket
            loop.removed.append(self.sources[fd])
            loop.forget_events(fd)
        if self._polled_by.pop(fd, None) is not None:
            self.forget_events(fd)
        self.sources[fd] = None

    cdef void forget_events(self, int fd) noexcept:
        """Drops the events that were fetched for a descriptor. It may be reused before their turn."""
        raise NotImplementedError

    cdef int move(self, Client client, Connections to) except -1:
        """Gives a client to another worker, unless that cannot poll it. Its old one must then `sort_queues`."""
        cdef Connections old = <Connections> client.worker
        if client.has_stream or client.close_reason is not None:
            return 0
        if not poll_for(to.epoll, EPOLL_CTL_ADD, client.fd, _polled(client.events)):
            poll_for(old.epoll, EPOLL_CTL_DEL, client.fd, 0)
            old.forget_events(client.fd)
            client.worker, self._polled_by[client.fd] = to, [to]
            old.client_count -= 1
            to.client_count += 1
        return 0

    cdef void sort_queues(self) noexcept nogil:
        """Removes the clients that are closed, and passes on those that belong to another worker now."""
        cdef void* client
        for _ in range(queue_length(&self.with_output)):
            if (<Client> (client := dequeue(&self.with_output))).is_connected:
                enqueue(&(<Client> client).worker.with_output, client)
        for _ in range(queue_length(&self.with_pushes)):
            if (<Client> (client := dequeue(&self.with_pushes))).is_connected:
                enqueue(&(<Client> client).worker.with_pushes, client)
        for _ in range(queue_length(&self.resumed)):
            if (<Client> (client := dequeue(&self.resumed))).is_connected:
                enqueue(&(<Client> client).worker.resumed, client)
        _drop_closed(&self.with_input)

    cdef void free_removed(self, Connections loop) noexcept with gil:
        """Frees the closed clients of this loop or of one of its workers, which must be serving no request."""
        _drop_closed(&self.replicas)
        _drop_closed(&self.deferred)
        loop.sort_queues()
        loop.removed = []

    def source(self, int fd):
        """What is polled on a descriptor, or None."""
        return self.sources[fd] if 0 <= fd < len(self.sources) else None

    cdef int attach(self, Client client, int fd, socket) except -1:
        """Connects a client. `socket` is None, or an object that reads, writes and closes the descriptor, as for TLS.
        A `Stream` has no descriptor.
        """
        cdef SslHandle handle
        cdef Connections worker = self._least_used()
        if isinstance(socket, Stream):
            client.has_stream, (<Stream> socket).client = True, client
            if (<Stream> socket).trunk is not None:
                worker = <Connections> (<Stream> socket).trunk.worker
        elif fd >= 0:
            self._poll_with([worker], fd, client)
        client.worker = worker
        worker.client_count += 1
        client.main_loop, client.fd, client.socket, client.events, client.is_connected = self, fd, socket, READABLE, True
        if client.has_stream:
            (<Stream> socket).notify()
        elif socket is not None and hasattr(socket, "ssl"):
            client.tls_owner = handle = SslHandle(socket.ssl)
            client.tls = handle.ssl
        return 0

    def hand_over(self, Client client not None, Client successor not None):
        """Gives a client's socket to another, and removes the first. The thread must run alone. Raises OSError."""
        if client.closing or client.fd < 0:
            raise ConnectionResetError("the connection has ended")
        self.remove(client.fd)
        try:
            self.attach(successor, client.fd, client.socket)
            successor.address, successor.local_address, successor.over_tls = client.address, client.local_address, client.over_tls
            client.fd, client.socket, client.tls = -1, None, NULL
        finally:
            self.disconnect(client, "the connection now carries links between nodes")

    cdef int watch(self, Client client, int events) except -1 nogil:
        assert_node_locked()
        if events != client.events and client.is_connected:
            client.events = events
            if client.has_stream:
                (<Stream> client.socket).notify()
            else:
                poll_for((<Connections> client.worker).epoll, EPOLL_CTL_MOD, client.fd, _polled(events))
        return 0

    cdef int disconnect(self, Client client, str reason) except -1 with gil:
        """Closes a client; call it on the main loop. A worker leaves it to the main thread if services have to be told."""
        cdef Connections worker = <Connections> client.worker
        assert_node_locked()
        if is_parallel and (client.has_state or client.is_proxied() or worker.number != this_thread().number):
            if not client.has_stream:
                poll_for(worker.epoll, EPOLL_CTL_DEL, client.fd, 0)
            client.closing, client.close_reason = True, client.close_reason or reason
            client.defer(BACKGROUND)
            return 0
        worker.removed.append(client)
        worker.client_count -= 1
        client.is_connected, client.closing = False, True
        if client.fd >= 0:
            self.remove(client.fd)
        if client.socket is not None:
            client.socket.close()
        elif client.fd >= 0:
            close(client.fd)
        if isinstance(client, Trunk):
            (<Trunk> client).end_streams()
        client.fd, client.has_encrypted = -1, False
        client.on_sent = client.postponed = client.paused_links = None
        client.pending_pushes.size = 0
        move_output(&client.output, NULL, client.output.size)
        drop_held(&client.held)
        if not client.depth:
            close_buffer(&client.input)
            client.end_transaction()
        self.dispatcher.hooks_due |= client.has_state
        self.dispatcher.clients.remove(client)
        if self.logs_connections:
            self.server.closed(client, reason)
        return 0

    # Input

    cdef int read(self, Client client) except -1 nogil:
        """Reads the socket and serves the complete requests."""
        cdef Buffer* input = &client.input
        cdef size_t missing, size, more
        cdef ssize_t got
        if client.block != NULL or client.closing:  # few blocked clients send anything, so only they pay for this
            if client.paused_links is not None and not client.closing:
                return self._read_ahead(client)
            return self.watch(client, client.events & WRITABLE)
        if input.size <= READ_BYTES and not self._is_buffer_used:
            return self._read_shared(client)
        missing = missing_bytes(&client.parser, input.size)
        size = READ_BYTES + min(missing, <size_t> LONG_READ_BYTES)
        exempt_buffer(input)
        expect_bytes(input, missing)
        if input.capacity < input.size + size:
            more = min(missing, 3 * input.size + size) if missing > READ_BYTES or is_ending(&client.parser) else input.size + missing
            if input.size > READ_BYTES:
                if _lacks_room(client, more + (client.parser.remaining * ARGUMENT_BYTES if client.parser.scanned else 0)):
                    return _close_for_input(client)
            input.capacity = input.size + READ_BYTES + more
            input.start = <char*> resized(input.start, input.capacity)
        got = self._receive(client, input.start + input.size, size)
        if got > 0:
            input.size += got
            self.serve_input(client)
        return 0

    cdef int _read_ahead(self, Client client) except -1 nogil:
        exempt_buffer(&client.input)
        cdef ssize_t got = self._receive(client, reserve(&client.input, READ_BYTES), READ_BYTES)
        if got > 0:
            client.input.size += got
            client.schedule()  # its links resume once it has too much input
            if client.block == NULL:  # another worker has ended the block meanwhile
                client.proceed()
        return self._check_input(client)

    cdef int _read_shared(self, Client client) except -1 nogil:
        cdef size_t at = 0, end = client.input.size, dropped = 0
        cdef ssize_t got = self._receive(client, self._buffer + end, LINK_READ_BYTES if client.is_link else _read_size(client, end))
        if got <= 0:
            return 0
        if end:
            memcpy(self._buffer, client.input.start, end)
            close_buffer(&client.input)
        self._is_buffer_used = True
        try:
            while got > 0:
                end += got
                at += _serve(self, client, self._buffer + at, end - at, NULL)
                if at == end or client.closing or not end + MISSING_BYTES_MIN <= at + client.parser.needed <= SHARED_BYTES - dropped:
                    break
                if end - at <= AHEAD_BYTES:  # the start of the buffer is in the processor's cache
                    memmove(self._buffer, self._buffer + at, end - at)
                    at, end, dropped = 0, end - at, dropped + at
                got = self._receive(client, self._buffer + end, _read_size(client, end - at))
        finally:
            self._is_buffer_used = False
        if end > READ_BYTES and (end - at > READ_BYTES or client.postponed is not None) and _lacks_room(client, end):
            return _close_for_input(client)
        return self._keep(client, self._buffer + at, end - at)

    cdef ssize_t _receive(self, Client client, char* data, size_t size) except -2 nogil:
        """Returns how many bytes it read. Closes the connection at its end, or after an error."""
        cdef ssize_t got
        cdef int error = 0
        if _owns_socket(client):
            suspend_node_lock()
        if client.socket is None:
            got = receive_bytes(client.fd, data, size)
        elif client.tls != NULL:
            got = receive_tls(client.tls, client.fd, data, size)
        elif client.has_stream:
            got = (<Stream> client.socket).receive(data, size)
        else:
            got = _with_errno(_receive_from_object(client, data, size, &error), &error)
        resume_node_lock()
        if got > 0:
            if not client.has_stream:
                self.reads += 1
                self.stats.received(got)
            client.last_seen_ms = self.clock.steady()
        elif got == 0 or (errno == ECONNRESET and _outlasts_hang_up(client)):
            self.hung_up(client)
        elif errno != EAGAIN and errno != EINTR:
            self.broke(client, errno)
        return got

    cdef int hung_up(self, Client client) except -1 nogil:
        """Handles a hang-up. A client that stays is muted until it is flushed or resumed, and then reported again."""
        if not _outlasts_hang_up(client):
            return client.main_loop.disconnect(client, "the client closed the connection")
        if client.proxy is not None:
            with gil:
                client.proxy.has_hung_up = True
        return self.watch(client, client.events | MUTED)

    cdef int broke(self, Client client, int error) except -1 with gil:
        return client.main_loop.disconnect(client, strerror(error).decode())

    cdef int serve_input(self, Client client) except -1 nogil:
        """Serves what is in the client's own buffer."""
        cdef Blob* blob = lend_buffer(&client.input) if completes_long_request(&client.parser, client.input.size) else NULL
        cdef size_t at = 0
        cdef Parser waiting = client.parser
        try:
            at = _serve(self, client, client.input.start, client.input.size, blob)
            if blob != NULL and not at and not client.parser.needed:  # left for later, when it must still be known as long
                client.parser = waiting
        finally:
            consume(&client.input, client.input.size if client.closing else at, blob)
            if not client.input.size:
                close_buffer(&client.input)
            elif at and client.input.capacity > 2 * (client.input.size + READ_BYTES):
                client.input.start, client.input.capacity = <char*> resized(client.input.start, client.input.size), client.input.size
        return self._check_input(client)

    cdef int _keep(self, Client client, const char* data, size_t size) except -1 nogil:
        if not size or client.closing:
            return 0
        if size > COUNTED_INPUT_BYTES:
            exempt_buffer(&client.input)
        append(&client.input, data, size)
        return self._check_input(client)

    cdef int _check_input(self, Client client) except -1 nogil:
        if client.input.size > client.main_loop.query_limit_bytes and client.parser.max_bulk_bytes != INT64_MAX:
            _close_for_input(client)
        return 0

    # Output

    cdef int flush(self, Client client) except -1 nogil:
        """Sends what the socket accepts. All changes so far must have been written and replicated."""
        cdef iovec[PARTS_MAX] parts
        cdef int count
        cdef ssize_t sent
        cdef size_t size
        assert_node_locked()
        client.is_scheduled = False
        if client.is_holding() and not client.depth:
            release_held(&client.held, &client.output)
        if not client.is_connected or client.close_reason is not None:
            return 0
        if client.has_stream:
            (<Stream> client.socket).flush()
        elif client.output.size or client.has_encrypted:
            count = view_output(&client.output, 0, parts, 1 if client.is_paced else PARTS_MAX)
            if client.is_paced and count:
                parts[0].iov_len = min(parts[0].iov_len, <size_t> PACED_BYTES)
            size = client.output.size
            sent = self._send(client, parts, count, False)
            if sent < 0:
                if errno not in (EPIPE, ECONNRESET) or (client.proxy is None and not _outlasts_hang_up(client)):
                    return self.broke(client, errno)
                sent, client.has_encrypted = size, False
            move_output(&client.output, NULL, sent)
            if client.is_scheduled and <size_t> sent == size:  # another worker has added output meanwhile
                return 0
        if client.paused_links is not None:
            _review_links(client)
        if client.output.size or client.has_encrypted or client.needs_refill:
            if client.needs_refill:
                self.dispatcher.log.unwritten.is_dirty = True  # so the next turn does that
            self.watch(client, client.events & ~MUTED | WRITABLE)
            return client.enforce_output_limit()
        if client.events != READABLE or client.on_sent is not None or client.soft_limit_since_ms or client.is_paced:
            self._all_sent(client)
        return client.enforce_output_limit() if client.behind_bytes else 0

    cdef ssize_t _send(self, Client client, iovec* parts, int count, bint with_next) except -2 nogil:
        """Returns how many bytes are out of our hands, or -1 with errno if the connection is broken."""
        cdef ssize_t sent = 0, more = 0
        cdef size_t encrypted = 0
        cdef int number, error = 0
        cdef bint has_encrypted = client.has_encrypted
        if _owns_socket(client):
            suspend_node_lock()
        if client.socket is None:
            sent = send_parts(client.fd, parts, count, with_next)
        elif has_encrypted and not send_encrypted(client.tls, client.fd):
            sent = -1
        else:
            has_encrypted = False
            for number in range(count):
                if client.tls != NULL:
                    more = send_tls(client.tls, client.fd, <char*> parts[number].iov_base, parts[number].iov_len, &encrypted)
                else:
                    more = _with_errno(_send_to_object(client, &parts[number], &error), &error)
                sent = sent + more + encrypted if more >= 0 else sent or -1
                has_encrypted = encrypted
                if more != <ssize_t> parts[number].iov_len:
                    break
        resume_node_lock()
        client.has_encrypted = has_encrypted
        if sent >= 0:
            self.writes += 1
            self.stats.sent(sent)
        return 0 if sent < 0 and (errno == EAGAIN or errno == EINTR) else sent

    cdef int _all_sent(self, Client client) except -1 nogil:
        client.is_paced = False
        if not client.behind_bytes:
            client.soft_limit_since_ms = 0
        if client.closing and not client.is_holding() and not client.depth:
            return client.main_loop.disconnect(client, "closed after the last reply")
        self.watch(client, client.events & READABLE)
        if client.on_sent is None or client.is_holding():
            return 0
        if not is_parallel:
            return self._report_sent(client)
        client.defer(BACKGROUND)  # it is flushed again then
        return 0

    cdef int _report_sent(self, Client client) except -1 with gil:
        callbacks, client.on_sent = client.on_sent, None
        self.dispatcher.hooks_due = True
        for callback in callbacks:
            callback()
        return 0

    cdef size_t send_at_once(self, Client client, iovec* parts, int count, bint with_next) except? 0 nogil:
        if client.unsent_bytes() or client.is_holding() or client.socket is not None:
            return 0
        return max(self._send(client, parts, count, with_next), 0)  # the next flush finds the cause of an error

    def uncork(self, Client client not None):
        if client.socket is None:
            send_corked(client.fd)


cdef inline size_t _serve(Connections loop, Client client, const char* data, size_t size, Blob* blob) except? 0 nogil:
    """The far end of a link signals that a request has to wait: see `node.proxy.sessions.reserving`."""
    cdef size_t consumed = loop.dispatcher.serve(client, data, size, blob)
    if client.postponed is not None and client.has_stream and client.block != NULL:
        (<Stream> client.socket).signal()
    return consumed


cdef inline bint _lacks_room(Client client, size_t size) noexcept nogil:
    """Whether the client must be closed rather than take that much more memory for its input."""
    return client.parser.max_bulk_bytes != INT64_MAX and not client.is_link and not can_allocate(size)


cdef int _close_for_input(Client client) except -1 with gil:
    client.main_loop.server.query_limit_exceeded(client)
    return client.main_loop.disconnect(client, "the query buffer limit was exceeded")


cdef inline size_t _read_size(Client client, size_t received) noexcept nogil:
    """How much to read into the shared buffer: the rest of a long argument, and enough to see whether another follows."""
    if client.parser.needed > SHARED_BYTES:
        return READ_BYTES
    return max(missing_bytes(&client.parser, received) + AHEAD_BYTES, <size_t> READ_BYTES)


cdef bint _outlasts_hang_up(Client client) noexcept nogil:
    """A blocking command ends with its connection. So do a paused request and a slow query, as in Redis. On a proxy
    port, pauses are part of the server's own work, and a query ends only if it is the last request.
    """
    if client.blocks_remotely:
        return False
    if client.block == NULL:
        return client.is_holding() or client.is_stopped or client.deferral
    if client.proxy is None or not (<Block> client.block).is_counted:
        return not (<Block> client.block).is_counted
    if (<Block> client.block).may_time_out:
        return False
    return (<Block> client.block).retry or client.is_holding() or client.input.size or _has_input(client.fd)


cdef int _review_links(Client client) except -1 with gil:
    client.paused_links = [link for link in client.paused_links if not link.try_resume()] or None
    return 0


cdef bint _has_input(int fd) noexcept nogil:
    cdef int size = 0
    return not ioctl(fd, FIONREAD, &size) and size


cdef inline uint32_t _polled(int events) noexcept nogil:
    if events & MUTED:
        return EPOLLONESHOT | (EPOLLOUT if events & WRITABLE else 0)  # errors cannot be masked, but are then reported only once
    return (EPOLLIN if events & READABLE else EPOLLRDHUP) | (EPOLLOUT if events & WRITABLE else 0)


cdef inline bint _owns_socket(Client client) noexcept nogil:
    """Whether this is a worker that may use the client's socket without the node's lock."""
    return is_parallel and not client.is_replica and (client.socket is None or client.tls != NULL)


cdef void _drop_closed(Queue* clients) noexcept nogil:
    cdef void* client
    for _ in range(queue_length(clients)):
        client = dequeue(clients)
        if (<Client> client).is_connected:
            enqueue(clients, client)


# Socket objects, with the results of system calls. `error` is for errno, which releasing the GIL may change.


cdef ssize_t _receive_from_object(Client client, char* data, size_t size, int* error) except -2 with gil:
    cdef bytes received
    try:
        received = client.socket.recv(size - CAPACITY_BYTES_MIN)
    except OSError as failed:
        return _fail_with(failed, error)
    memcpy(data, PyBytes_AS_STRING(received), PyBytes_GET_SIZE(received))
    return PyBytes_GET_SIZE(received)


cdef ssize_t _send_to_object(Client client, const iovec* part, int* error) except -2 with gil:
    try:
        return client.socket.send((<char*> part.iov_base)[:part.iov_len])
    except OSError as failed:
        return _fail_with(failed, error)


cdef ssize_t _fail_with(failed, int* error) except -2:
    error[0] = EAGAIN if isinstance(failed, BlockingIOError) else failed.errno or ECONNABORTED
    return -1


cdef inline ssize_t _with_errno(ssize_t result, const int* error) noexcept nogil:
    (&errno)[0] = error[0]
    return result
