# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Replies that wait for replicas, in the durable mode, or that another node has yet to give.

A client's output is held from the first reply to a write on, until the `ReplyBatch` of that turn is released.
Requests are still served meanwhile, and their replies queue behind. `node.replication.confirmation` decides
when a batch is released, and whether an error replaces its replies.

A forwarded request has a batch of its own with an empty reply, which the real one replaces (`node.proxy.forwarding.reply_order`).
So does the count of a PUBLISH (`node.cluster.receipts`), which may lie within the held reply to an EXEC.
A replacement that a batch has before its release is the beginning of a reply, and waits only for the earlier ones.

All of this is exempt from maxmemory, and needs the node's lock.
"""

from libc.string cimport memmove, memset

from node.client.output cimport append_output, move_output, share_output
from node.client.topics cimport Interest, drop_interests
from node.engine.core.blob cimport SHARED_BYTES_MIN, new_blob, release_blob
from node.engine.core.buffer cimport append, close, exempt_buffer, reserve
from node.engine.core.memory cimport block_bytes, give_block, take_block
from node.engine.core.transit cimport count_transit

cdef enum:
    INSERTED = -1  # as the `writes` of a batch: its replacement is from `insert_before_last`

cdef size_t _transit_bytes


cdef struct Write:  # its reply in the held output
    uint64_t start
    size_t size
    bint is_error
    ReplyBatch* batch


cdef inline Py_ssize_t _batch_bytes(const ReplyBatch* batch) noexcept nogil:
    """Its share of `_transit_bytes`. Long and inserted replacements are exempt by themselves."""
    if not batch.is_released:
        return sizeof(ReplyBatch) + block_bytes(sizeof(Interest))
    if batch.writes == INSERTED or batch.replacement.size >= SHARED_BYTES_MIN:
        return sizeof(ReplyBatch)
    return sizeof(ReplyBatch) + batch.replacement.capacity


cdef inline void _mark_released(ReplyBatch* batch) noexcept nogil:
    cdef Py_ssize_t before = _batch_bytes(batch)
    batch.is_released = True
    count_transit(&_transit_bytes, _batch_bytes(batch) - before)


cdef inline Write* _reserve_write(HeldOutput* held) noexcept nogil:
    cdef size_t before = held.writes.capacity
    cdef Write* write = <Write*> reserve(&held.writes, sizeof(Write))
    count_transit(&_transit_bytes, held.writes.capacity - before)
    return write


cdef inline void _close_writes(HeldOutput* held) noexcept nogil:
    cdef Py_ssize_t size = held.writes.capacity
    if size:
        close(&held.writes)
        count_transit(&_transit_bytes, -size)


cdef ReplyBatch* new_batch() noexcept nogil:
    cdef ReplyBatch* batch = <ReplyBatch*> take_block(sizeof(ReplyBatch))
    memset(batch, 0, sizeof(ReplyBatch))
    batch.uses = 1
    count_transit(&_transit_bytes, _batch_bytes(batch))
    return batch


cdef void release_batch(ReplyBatch* batch) noexcept nogil:
    """The caller has scheduled its clients, and must not use it again."""
    _mark_released(batch)
    drop_interests(&batch.clients.interests)
    _drop_reference(batch)


cdef void _drop_reference(ReplyBatch* batch) noexcept nogil:
    batch.uses -= 1
    if not batch.uses:
        count_transit(&_transit_bytes, -_batch_bytes(batch))
        close(&batch.replacement)
        give_block(<char*> batch, sizeof(ReplyBatch))


cdef bint hold_reply(HeldOutput* held, ReplyBatch* batch, size_t offset, size_t size, bint is_error) noexcept nogil:
    """Holds the reply that starts `offset` bytes into what is written next; True if it is the client's first of the batch."""
    cdef Write* write = _reserve_write(held)
    cdef uint64_t start = held.output.consumed + held.output.size + offset
    cdef bint is_first = not held.writes.size or (write - 1).batch != batch
    while write > <Write*> held.writes.start + held.first and (write - 1).start > start:
        write[0] = (write - 1)[0]
        write -= 1
    write[0] = Write(start, size, is_error, batch)
    held.writes.size += sizeof(Write)
    batch.uses += 1
    batch.writes += not is_error
    return is_first


