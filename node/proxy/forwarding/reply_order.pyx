# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Keeps a client's replies in the order of its requests, whichever node answers first.

A request that this node does not answer at once gets a *place* in the client's output: an empty held reply
(`node.client.held`). Later requests go on, and their replies queue behind it. A request that must not overtake the
earlier ones *stalls*: the client is blocked until all its places are filled, and the request then begins again.
"""

from cpython.object cimport PyObject

from node.base.atomics cimport poke_int
from node.base.clock cimport now_ns
from node.base.parallel cimport is_parallel
from node.client.blocks cimport Block
from node.client.client cimport ON
from node.client.held cimport hold_reply, insert_before_last, new_batch, release_batch
from node.client.queue cimport queue_length
from node.client.topics cimport add_interest, drop_interests
from node.dispatch.checks cimport BLOCKED
from node.engine.core.blob cimport SHARED_BYTES_MIN
from node.engine.core.buffer cimport append
from node.engine.core.memory cimport count_exempt, exempt

from node.client import blocks

cdef Block _STALLED = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_STALLED.is_counted = False


cdef class ReplyOrder(Forwarder):
    cdef ReplyBatch* reserve(self, Call call) noexcept nogil:
        """A place for the reply to the current request. It takes none while CLIENT REPLY suppresses replies."""
        cdef ReplyBatch* place = new_batch()
        add_interest(&place.clients, &self.client.interests, <void*> self)
        poke_int(&self.awaited, self.awaited + 1)
        hold_reply(&self.client.held, place, call.reply_end(), 0, self.client.reply_mode != ON)
        if self.client.blocks_remotely:
            insert_before_last(&self.client.held, NULL, 0)  # so that the earlier replies leave
        return place

    cdef int stall(self, Call call) except -1 nogil:
        self._clients.start_block(self.client, _STALLED)
        return BLOCKED

    cdef void end_stall(self) noexcept nogil:
        if self.client.block == <PyObject*> _STALLED:
            self._clients.stop_block(self.client)
            self.client.proceed()

    cdef void keep(self, size_t size) noexcept nogil:
        """Exempts a request or reply that the session holds from maxmemory, until the next place is filled."""
        self._kept_bytes += size
        count_exempt(size)

    cdef void _forget_gathered(self) noexcept nogil:
        if self._kept_bytes:
            count_exempt(-<Py_ssize_t> self._kept_bytes)
        self.gathered_bytes = self._kept_bytes = 0

    cdef void flush_soon(self) noexcept nogil:
        self.client.schedule()
        if not is_parallel and self.client.main_loop.is_parked:
            self.client.main_loop.wake()

    cdef void _answered(self) noexcept nogil:
        self._forget_gathered()
        self.write_place = NULL
        ReplyOrder.flush_soon(self)
        if <size_t> self.awaited == queue_length(&self.unsent) + 1:
            self.is_exclusive, self.is_recovering, self.reads_expire_ns = False, False, 0
        if self.awaited == 1:
            self.sent_bytes, self.client.blocks_remotely = 0, False
            self.end_stall()
        poke_int(&self.awaited, self.awaited - 1)

    cdef bint have_reads_expired(self) noexcept nogil:
        """Call for each reply. One that comes in time shows that all requests have left in time."""
        if self.reads_expire_ns and now_ns() < self.reads_expire_ns:
            self.reads_expire_ns = 0
        return self.reads_expire_ns != 0

    cdef int take_grant(self) except -1 nogil:
        """See request_order.pyx."""
        raise NotImplementedError


cdef class Place:
    """A place for Python code, which must `fill` it."""

    def __dealloc__(self):
        if self.batch != NULL:
            abandon(self.batch)

    cpdef fill(self, bytes reply):
        cdef ReplyBatch* batch = self.batch
        self.batch = NULL
        if batch != NULL:
            order = None if order_of(batch) == NULL else <object> order_of(batch)
            fill(batch, reply, len(reply))
            if order is not None:
                (<ReplyOrder> order).send_unsent()


cdef void fill(ReplyBatch* place, const char* reply, size_t size) noexcept nogil:
    """Appends to what the place has, and releases it."""
    cdef void* order = order_of(place)
    if order != NULL:
        append(&place.replacement, reply, size)
        if place.replacement.size >= SHARED_BYTES_MIN:
            exempt(place.replacement.start)
        (<ReplyOrder> order)._answered()
    release_batch(place)


cdef void abandon(ReplyBatch* place) noexcept nogil:
    """Gives up a place whose client has gone or is being freed."""
    drop_interests(&place.clients.interests)
    fill(place, b"", 0)
