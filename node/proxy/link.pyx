# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A connection to another node's client port, which carries the requests of any number of clients.

The event loop reads and writes it like a client, so a turn's requests leave in one system call. Replies come in the order
of the requests, and go to their places (order.pyx) unchanged. Python only sees a request that may not have been served.
"""

from libc.string cimport memcmp, memset, strlen

from node.base.parallel cimport is_parallel
from node.client.queue cimport dequeue, enqueue, has_items
from node.engine.core.buffer cimport append, clear, close
from node.engine.core.memory cimport give_block, take_block
from node.net.connections cimport Connections
from node.proxy.frames cimport is_inside, scan, split
from node.proxy.order cimport ReplyOrder, abandon, fill, order_of

from collections import deque

cdef enum:
    COPIED_BYTES_MAX = 16384  # a longer reply is given away with its buffer

# How the replies begin among which node.proxy.refusals finds refusals
cdef const char** _SUSPECT = [
    b"-MOVED", b"-ASK", b"-TRYAGAIN", b"-CLUSTERDOWN", b"-LOADING", b"-UNBLOCKED", b"-READONLY", b"-EXECABORT", NULL,
]


cdef class Forwarded(Place):
    """A client's request, with the fields of `Sent`. `replies` is None if its link was lost, and empty if it had none."""


cdef class Link(Client):
    """`on_push` gets each frame that answers no request."""

    def connect(self, Connections loop not None, int fd, socket):
        """`socket` is as for `Connections.attach`. Raises OSError."""
        self.is_link, self.has_state, self._callbacks = True, True, deque()
        loop.attach(self, fd, socket)

    def __dealloc__(self):
        cdef Sent* sent
        while (sent := <Sent*> dequeue(&self._sent)) != NULL:
            if sent.place != NULL:
                abandon(sent.place)
            _free(sent)
        close(&self._sent.items)
        close(&self._frames)

    @property
    def is_idle(self):
        return not has_items(&self._sent)

    cdef void forward(self, Sent* sent) noexcept nogil:
        enqueue(&self._sent, sent)
        self.write(sent.request.start, sent.request.size)

    def ask(self, bytes requests not None, int reply_count, callback not None):
        """`callback` gets the list of replies, or None if the link is lost first. The link must be connected."""
        cdef Sent* sent = new_sent()
        sent.reply_count = reply_count
        enqueue(&self._sent, sent)
        self._callbacks.append(callback)
        self.write(requests, len(requests))
        if not is_parallel and self.host.is_parked:
            self.host.wake()

    def report_loss(self):
        """Reports the requests of a link that has been closed."""
        while has_items(&self._sent):
            self._hand_over(<Sent*> dequeue(&self._sent), False)

    cdef size_t take_replies(self, const char* data, size_t size) except? 0 nogil:
        cdef size_t at = 0, more
        self.depth += 1  # `data` stays valid if a callback closes the link
        try:
            while at < size and not self.closing:
                more = scan(&self._scanner, data + at, size - at)
                append(&self._frames, data + at, more)
                at += more
                if is_inside(&self._scanner):
                    break
                self._take_frame()
        finally:
            self.depth -= 1
        return at

    cdef int _take_frame(self) except -1 nogil:
        cdef const char* frame = self._frames.start + self._frame_at
        cdef size_t size = self._frames.size - self._frame_at
        if frame[0] == c">" or not has_items(&self._sent):
            return self._take_push()
        cdef Sent* sent = (<Sent**> (self._sent.items.start + self._sent.first))[0]
        self._frame_count += 1
        if self._frame_count < sent.reply_count:
            self._frame_at = self._frames.size
            return 0
        dequeue(&self._sent)
        cdef void* order = NULL if sent.place == NULL else order_of(sent.place)
        if order == NULL or (<ReplyOrder> order).is_recovering or _is_suspect(frame, size):
            self._hand_over(sent, True)
        else:
            if size > COPIED_BYTES_MAX and not self._frame_at:
                sent.place.replacement, self._frames, size = self._frames, sent.place.replacement, 0
            (<ReplyOrder> order).on_links = (<ReplyOrder> order).on_links - 1
            fill(sent.place, frame, size)
            _free(sent)
        clear(&self._frames)
        self._frame_at = self._frame_count = 0
        return 0

    cdef int _take_push(self) except -1 with gil:
        frame = self._frames.start[self._frame_at:self._frames.size]
        self._frames.size = self._frame_at
        if not self._frame_at:
            clear(&self._frames)
        if self.on_push is not None:
            self.on_push(frame)
        return 0

    cdef int _hand_over(self, Sent* sent, bint is_answered) except -1 with gil:
        cdef list replies = split(self._frames.start[:self._frames.size]) if is_answered else None
        if sent.place == NULL:
            _free(sent)
            self._callbacks.popleft()(replies)
            return 0
        return give_back(sent, replies)


cdef int give_back(Sent* sent, list replies) except -1:
    """Passes a client's request to its session, and frees `sent`."""
    cdef void* owner = order_of(sent.place)
    cdef Forwarded forwarded = Forwarded.__new__(Forwarded)
    cdef ReplyOrder order
    forwarded.batch, forwarded.request, forwarded.replies = sent.place, sent.request.start[:sent.request.size], replies
    forwarded.number, forwarded.key, forwarded.slot, forwarded.reply_count = sent.number, sent.key, sent.slot, sent.reply_count
    forwarded.is_write, forwarded.blocks = sent.is_write, sent.blocks
    _free(sent)
    if owner != NULL:
        order = <ReplyOrder> owner
        order.on_links -= 1
        order.is_recovering = order.is_exclusive = True
        order.returned(forwarded, not order.on_links)
    return 0


cdef Sent* new_sent() noexcept nogil:
    cdef Sent* sent = <Sent*> take_block(sizeof(Sent))
    memset(sent, 0, sizeof(Sent))
    return sent


cdef void _free(Sent* sent) noexcept nogil:
    close(&sent.request)
    give_block(<char*> sent, sizeof(Sent))


cdef bint _is_suspect(const char* frame, size_t size) noexcept nogil:
    cdef int at = 0
    while frame[0] == c"-" and _SUSPECT[at] != NULL:
        if size > strlen(_SUSPECT[at]) and not memcmp(frame, _SUSPECT[at], strlen(_SUSPECT[at])):
            return True
        at += 1
    return False
