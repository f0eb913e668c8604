# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Keeps a client's replies in the order of its requests, whichever node answers first.

A request that this node does not answer at once gets a *place* in the client's output: an empty held reply
(`node.client.held`). Later requests go on, and their replies queue behind it. A request that must not overtake the
earlier ones *stalls*: the client is blocked until all its places are filled, and the request then begins again.

A request that is split has a place for each part too. The last reply joins them in the place of the whole.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport memcmp, memset

from node.base.atomics cimport poke_int
from node.base.parallel cimport is_parallel
from node.client.blocks cimport Block
from node.client.client cimport ON
from node.client.held cimport hold_reply, new_batch, release_batch
from node.client.topics cimport add_interest, drop_interests
from node.dispatch.call cimport append_length
from node.dispatch.checks cimport POSTPONED
from node.engine.core.buffer cimport append, close
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer

from node.client import blocks

cdef enum:
    ONE_VALUE_BYTES = 4  # of the head of an array of one value

cdef Block _STALLED = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_STALLED.is_counted = False


cdef class ReplyOrder(Forwarder):
    def __init__(self, Client client not None, ClientTable clients not None):
        self.client, self._clients = client, clients

    cdef Batch* reserve(self, Call call) noexcept nogil:
        """A place for the reply to the current request. It takes none while CLIENT REPLY suppresses replies."""
        cdef Batch* place = _new_place(self)
        hold_reply(&self.client.held, place, call.reply_end(), 0, self.client.reply_mode != ON)
        return place

    cdef Join* reserve_join(self, Call call, Joining joining, size_t count) noexcept nogil:
        """Like `reserve`, for a request of `count` parts. Each must get its place before any is filled."""
        cdef Join* join = <Join*> allocate(sizeof(Join) + count * sizeof(Buffer))
        join[0] = Join(self.reserve(call), joining, <Buffer*> (join + 1), count, count)
        memset(join.replies, 0, count * sizeof(Buffer))
        return join

    cdef Batch* reserve_part(self, Join* join, size_t index) noexcept nogil:
        cdef Batch* place = _new_place(self)
        place.next, place.offset = <Batch*> join, index
        return place

    cdef int stall(self, Call call) except -1 nogil:
        self._clients.start_block(self.client, _STALLED)
        return POSTPONED

    cdef void _answered(self) noexcept nogil:
        self.client.schedule()
        if self.awaited == 1:
            self.sent_bytes, self.is_exclusive, self.is_recovering, self.client.blocks_remotely = 0, False, False, False
            if self.client.block == <PyObject*> _STALLED:
                self._clients.stop_block(self.client)
                self.client.proceed()
        poke_int(&self.awaited, self.awaited - 1)
        if not is_parallel and self.client.host.is_parked:
            self.client.host.wake()


cdef class Place:
    """A place for Python code, which must `fill` it."""

    def __dealloc__(self):
        if self.batch != NULL:
            abandon(self.batch)

    def fill(self, bytes reply not None):
        cdef Batch* batch = self.batch
        self.batch = NULL
        if batch != NULL:
            fill(batch, reply, len(reply))


cdef Batch* _new_place(ReplyOrder order) noexcept nogil:
    cdef Batch* place = new_batch()
    add_interest(&place.clients, &order.client.interests, <void*> order)
    poke_int(&order.awaited, order.awaited + 1)
    return place


cdef void fill(Batch* place, const char* reply, size_t size) noexcept nogil:
    """Appends to what the place has, and releases it."""
    cdef void* order = order_of(place)
    cdef Join* join = <Join*> place.next
    if order != NULL:
        append(&place.replacement, reply, size)
        (<ReplyOrder> order)._answered()
    if join != NULL:
        join.replies[place.offset], place.replacement = place.replacement, join.replies[place.offset]
        join.missing -= 1
    release_batch(place)
    if join != NULL and not join.missing:
        _end(join)


cdef void abandon(Batch* place) noexcept nogil:
    """For a place whose client has gone, or is being freed."""
    drop_interests(&place.clients.interests)
    fill(place, b"", 0)


cdef void _end(Join* join) noexcept nogil:
    cdef size_t at
    cdef bint is_whole = True
    for at in range(join.count):
        is_whole &= join.replies[at].size != 0
    if is_whole:
        _join_replies(join, &join.place.replacement)
        fill(join.place, b"", 0)
    else:
        abandon(join.place)
    for at in range(join.count):
        close(&join.replies[at])
    free(join)


cdef void _join_replies(const Join* join, Buffer* into) noexcept nogil:
    """An error takes the place of the whole reply; above all one that leaves the outcome open."""
    cdef const Buffer* reply
    cdef const Buffer* error = NULL
    cdef int64_t count = 0, total = 0
    cdef size_t at
    for at in range(join.count):
        reply = &join.replies[at]
        if reply.start[0] == c"-" and (error == NULL or (reply.size > 12 and not memcmp(reply.start, b"-UNCONFIRMED", 12))):
            error = reply
    if error != NULL or join.joining == FIRST:
        reply = error
        if reply == NULL:
            reply = &join.replies[0]
        append(into, reply.start, reply.size)
    elif join.joining == COUNTS:
        for at in range(join.count):
            if join.replies[at].size > 3 and parse_integer(join.replies[at].start + 1, join.replies[at].size - 3, &count):
                total += count
        append_length(into, c":", total)
    else:
        append_length(into, c"*", join.count)
        for at in range(join.count):
            reply = &join.replies[at]
            append(into, reply.start + ONE_VALUE_BYTES, max(reply.size, <size_t> ONE_VALUE_BYTES) - ONE_VALUE_BYTES)
