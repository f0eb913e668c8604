# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A connection to a node, which carries the requests of one client: a stream (`node.net.streams`) or a socket.

The event loop reads and writes it like a client. Replies come in the order of the requests, and go to their places
(reply_order.pyx) unchanged. Python only sees a request that may not have been served.

**State.** Between two requests of its client, a link's far end is in no transaction, and owes no reply. A link that may be in
any other state is `reset`: it is closed, and a new one takes its place.

**Flow control.** Long replies, and those to writes, are best left at their own node (`node.client.pacing`). So a link that brings
them *pauses* while its client has a backlog. A write's long reply is *streamed*: passed on as it arrives. Losing the link midway
closes the client.

A client may write all its requests before it reads. So its input is buffered while a link is paused, even if it is stalled.
If that input grows too long, the links resume, and only the client's output limit bounds the backlog.

**Memory.** Requests and replies are exempt from maxmemory. An error replaces a reply that is not streamed and
outgrows the free memory. One above the output limit closes the client.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcmp, memcpy, memset, strlen

from node.base.borrowed cimport bytes_data, bytes_len
from node.base.free_memory cimport can_allocate
from node.base.parallel cimport is_parallel
from node.client.client cimport READABLE
from node.client.held cimport backlog_of, is_next, release_held
from node.client.output cimport append_output, share_output
from node.client.pacing cimport wait_for_reader
from node.client.queue cimport dequeue, enqueue, has_items
from node.engine.core.blob cimport SHARED_BYTES_MIN, exempt_copy, new_blob, release_blob
from node.engine.core.buffer cimport append, close, exempt_buffer
from node.engine.core.memory cimport allocate_exempt, count_exempt, free_exempt, give_block, is_exempt, resized, take_block
from node.engine.core.numbers cimport parse_integer
from node.engine.core.transit cimport count_transit
from node.engine.request cimport LARGE_BYTES
from node.net.streams cimport Stream
from node.proxy.forwarding.frames cimport REPLY_COPIES, is_inside, scan, split
from node.proxy.forwarding.reply_order cimport ReplyOrder, abandon, fill, order_of

from collections import deque

from node.observe.python_heap import exempted
from node.proxy.forwarding.frames import TOO_LARGE

cdef enum:
    COPIED_BYTES_MAX = 16384  # a longer reply is given away with its buffer
    BACKLOG_BYTES_MAX = 1 << 18
    READ_AHEAD_BYTES_MAX = 32 << 20
    UNPAUSED_BYTES_MAX = 512  # of a write's reply; a client awaits too few of those for them to matter
    LINE_END_BYTES = 2
    COUNTED_BYTES_MAX = 512  # a longer reply is exempt while the session holds it
    KEPT_FRAME_BYTES_MAX = 4096  # an idle link's buffer counts toward maxmemory
    FORWARDED_BYTES = 128  # a `Forwarded`, and its entries in the session's lists
    SPARE_COUNT_MAX = 1024
    SPARE_BYTES_MAX = 256

cdef Buffer[SPARE_COUNT_MAX] _spare_buffers  # for requests; the node's lock guards them
cdef int _spare_count
cdef size_t _transit_bytes  # of the requests that wait for a link or its reply
cdef bytes _TOO_LARGE = TOO_LARGE

# How the replies begin among which node.proxy.peers.refusals finds refusals
cdef const char** _SUSPECT = [
    b"-MOVED", b"-ASK", b"-TRYAGAIN", b"-CLUSTERDOWN", b"-LOADING", b"-UNBLOCKED", b"-READONLY", b"-EXECABORT", NULL,
]


cdef class Forwarded(Place):
    """A client's request, with the fields of `Sent`. `replies` is None if its link was lost, and empty if it had none."""

    def __cinit__(self):
        count_exempt(FORWARDED_BYTES)

    def __dealloc__(self):
        count_exempt(-FORWARDED_BYTES)
        free_exempt(self._request)

    def take_request(self):
        """Returns the encoded request, once, for the session to repeat it."""
        if self.is_write and order_of(self.batch) != NULL:
            (<ReplyOrder> order_of(self.batch)).write_place = self.batch
        request = exempted(self._request[:self._request_bytes])
        free_exempt(self._request)
        self._request, self._request_bytes = NULL, 0
        return request