cdef void cancel_replacements(HeldOutput* held, size_t offset) noexcept nogil:
    """Call when what was to be written from `offset` on is dropped, although parts of it may be held."""
    cdef Write* writes = <Write*> held.writes.start
    cdef uint64_t start = held.output.consumed + held.output.size + offset
    cdef size_t at = held.writes.size // sizeof(Write)
    while at > held.first and writes[at - 1].start + writes[at - 1].size > start:
        at -= 1
        writes[at] = Write(start, 0, True, writes[at].batch)


cdef void insert_before_last(HeldOutput* held, const char* data, size_t size) noexcept nogil:
    """Adds output right before the last held reply. It does not wait for that reply, nor does any output before it."""
    cdef Write* last = <Write*> (held.writes.start + held.writes.size) - 1
    if last == <Write*> held.writes.start + held.first or (last - 1).start != last.start or (last - 1).batch.writes != INSERTED:
        last = _reserve_write(held)
        held.writes.size += sizeof(Write)
        last[0] = (last - 1)[0]
        (last - 1)[0] = Write(last.start, 0, False, new_batch())
        (last - 1).batch.writes = INSERTED
        _mark_released((last - 1).batch)
    if size:
        exempt_buffer(&(last - 1).batch.replacement)
        append(&(last - 1).batch.replacement, data, size)


cdef void release_held(HeldOutput* held, Output* output) noexcept nogil:
    """Moves what may leave now to `output`. None of the client's commands may be running."""
    cdef Write* writes = <Write*> held.writes.start
    cdef size_t at = held.first, count = held.writes.size // sizeof(Write)
    while at < count and writes[at].batch.is_released:
        if writes[at].batch.replacement.size and not writes[at].is_error and writes[at].start >= held.output.consumed:
            move_output(&held.output, output, writes[at].start - held.output.consumed)
            move_output(&held.output, NULL, writes[at].size)
            _append_replacement(output, writes[at].batch)
        _drop_reference(writes[at].batch)
        at += 1
    if at == count:
        move_output(&held.output, output, held.output.size)
        _close_writes(held)
        at = 0
    elif at > held.first or writes[at].batch.replacement.size:
        move_output(&held.output, output, max(writes[at].start, held.output.consumed) - held.output.consumed)
        if writes[at].batch.replacement.size:
            if not writes[at].is_error:
                append_output(output, writes[at].batch.replacement.start, writes[at].batch.replacement.size)
            close(&writes[at].batch.replacement)
        if at > count // 2:
            held.writes.size = (count - at) * sizeof(Write)
            memmove(writes, writes + at, held.writes.size)
            at = 0
    held.first = at


cdef inline void _append_replacement(Output* output, ReplyBatch* batch) noexcept nogil:
    """A long one is given away with its buffer at its last use."""
    cdef Buffer reply = batch.replacement
    if reply.size < SHARED_BYTES_MIN or batch.uses > 1 or reply.capacity > 2 * reply.size:
        append_output(output, reply.start, reply.size)
        return
    blob = new_blob(reply.start, reply.capacity, False)
    batch.replacement = Buffer(NULL, 0, 0)
    share_output(output, reply.start, reply.size, blob)
    release_blob(blob)


cdef bint is_next(const HeldOutput* held, const ReplyBatch* batch) noexcept nogil:
    """Whether the batch's replacement would be the first to leave."""
    if not held.writes.size:
        return False
    cdef const Write* write = <Write*> held.writes.start + held.first
    return write.batch == batch and write.start == held.output.consumed and not write.is_error


cdef ReplyBacklog backlog_of(const HeldOutput* held, const ReplyBatch* batch) noexcept nogil:
    cdef ReplyBacklog backlog = ReplyBacklog(0, 0, False)
    cdef const ReplyBatch* each
    cdef bint is_waiting = False
    cdef size_t at
    for at in range(held.first, held.writes.size // sizeof(Write)):
        each = (<Write*> held.writes.start)[at].batch
        if each == batch:
            backlog.is_waiting = is_waiting
        is_waiting |= not each.is_released
        if is_waiting:
            backlog.waiting_bytes += each.replacement.size
        else:
            backlog.ready_bytes += each.replacement.size
    return backlog


cdef void drop_held(HeldOutput* held) noexcept nogil:
    cdef size_t at
    for at in range(held.first, held.writes.size // sizeof(Write)):
        _drop_reference((<Write*> held.writes.start)[at].batch)
    held.first = 0
    _close_writes(held)
    move_output(&held.output, NULL, held.output.size)
