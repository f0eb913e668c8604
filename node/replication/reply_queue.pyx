# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Keeps the confirmed offset, and the replies that wait for it, for a lease or for a sync.

An offset is confirmed once the replicas of the commit rule have it (links.pyx), and our own file too. Writes wait in order
of their offsets. Each read waits only for its own slots, so it may overtake others.

With `appendfsync always`, our file has a change once it is synced. A batch that needs no replica waits only for that, by
its position in the file (`fed`), whatever becomes of the node's role. It has no timeout.
"""

from node.base.atomics cimport poke_int64
from node.base.borrowed cimport has_text
from node.client.client cimport Client
from node.client.guard cimport NO_OFFSET
from node.client.held cimport release_batch
from node.client.topics cimport Interest
from node.engine.core.buffer cimport append


cdef class HeldReplies:
    """A batch of replies, for Python code, which must `release` or `fail` them."""

    cdef ReplyBatch* _batch
    cdef readonly int64_t offset

    def __dealloc__(self):
        if self._batch != NULL:  # the node is being freed
            release_batch(self._batch)

    def release(self):
        """Lets the replies go, each after the output that its client holds before it."""
        _release(self._batch)
        self._batch = NULL

    def fail(self, bytes error not None):
        """Like `release`, with `error` in place of each successful write's reply; returns how many."""
        cdef int writes = self._batch.writes
        append(&self._batch.replacement, <char*> error, len(error))
        self.release()
        return writes


cdef HeldReplies _for_python(ReplyBatch* batch):
    cdef HeldReplies replies = HeldReplies.__new__(HeldReplies)
    replies._batch, replies.offset = batch, batch.offset
    return replies


cdef void _release(ReplyBatch* batch) noexcept nogil:
    cdef const Interest* each = batch.clients.interests.first
    while each != NULL:
        (<Client> each.holder).schedule()
        each = each.next
    release_batch(batch)


cdef void _push(Batches* batches, ReplyBatch* batch) noexcept nogil:
    (&batches.oldest if batches.oldest == NULL else &batches.newest.next)[0] = batch
    batches.newest, batch.next = batch, NULL


cdef ReplyBatch* _pop(Batches* batches) noexcept nogil:
    cdef ReplyBatch* batch = batches.oldest
    batches.oldest = batch.next
    return batch


cdef void _drop_all(Batches* batches) noexcept nogil:
    while batches.oldest != NULL:
        release_batch(_pop(batches))


cdef list _take_until(Batches* batches, latest_ms):
    cdef list taken = []
    while batches.oldest != NULL and (latest_ms is None or batches.oldest.since_ms <= latest_ms):
        taken.append(_for_python(_pop(batches)))
    return taken