cdef class Receiver:
    """Gets the replies to the parts of a split request."""

    cdef void store(self, int number, const char* frames, size_t size, size_t last_at) noexcept nogil:
        """Copies a part's replies, of which the last begins at `last_at`. There are none if the link was lost."""

    cdef int advance(self) except -1 nogil:
        """Follows `store`, once the link has freed its copy."""
        raise NotImplementedError


cdef class Link(Client):
    """A connection to a node, for the requests of one client.

    `origin` is the client that it works for, and `node` the address that it leads to. `on_push` gets each frame that answers
    no request. `is_native`: the other node knows it as a link, and takes Shoal's internal requests on it.

    `on_long_reply` gets the size of a long bulk string before it is buffered, and may close the link.
    `refusal` is the error if the other node has refused the link, and so has run none of its requests.
    """

    cpdef connect(self, Connections loop, int fd, socket, Client origin):
        """Attaches the link to a socket. `socket` is as for `Connections.attach`. Raises OSError."""
        self.is_link, self.origin, self._has_only_forwarded = True, origin, True
        loop.attach(self, fd, socket)
        self.is_native = self.takes_batches = self.has_stream

    def __dealloc__(self):
        while has_items(&self._sent):
            drop(_take_oldest(self))
        close(&self._sent.items)
        close(&self._frames)

    @property
    def is_idle(self):
        return not has_items(&self._sent)

    cdef void forward(self, Sent* sent) noexcept nogil:
        if sent.request.size >= SHARED_BYTES_MIN:
            sent.blob = new_blob(sent.request.start, sent.request.capacity, False)
        add_sent(&self._sent, sent)
        if self.is_connected:
            share_output(self.open_output(), sent.request.start, sent.request.size, sent.blob)

    cdef void submit(self, const char* requests, size_t size, int reply_count, int part) noexcept nogil:
        """Sends requests, whose replies go to the `receiver` under the number `part`. The link must be connected."""
        cdef Sent* sent = new_sent()
        sent.reply_count, sent.part, self._has_only_forwarded = reply_count, part, False
        add_sent(&self._sent, sent)
        self._submitted += 1
        if self._is_paused:
            self.origin.schedule()
        if size < SHARED_BYTES_MIN:
            self.write(requests, size)
        elif self.is_connected:
            blob = exempt_copy(requests, size)
            share_output(self.open_output(), blob.start, size, blob)
            release_blob(blob)
        if not is_parallel and self.main_loop.is_parked:
            self.main_loop.wake()

    cpdef ask(self, bytes requests, int reply_count, callback):
        """Like `submit`. `callback` gets the list of replies, or None if the link is lost first."""
        if self._callbacks is None:
            self._callbacks = deque()
        self._callbacks.append(callback)
        self.submit(requests, len(requests), reply_count, FOR_CALLBACK)

    def tell(self, bytes requests not None, int reply_count):
        """Sends requests whose replies do not matter, unless the link is lost."""
        if not self.closing:
            self.submit(requests, len(requests), reply_count, UNCLAIMED)

    cdef int signal(self) except -1 nogil:
        """Releases the link's reservation, without a reply."""
        return (<Stream> self.socket).signal()

    cpdef retire(self):
        """Closes a link that is no longer needed. If it has only forwarded requests, it has left no state at its far end."""
        if self.has_stream and self._has_only_forwarded and not has_items(&self._sent):
            (<Stream> self.socket).closes_lazily = True
        self.close()

    cpdef report_loss(self):
        """Reports the requests of a link that has been closed."""
        cdef Sent* sent
        self._clear_frames()
        if self._is_streaming:
            self.origin.close("the connection to another node was lost in the middle of a reply")
        while has_items(&self._sent):
            sent = _take_oldest(self)
            if _is_for_receiver(sent):
                self._pass_on(sent)
            else:
                self._hand_over(sent, False)

    cdef size_t take_replies(self, const char* data, size_t size) except? 0 nogil:
        cdef size_t at = 0, more
        cdef bint is_long = False
        self.depth += 1  # `data` stays valid if a callback closes the link
        try:
            while at < size and not self.closing:
                more = scan(&self._scanner, data + at, size - at)
                if self.on_long_reply is not None and not self._frames.size and more + self._scanner.bulk_bytes > COPIED_BYTES_MAX:
                    self._announce(more + self._scanner.bulk_bytes)
                    if self.closing:
                        return size
                if self._is_discarding:
                    pass
                elif self._frames.size + more < SHARED_BYTES_MIN and not self._is_streaming:
                    append(&self._frames, data + at, more)
                elif more:
                    self._buffer_long(data + at, more)
                    if self.closing:
                        return size
                at += more
                if self._frames.size > UNPAUSED_BYTES_MAX:
                    is_long |= self._frames.size >= SHARED_BYTES_MIN or (has_items(&self._sent) and _oldest(self).is_write)
                if is_inside(&self._scanner):
                    break
                self._take_frame()
        finally:
            self.depth -= 1
        if self.has_stream:
            (<Stream> self.socket).bulk_bytes = self._scanner.bulk_bytes
        if (is_long or self._is_streaming) and not self._is_paused and self._must_pause():
            self._pause()
        return at

    cdef int _buffer_long(self, const char* data, size_t size) except -1 nogil:
        """Appends to the current frame, and checks the limits at every LARGE_BYTES. The parts of one request add up."""
        cdef void* order = _awaiting(self.origin)
        cdef size_t total = self._frames.size + size
        cdef const Sent* sent = NULL
        cdef char kind = self._frames.start[self._frame_at] if self._frames.size > self._frame_at else data[0]
        if kind != c">" and has_items(&self._sent) and self.on_long_reply is None:
            sent = _oldest(self)
        if self._is_streaming or (sent != NULL and self._frames.size - self._frame_at > BACKLOG_BYTES_MAX and _write_place(self)):
            return self._stream(_write_place(self), data, size)
        if sent != NULL and sent.place == NULL and order != NULL:
            total = (<ReplyOrder> order).gathered_bytes + size
            (<ReplyOrder> order).gathered_bytes = total
        if sent != NULL and total % LARGE_BYTES < size and not self._has_room(sent, total):
            self._is_discarding = True
            return _replace_frame(self, bytes_data(_TOO_LARGE), bytes_len(_TOO_LARGE))
        if self.on_long_reply is None:  # else its owner accounts for the reply
            exempt_buffer(&self._frames)
        append(&self._frames, data, size)
        return 0

    cdef int _stream(self, ReplyBatch* place, const char* data, size_t size) except -1 nogil:
        """Moves the current frame and `data` to the place, but for two bytes. So the last line end stands for the whole reply.

        The place outgrows a stream's window only if the link may not pause.
        """
        self._is_streaming = True
        if place == NULL or (place.replacement.size > 2 * LARGE_BYTES and not can_allocate(place.replacement.size)):
            return self.reset()
        cdef Buffer* reply = &place.replacement
        exempt_buffer(reply)
        append(reply, self._frames.start + self._frame_at, self._frames.size - self._frame_at)
        append(reply, data, size)
        reply.size -= LINE_END_BYTES
        self.origin.blocks_remotely = False  # from now on, pushes follow the reply
        (<ReplyOrder> order_of(place)).flush_soon()
        return _replace_frame(self, reply.start + reply.size, LINE_END_BYTES)

    cdef bint _has_room(self, const Sent* sent, size_t size) except -1 with gil:
        """Whether a reply may grow beyond this size. One that is given away with its buffer needs no copies."""
        cdef void* order = NULL if sent.place == NULL else order_of(sent.place)
        cdef bint is_copied = order == NULL or (<ReplyOrder> order).is_recovering or self._frame_at
        if 0 < self.main_loop.server.output_limit(self.origin).hard_bytes < size:
            self.origin.has_overflowed = True  # its own worker closes it
            self.origin.proceed()
            return False
        return can_allocate(REPLY_COPIES * size if is_copied else size // 2 + LARGE_BYTES)

    cdef void _clear_frames(self) noexcept nogil:
        if is_exempt(self._frames.start) or self._frames.capacity > KEPT_FRAME_BYTES_MAX:
            close(&self._frames)
        self._frames.size = self._frame_at = self._frame_count = 0

    cdef int _announce(self, size_t size) except -1 with gil:
        self.on_long_reply(size)
        return 0

    cpdef size_t pending_bytes(self) except? 0:
        return self._frames.size

    cdef bint _must_pause(self) noexcept nogil:
        """Whether the link must stop reading replies.

        A pause must end once the client reads. So a reply waits for earlier ones only if they cannot depend on it.
        """
        cdef void* order = <void*> self.origin.proxy
        if self.closing or not has_items(&self._sent) or self.origin.proxy is None:
            return False
        cdef const Sent* sent = _oldest(self)
        cdef ReplyBatch* place = _write_place(self) if self._is_streaming else sent.place
        cdef bint is_working = (<ReplyOrder> order).is_exclusive and not (<ReplyOrder> order).is_recovering
        if place == NULL and (is_working or sent.part == FOR_BATCH):
            return False  # the session's own work may hold something that other clients wait for
        if self.origin.block != NULL and _has_read_far_ahead(self.origin):
            return False
        backlog = backlog_of(&self.origin.held, place)
        if self.origin.output.size + backlog.ready_bytes > BACKLOG_BYTES_MAX:
            return True
        if self._is_streaming and place != NULL and not backlog.is_waiting:  # so the client costs no more than a stream's window
            return self.origin.output.size or place.replacement.size
        if not backlog.is_waiting or backlog.waiting_bytes <= BACKLOG_BYTES_MAX or (<ReplyOrder> order).is_recovering:
            return False
        return not self._submitted

    cdef int _pause(self) except -1 with gil:
        wait_for_reader(self.origin, self)
        return self._set_paused(True)

    def try_resume(self):
        """Resumes a paused link, if possible, after its client was flushed; returns whether it did."""
        if not self._must_pause():
            self._set_paused(False)
        return not self._is_paused

    cdef int _set_paused(self, bint is_paused) except -1:
        self._is_paused = is_paused
        if not self.has_stream:
            return self.main_loop.watch(self, self.events & ~READABLE if is_paused else self.events | READABLE)
        (<Stream> self.socket).pause(is_paused)
        return 0

    cdef int _take_frame(self) except -1 nogil:
        self._is_discarding = self._is_streaming = False
        if self._frames.start[self._frame_at] == c">":
            return self._take_push()
        if not has_items(&self._sent):
            return self.reset() if self.on_push is None else self._take_push()
        cdef Sent* sent = _oldest(self)
        cdef const char* frame = self._frames.start + self._frame_at
        cdef size_t size = self._frames.size - self._frame_at
        self._frame_count += 1
        if self._frame_count < sent.reply_count:
            self._frame_at = self._frames.size
            return 0
        _take_oldest(self)
        if _is_for_receiver(sent):
            return self._pass_on(sent)
        cdef void* order = NULL if sent.place == NULL else order_of(sent.place)
        if order != NULL and (<ReplyOrder> order).have_reads_expired():
            return self._hand_over(sent, False)
        if order == NULL or (<ReplyOrder> order).is_recovering or _is_suspect(frame, size):
            return self._hand_over(sent, True)
        if size > COPIED_BYTES_MAX and not self._frame_at:
            sent.place.replacement, self._frames, size = self._frames, sent.place.replacement, 0
        elif not sent.blocks and skips_place((<ReplyOrder> order).client, sent.place, frame, size):
            size = 0
        (<ReplyOrder> order).on_links = (<ReplyOrder> order).on_links - 1
        fill(sent.place, frame, size)
        _free(sent)
        self._clear_frames()
        return 0 if (<ReplyOrder> order).on_links else (<ReplyOrder> order).send_unsent()

    cdef int _take_push(self) except -1 with gil:
        frame = self._frames.start[self._frame_at:self._frames.size]
        self._frames.size = self._frame_at
        if not self._frame_at:
            self._clear_frames()
        if self.on_push is not None:
            self.on_push(frame)
        return 0

    cdef int _pass_on(self, Sent* sent) except -1 nogil:
        cdef int part = sent.part
        _free(sent)
        if part == FOR_BATCH:
            return self._take_grant()
        if part == FOR_DISCARD and self._frames.size and (self._frames.size != 5 or memcmp(self._frames.start, b"+OK", 3)):
            return self.reset()
        if part >= 0:
            self.receiver.store(part, self._frames.start if self._frames.size else <char*> b"", self._frames.size, self._frame_at)
        self._clear_frames()
        return self.receiver.advance() if part >= 0 else 0

    cdef int _take_grant(self) except -1 nogil:
        """A node that cannot reserve for a batch replies with an error."""
        cdef int64_t count = 0
        cdef void* order = _awaiting(self.origin)
        if self._frames.size:
            self.takes_batches = self._frames.start[0] == c":" and parse_integer(self._frames.start + 1, self._frames.size - 3, &count)
        self.granted, self.has_grant = count, count != 0
        self._clear_frames()
        return 0 if order == NULL else (<ReplyOrder> order).take_grant()

    cdef int reset(self) except -1 with gil:
        self._clear_frames()
        self.close("the link is out of step with the other node")
        return 0

    cdef int _hand_over(self, Sent* sent, bint is_answered) except -1 with gil:
        cdef bytes frames = self._frames.start[:self._frames.size] if is_answered else None
        cdef void* order = _awaiting(self.origin)
        if self._frames.size > COUNTED_BYTES_MAX and self.on_long_reply is None and order != NULL:
            (<ReplyOrder> order).keep(self._frames.size)
        self._clear_frames()
        cdef list replies = None if frames is None else [frames] if sent.reply_count == 1 else split(frames)
        frames = None  # the callback may need its memory
        if self.refusal is not None:
            replies = [self.refusal] * sent.reply_count if sent.place == NULL else []
        if sent.place == NULL:
            _free(sent)
            self._callbacks.popleft()(replies)
            return 0
        return give_back(sent, replies)


cdef int _replace_frame(Link link, const char* data, size_t size) noexcept nogil:
    """Puts `data` in the place of the current frame, and frees the rest of the buffer."""
    link._frames = Buffer(<char*> resized(link._frames.start, link._frame_at + size), link._frame_at, link._frame_at + size)
    append(&link._frames, data, size)
    return 0


cdef ReplyBatch* _write_place(Link link) noexcept nogil:
    """The place for the current frame, if that is the reply to a write of a client that is still there; else NULL."""
    cdef const Sent* sent = _oldest(link)
    cdef void* order = _awaiting(link.origin)
    if order == NULL or not link.origin.is_connected or link._frame_count < sent.reply_count - 1:
        return NULL
    return (<ReplyOrder> order).write_place if sent.place == NULL else sent.place if sent.is_write else NULL


cdef inline Py_ssize_t _sent_bytes(const Sent* sent) noexcept nogil:
    """A blob is exempt by itself."""
    return sizeof(Sent) + (sent.request.capacity if sent.blob == NULL else 0)


cdef inline bint _is_for_receiver(const Sent* sent) noexcept nogil:
    return sent.place == NULL and sent.part != FOR_CALLBACK


cdef void add_sent(Queue* queue, Sent* sent) noexcept nogil:
    """A request is exempt from maxmemory while it is in a queue."""
    enqueue(queue, sent)
    count_transit(&_transit_bytes, _sent_bytes(sent))


cdef Sent* take_sent(Queue* queue) noexcept nogil:
    cdef Sent* sent = <Sent*> dequeue(queue)
    count_transit(&_transit_bytes, -_sent_bytes(sent))
    return sent


cdef inline Sent* _oldest(Link link) noexcept nogil:
    return (<Sent**> (link._sent.items.start + link._sent.first))[0]


cdef inline Sent* _take_oldest(Link link) noexcept nogil:
    cdef Sent* sent = take_sent(&link._sent)
    link._submitted -= sent.place == NULL
    return sent


cdef inline void* _awaiting(Client client) noexcept nogil:
    """The client's `ReplyOrder` if it has a place to fill, else NULL."""
    cdef void* order = <void*> client.proxy
    return order if client.proxy is not None and (<ReplyOrder> order).awaited else NULL


cdef bint skips_place(Client client, const ReplyBatch* place, const char* reply, size_t size) noexcept nogil:
    """Appends a reply straight to the client's output if it is the next one, which saves an allocation."""
    if is_parallel or client.depth:
        return False
    release_held(&client.held, &client.output)
    if not is_next(&client.held, place):
        return False
    append_output(&client.output, reply, size)
    return True


cdef inline bint _has_read_far_ahead(Client client) noexcept nogil:
    return client.input.size > min(<size_t> READ_AHEAD_BYTES_MAX, client.main_loop.query_limit_bytes // 2)


cdef bint has_backlog(Client client) noexcept nogil:
    """Whether a request whose replies cannot wait at other nodes should wait for the client to read."""
    return client.output.size + backlog_of(&client.held, NULL).ready_bytes > BACKLOG_BYTES_MAX and not _has_read_far_ahead(client)


cdef void drop(Sent* sent) noexcept nogil:
    """Frees a request that will get no reply."""
    if sent.place != NULL:
        abandon(sent.place)
    _free(sent)


cdef int give_back(Sent* sent, list replies) except -1:
    """Passes a client's request to its session, and frees `sent`."""
    cdef void* owner = order_of(sent.place)
    cdef Forwarded forwarded = Forwarded.__new__(Forwarded)
    cdef ReplyOrder order
    forwarded.batch, forwarded._request_bytes, forwarded.replies = sent.place, sent.request.size, replies
    forwarded._request = <char*> memcpy(allocate_exempt(sent.request.size), sent.request.start, sent.request.size)
    forwarded.number, forwarded.key, forwarded.slot, forwarded.reply_count = sent.number, sent.key, sent.slot, sent.reply_count
    forwarded.is_write, forwarded.blocks = sent.is_write, sent.blocks
    _free(sent)
    if owner != NULL:
        order = <ReplyOrder> owner
        order.on_links -= 1
        order.is_recovering = order.is_exclusive = True
        if order.client.paused_links is not None:
            order.client.schedule()
        order.returned(forwarded, not order.on_links)
    return 0


cdef Sent* new_sent() noexcept nogil:
    global _spare_count
    cdef Sent* sent = <Sent*> take_block(sizeof(Sent))
    memset(sent, 0, sizeof(Sent))
    if _spare_count:
        _spare_count -= 1
        sent.request = _spare_buffers[_spare_count]
    return sent


cdef void _free(Sent* sent) noexcept nogil:
    global _spare_count
    if sent.blob != NULL:
        release_blob(sent.blob)
    elif sent.request.capacity <= SPARE_BYTES_MAX and _spare_count < SPARE_COUNT_MAX:
        _spare_buffers[_spare_count] = Buffer(sent.request.start, 0, sent.request.capacity)
        _spare_count += 1
    else:
        close(&sent.request)
    give_block(<char*> sent, sizeof(Sent))


cdef bint _is_suspect(const char* frame, size_t size) noexcept nogil:
    cdef int at = 0
    while frame[0] == c"-" and _SUSPECT[at] != NULL:
        if size > strlen(_SUSPECT[at]) and not memcmp(frame, _SUSPECT[at], strlen(_SUSPECT[at])):
            return True
        at += 1
    return False
