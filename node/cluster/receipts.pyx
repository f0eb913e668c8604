# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Holds the reply to a PUBLISH on a proxy port until the other nodes have delivered the message.

Each node answers with a *receipt*: the number of its subscribers for which it has queued the message. The sum replaces
the count in the held reply (`node.client.held`). A message that is published after that reply cannot overtake this one
on any node. The client's later requests run meanwhile.

In a transaction the count is a part of EXEC's reply, and a script's reply does not have it at all. So these also get a
*barrier*: an empty held reply before all those that the client has not been given yet. It lasts until the last message
behind it has its receipts, so no reply leaves in halves.
"""

from libc.string cimport memmove

from node.base.parallel cimport is_parallel
from node.client.client cimport Client
from node.client.held cimport ReplyBatch, hold_reply, new_batch, release_batch
from node.client.topics cimport add_interest
from node.dispatch.call cimport append_length
from node.engine.core.buffer cimport append, clear


cdef struct Pending:
    ReplyBatch* reply  # or NULL, like the next
    ReplyBatch* barrier  # its `offset` is its position in the client's output
    int64_t count
    int missing


cdef inline Pending* _pending(const Receipts* receipts) noexcept nogil:
    return <Pending*> receipts.messages.start


cdef inline size_t _length(const Receipts* receipts) noexcept nogil:
    return receipts.messages.size // sizeof(Pending)


cdef inline void* _client_of(const ReplyBatch* batch) noexcept nogil:
    """NULL if it has gone."""
    return batch.clients.interests.first.holder if batch.clients.interests.count else NULL


cdef bint expect_receipt(Receipts* receipts, Outstanding* peer) noexcept nogil:
    """Counts on a peer for the next `await_receipts`; False if it has yet to send receipts that were abandoned.

    While any of its receipts is awaited, the peer must be asked for each further one.
    """
    if peer.abandoned:
        return False
    if not peer.awaited:
        peer.number, peer.silent_checks = receipts.base + _length(receipts), 0
    peer.awaited += 1
    return True


cdef void await_receipts(Receipts* receipts, Call call, size_t start, int64_t count, int peers) noexcept nogil:
    """Holds the call's last reply, which begins at `start` and has this node's `count`."""
    cdef Pending message = Pending(NULL, NULL, count, peers)
    if call.in_unit or not call.may_share:
        message.barrier = _take_barrier(receipts, call.client)
    if call.may_share:  # else the reply goes to a script or a module
        message.reply = _hold(call.client, start, call.reply_end() - start)
    append(&receipts.messages, &message, sizeof(Pending))


cdef ReplyBatch* _hold(Client client, size_t offset, size_t size) noexcept nogil:
    cdef ReplyBatch* batch = new_batch()
    add_interest(&batch.clients, &client.interests, <void*> client)
    hold_reply(&client.held, batch, offset, size, False)
    return batch


cdef ReplyBatch* _take_barrier(Receipts* receipts, Client client) noexcept nogil:
    """Returns a new barrier, or takes over that of the previous message if it is in the same place."""
    cdef int64_t position = client.held.output.consumed + client.held.output.size
    cdef ReplyBatch* barrier = _pending(receipts)[_length(receipts) - 1].barrier if _length(receipts) else NULL
    if barrier != NULL and _client_of(barrier) == <void*> client and barrier.offset == position:
        _pending(receipts)[_length(receipts) - 1].barrier = NULL
    else:
        barrier = _hold(client, 0, 0)
        barrier.offset = position
    return barrier


cdef void add_receipt(Receipts* receipts, Outstanding* peer, uint32_t count) noexcept nogil:
    """Counts a peer's next receipt. One that nobody has asked for is ignored."""
    cdef Pending* message
    if peer.abandoned:
        peer.abandoned -= 1
    elif peer.awaited:
        message = _pending(receipts) + (peer.number - receipts.base)
        message.count += count
        message.missing -= 1
        peer.number, peer.awaited, peer.silent_checks = peer.number + 1, peer.awaited - 1, 0
        if not message.missing:
            _release_complete(receipts)


cdef void abandon_receipts(Receipts* receipts, Outstanding* peer) noexcept nogil:
    """Stops waiting for a peer."""
    cdef size_t awaited = peer.awaited
    while peer.awaited:
        add_receipt(receipts, peer, 0)
    peer.abandoned += awaited


cdef void _release_complete(Receipts* receipts) noexcept nogil:
    cdef Pending* message = _pending(receipts) + receipts.done
    while receipts.done < _length(receipts) and not message.missing:
        if message.reply != NULL:
            append_length(&message.reply.replacement, c":", message.count)
            _release(message.reply)
        if message.barrier != NULL:
            _release(message.barrier)
        message += 1
        receipts.done += 1
    if receipts.done > _length(receipts) // 2:
        receipts.messages.size -= receipts.done * sizeof(Pending)
        memmove(receipts.messages.start, message, receipts.messages.size)
        receipts.base, receipts.done = receipts.base + receipts.done, 0
        if not receipts.messages.size:
            clear(&receipts.messages)


cdef void _release(ReplyBatch* batch) noexcept nogil:
    cdef void* client = _client_of(batch)
    release_batch(batch)
    if client != NULL:
        (<Client> client).schedule()
        if not is_parallel and (<Client> client).main_loop.is_parked:
            (<Client> client).main_loop.wake()