cdef class ReplyQueue(ReplyHolder):
    """The base of node.replication.confirmation.WriteConfirmation, which keeps the public attributes up to date."""

    def __init__(
        self, TurnWriter sender not None, Links links not None, Stream stream not None, Clock clock not None, ReplyGuard guard not None
    ):
        self._sender, self._links, self._stream, self._clock, self.guard, self.leads = sender, links, stream, clock, guard, True
        self.forget_offsets()

    def __dealloc__(self):
        _drop_all(&self._writes)
        _drop_all(&self._reads)
        _drop_all(&self._unsynced_writes)
        _drop_all(&self._unsynced_reads)

    def start_guard(self, *, bint has_record):
        self.guard.data_offset = &self._stream.data_offset if has_record else &self.file.fed
        self.guard.turn_on(has_record=has_record)

    def forget_offsets(self):
        self.confirmed_offset = self.floor_offset = self._stored_offset = self._asked_offset = NO_OFFSET

    cdef bint feed_ahead(self) except -1 nogil:
        """With a record, replicas may have more than our file: after a restart, the node with the most data is elected."""
        if not (self.guard.has_record and self.leads and self.file.is_behind()):
            return False
        _ask(self, self._stream.data_offset)
        self._sender.end_turn()
        return True

    cdef int hold(self, ReplyBatch* batch) except -1 nogil:
        """Holds the replies to the ending turn's writes, or releases them at once if there is nothing to wait for."""
        batch.offset, batch.fed = self._stream.data_offset, self.file.fed
        if (batch.awaits_replicas or self.wanted) and not (self.wanted and self.leads):
            with gil:
                self.cannot_confirm(_for_python(batch))  # we still could when the turn started
            return 0
        batch.ran_ms = self.guard.use_lease() if self.guard.has_record else 0
        if not _store(self):  # after a restart without these writes, replicas would drop them too
            with gil:
                self.not_written([_for_python(batch)])
            return 0
        if not batch.awaits_replicas or _may_leave(self, batch, self.confirmed_offset):
            _release_when_kept(self, &self._unsynced_writes, batch)
            return 0
        batch.since_ms = self._clock.steady()
        _ask(self, batch.offset)
        _push(&self._writes, batch)
        if self.timer is None:
            with gil:
                self.watch_time()
        return 0

    cdef int hold_reads(self, ReplyBatch* first) except -1 nogil:
        cdef int64_t data_offset = self._stream.data_offset, fed = self.file.fed
        cdef int64_t ran_ms = self.guard.use_lease() if self.guard.has_record else 0
        cdef Batches fresh = Batches(first, NULL)
        cdef ReplyBatch* batch
        cdef int64_t last_fed = fed if _store(self) else self._kept_fed if has_text(self.file.sync_error) else self.file.written_fed
        while fresh.oldest != NULL:
            batch = _pop(&fresh)
            batch.fed = min(batch.offset, fed)
            batch.offset, batch.ran_ms, batch.since_ms = min(batch.offset, data_offset), ran_ms, self._clock.steady()
            if not batch.awaits_replicas and batch.fed > last_fed:
                with gil:
                    self.not_readable([_for_python(batch)])
            elif not batch.awaits_replicas:
                _release_when_kept(self, &self._unsynced_reads, batch)
            elif not (self.guard.has_record and self.leads):
                with gil:
                    self.refuse_reads([_for_python(batch)])
            elif _may_leave(self, batch, self.guard.visible_offset):
                _release(batch)
            else:
                _ask(self, batch.offset)
                _push(&self._reads, batch)
        if self._reads.oldest != NULL and self.read_timer is None:
            with gil:
                self.watch_reads()
        return 0

    cdef void advance(self) noexcept nogil:
        """Raises the confirmed offset as far as the rule allows, and releases the replies that have waited for that."""
        cdef int64_t offset
        if self._kept_fed != self.file.kept_fed and not has_text(self.file.sync_error):
            self._kept_fed = self.file.kept_fed
            _release_kept(self, &self._unsynced_writes)
            _release_kept(self, &self._unsynced_reads)
        if self.wanted:
            offset = self._links.confirmed_by(self.awaited_count, self.required)
            self._stored_offset = max(self._stored_offset, self.file.kept_offset())
            self.confirmed_offset = max(self.confirmed_offset, min(offset, self._stored_offset))
            while self._writes.oldest != NULL and _may_leave(self, self._writes.oldest, self.confirmed_offset):
                _release_when_kept(self, &self._unsynced_writes, _pop(&self._writes))
        offset = max(self.confirmed_offset, self.floor_offset) if self.guard.has_record else self._kept_fed
        if offset != self.guard.visible_offset:
            poke_int64(&self.guard.visible_offset, offset)
            _release_reads(self)

    def let_go(self, list writes not None):
        """Lets these replies go without the replicas, once our own file has their writes."""
        cdef HeldReplies replies
        if self.file.write_out() or self.file.sync_error:
            return self.not_written(writes)
        for replies in writes:
            _release_when_kept(self, &self._unsynced_writes, replies._batch)
            replies._batch = NULL
        self.advance()

    def take_unsynced(self):
        """Removes and returns the writes and the reads that wait only for our own file."""
        return _take_until(&self._unsynced_writes, None), _take_until(&self._unsynced_reads, None)

    def release_due(self):
        """Call when the rule or the lease has changed."""
        self.advance()
        _release_reads(self)

    def synced(self):
        self.advance()
        if self.file.sync_error or self._links.on_ack:
            self.pass_on_sync()

    @property
    def oldest_ms(self):
        """Since when the oldest writes are held; None if there are none."""
        return None if self._writes.oldest == NULL else self._writes.oldest.since_ms

    @property
    def oldest_read_ms(self):
        return None if self._reads.oldest == NULL else self._reads.oldest.since_ms

    @property
    def has_doubtful_reads(self):
        """Whether a read waits for more than a lease."""
        cdef const ReplyBatch* batch = self._reads.oldest
        while batch != NULL and batch.offset <= self.guard.visible_offset:
            batch = batch.next
        return batch != NULL

    def take_held(self, latest_ms=None):
        """Removes the writes that are held since `latest_ms` or longer, or all, and returns them in order."""
        return _take_until(&self._writes, latest_ms)

    def take_reads(self, latest_ms=None):
        return _take_until(&self._reads, latest_ms)


cdef inline bint _may_leave(ReplyQueue queue, const ReplyBatch* batch, int64_t offset) noexcept nogil:
    return batch.offset <= offset and (not (queue.guard.has_record and batch.ran_ms) or batch.ran_ms < queue.guard.lease_until_ms)


cdef bint _store(ReplyQueue queue) except -1 nogil:
    """Writes all changes so far to our file; False if that fails. Other workers may add more meanwhile."""
    cdef int64_t offset = queue._stream.offset, fed = queue.file.fed
    if not queue.file.write_all() or has_text(queue.file.sync_error):
        return False
    if queue.file.kept_fed >= fed:
        queue._stored_offset = max(queue._stored_offset, offset)
    queue.advance()
    return True


cdef void _release_when_kept(ReplyQueue queue, Batches* unsynced, ReplyBatch* batch) noexcept nogil:
    if batch.fed <= queue._kept_fed:
        _release(batch)
    else:
        _push(unsynced, batch)


cdef void _release_kept(ReplyQueue queue, Batches* unsynced) noexcept nogil:
    cdef Batches held = unsynced[0]
    unsynced.oldest = NULL
    while held.oldest != NULL:
        _release_when_kept(queue, unsynced, _pop(&held))


cdef void _ask(ReplyQueue queue, int64_t offset) noexcept nogil:
    """With a record, one GETACK for each offset is enough, because the leader repeats it for late replicas."""
    if offset > max(queue._asked_offset, queue.confirmed_offset) or not queue.guard.has_record:
        queue._links.wants_ack = True
        queue._asked_offset = queue._stream.data_offset


cdef void _release_reads(ReplyQueue queue) noexcept nogil:
    cdef Batches held = queue._reads
    cdef ReplyBatch* batch
    queue._reads.oldest = NULL
    while held.oldest != NULL:
        batch = _pop(&held)
        if _may_leave(queue, batch, queue.guard.visible_offset):
            _release(batch)
        else:
            _push(&queue._reads, batch)
