"""See link.pyx."""

from libc.stdint cimport uint64_t

from node.client.client cimport Client
from node.client.held cimport ReplyBatch
from node.client.queue cimport Queue
from node.engine.core.blob cimport Blob
from node.engine.core.buffer cimport Buffer
from node.net.connections cimport Connections
from node.proxy.forwarding.frames cimport Scanner
from node.proxy.forwarding.reply_order cimport Place


cdef enum:  # in the place of a part's number
    UNCLAIMED = -1  # nobody gets the replies
    FOR_CALLBACK = -2
    FOR_BATCH = -3  # the reply is a grant
    FOR_DISCARD = -4  # any reply but OK closes the link


cdef struct Sent:  # a request that awaits its replies
    ReplyBatch* place  # NULL: it came from `submit`
    int part  # then, as there
    Buffer request  # kept in case it has to be repeated
    Blob* blob  # has the request, if the link's output refers to it; else NULL
    uint64_t number  # among its client's
    uint64_t key  # the hash of its only key; 0 if it has none or several
    int slot
    int reply_count  # more than one for a transaction
    bint is_write, blocks


cdef class Forwarded(Place):
    cdef char* _request
    cdef size_t _request_bytes
    cdef readonly uint64_t number, key
    cdef readonly int slot, reply_count
    cdef readonly bint is_write, blocks
    cdef readonly list replies


cdef class Receiver:
    cdef void store(self, int number, const char* frames, size_t size, size_t last_at) noexcept nogil
    cdef int advance(self) except -1 nogil


cdef class Link(Client):
    cdef Queue _sent
    cdef object _callbacks
    cdef int _submitted  # of those in `_sent`
    cdef bint _has_only_forwarded
    cdef Scanner _scanner
    cdef Buffer _frames  # the replies to the oldest request so far
    cdef size_t _frame_at  # where the last of them begins
    cdef int _frame_count
    cdef bint _is_paused
    cdef bint _is_discarding  # the rest of the current frame
    cdef bint _is_streaming  # the current frame has begun to move to its place
    cdef readonly Client origin
    cdef public object node, pool
    cdef public bint was_ready  # its pool has offered it for requests
    cdef readonly bint is_native
    cdef bint is_in_transaction  # its far end may be queueing requests, until the receiver sends EXEC or DISCARD
    # For request_order.pyx
    cdef bint takes_batches, is_listed, has_grant
    cdef int granted  # how many more requests its reservation covers
    cdef public bytes refusal
    cdef public object on_push, on_long_reply
    cdef Receiver receiver
    cdef int part  # its number in the receiver's last division
    cdef int rank  # among the receiver's links, by node ID

    cdef void forward(self, Sent* sent) noexcept nogil
    cdef void submit(self, const char* requests, size_t size, int reply_count, int part) noexcept nogil
    cpdef ask(self, bytes requests, int reply_count, callback)
    cpdef connect(self, Connections loop, int fd, socket, Client origin)
    cpdef retire(self)
    cpdef report_loss(self)
    cdef int signal(self) except -1 nogil
    cdef int _buffer_long(self, const char* data, size_t size) except -1 nogil
    cdef int _stream(self, ReplyBatch* place, const char* data, size_t size) except -1 nogil
    cdef bint _has_room(self, const Sent* sent, size_t size) except -1 with gil
    cdef void _clear_frames(self) noexcept nogil
    cdef int _announce(self, size_t size) except -1 with gil
    cdef bint _must_pause(self) noexcept nogil
    cdef int _pause(self) except -1 with gil
    cdef int _set_paused(self, bint is_paused) except -1
    cdef int _take_frame(self) except -1 nogil
    cdef int _take_push(self) except -1 with gil
    cdef int _pass_on(self, Sent* sent) except -1 nogil
    cdef int _take_grant(self) except -1 nogil
    cdef int reset(self) except -1 with gil
    cdef int _hand_over(self, Sent* sent, bint is_answered) except -1 with gil


cdef Sent* new_sent() noexcept nogil
cdef void add_sent(Queue* queue, Sent* sent) noexcept nogil
cdef Sent* take_sent(Queue* queue) noexcept nogil
cdef void drop(Sent* sent) noexcept nogil
cdef int give_back(Sent* sent, list replies) except -1
cdef bint skips_place(Client client, const ReplyBatch* place, const char* reply, size_t size) noexcept nogil
cdef bint has_backlog(Client client) noexcept nogil
