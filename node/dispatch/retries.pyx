# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs the commands of blocked clients again when their keys are ready. blocking.pyx has the queues and their order.

A worker retries with the node's lock, so it cannot wait for a slot. It leaves such a retry to the main thread.
Retries are also left while clients are over their budget (`node.client.budget`), until that has been enforced.
"""

cimport cython
from cpython.object cimport PyObject
from libc.string cimport memcmp

from node.base.borrowed cimport bytearray_data, raise_pending
from node.base.parallel cimport add_count, assert_node_locked, is_parallel, worker_count
from node.base.state cimport PAUSED
from node.client.budget cimport is_over_budget
from node.client.queue cimport Queue, dequeue, enqueue, has_items
from node.client.topics cimport Interest, unpin
from node.dispatch.blocking cimport make_ready, next_ready
from node.dispatch.checks cimport ADMITTED, SERVED
from node.engine.core.buffer cimport Buffer, append, clear, close
from node.engine.request cimport Key
from node.registry.command cimport WRITE
from node.workers.exclusion cimport COMMAND, is_brief, stop_for_main

from functools import partial

from node.dataset.value_types import type_name
from node.workers.exclusion import pause_workers

cdef enum:
    CLAIM_AGAIN_MS = 10

# For catching an exception: see `raise_pending`
ctypedef int (*Retrying)(Retries retries, Call call, Waiter waiter, const Topic* key) noexcept nogil


@cython.final
cdef class Retries:
    """Retries the clients that one dispatcher's commands have woken."""

    def __init__(self, CallStack stack, ClientTable clients, Timetable timers, Checks checks, Effects effects, LockSet lock_set):
        self._stack, self._clients, self._clock, self._timers = stack, clients, clients.clock, timers
        self._checks, self._effects, self._lock_set = checks, effects, lock_set

    cdef int serve_waiters(self) except -1 nogil:
        """Serves blocked clients until no key is ready, since serving one may unblock another."""
        cdef Topic* key
        if self._serves_waiters or self._effects.log.depth or is_brief:
            return 0
        while (key := next_ready(&self._effects.ready)) != NULL:
            self._serves_waiters = True
            try:
                self._serve_key(key)
            finally:
                self._serves_waiters = False
                unpin(key)
        return 0

    cdef int _leave_to_main(self, Client client, const Topic* key) except -1 nogil:
        """Leaves the waiters of a key to the main thread. No request starts until it has retried them."""
        cdef int worker
        make_ready(<Topic*> key, &self._effects.blocking.left)
        for worker in range(1, worker_count + 1):
            stop_for_main(worker)
        client.main_loop.alert()
        return 0

    cdef int serve_left_waiters(self) except -1 nogil:
        while has_items(&self._effects.blocking.left):
            enqueue(&self._effects.ready, dequeue(&self._effects.blocking.left))
        self.serve_waiters()
        return self._effects.log.drain()  # the cron may start a snapshot before this turn ends

    cdef int _serve_key(self, const Topic* key) except -1 nogil:
        cdef const Interest* each
        cdef Queue waiters = Queue(Buffer(NULL, 0, 0), 0)
        cdef void* waiter
        if key.detail_size:
            while key.interests.count and self._retry(<Waiter> key.interests.first.holder, key):
                pass
            if not key.interests.count or not _wants_more(<Waiter> key.interests.first.holder):
                return 0
        each = key.interests.first.next if key.detail_size else key.interests.first
        while each != NULL:
            enqueue(&waiters, each.holder)
            each = each.next
        try:
            while (waiter := dequeue(&waiters)) != NULL:
                if (<Waiter> waiter).keys.count and not self._retry(<Waiter> waiter, key):
                    if key.detail_size and not _wants_more(<Waiter> waiter):
                        break
        finally:
            close(&waiters.items)
        return 0

    cdef bint _retry(self, Waiter waiter, const Topic* key) except -1 nogil:
        """Tries one waiter after `key` has changed; True if it is no longer blocked."""
        cdef PyObject* call = self._stack.enter(<Client> waiter.client)
        assert_node_locked()
        try:
            if (<Retrying> Retries._try_again)(self, <Call> call, waiter, key) < 0:
                self._retry_failed(<Call> call, waiter)
            elif (<Call> call).out_bytes and waiter.keys.count:
                self._clients.finish_block(<Client> waiter.client, (<Call> call).out, (<Call> call).out_bytes)
        finally:
            self._stack.leave(<Call> call)
        if not waiter.keys.count:
            clear(&waiter.requests)
        return not waiter.keys.count

    cdef int _try_again(self, Call call, Waiter waiter, const Topic* key) except -1 nogil:
        """Runs the waiter's command. Writes no reply if there is still nothing to take."""
        cdef bint is_served
        cdef Key source
        call.client.now_ms, waiter.keys.first.mark = self._clock.now_ms, False
        if is_over_budget():
            return self._leave_to_main(call.client, key)
        if call.client.permissions is not None:
            waiter.load_sent(call)
            if is_parallel and not self._checks.knows_permission(call):
                return self._leave_to_main(call.client, key)
            if not self._is_still_permitted(call):
                return 0
        waiter.load_retry(call, key)
        if is_parallel and not self._lock_set.try_keys(call):
            return self._leave_to_main(call.client, key)
        if self._checks.is_clustered and _may_have_moved(call, waiter, self._checks):
            with gil:
                self._clients.retry_as(call.client, waiter.request())
            return 0
        call.tries_again, call.only_reads = not waiter.first, not call.command.flags & WRITE
        call.run(call.command.engine_handler)
        is_served = not call.waits and not call.error.size
        if not is_served:
            call.drop_reply(0)
        if call.waits and waiter.first:
            waiter.keys.first.mark = call.find(&source, waiter.first)
        # A source key of the wrong type is skipped; a destination of the wrong type is an error.
        if not call.waits and call.error.size and not (waiter.first and _is_wrong_type(call) and not _holds(call, key)):
            call.reply_with_error()
        if is_served and call.command.flags & WRITE:
            call.client.has_written = True
        if is_served and waiter.first:
            add_count(&self._effects.changes.total, 1 - call.change_count)  # as in Redis, one change for all events
        if is_served and call.out_bytes >= self._stack.observers.large_reply_bytes:
            self._stack.observers.report_large(call, call.out_bytes)
        if is_served and call.lru_flag and not call.db.uses.counts_only_writes:
            self._effects.touch_keys(call)
        self._effects.apply(call, call.client)
        if is_served and call.client.tracked is not None and call.command.reads_keys and call.client.tracked.tracks_reads():
            self._effects.invalidation.remember(call)
        if call.waits and waiter.claims and waiter.keys.count:
            self._claim_later(waiter, max(call.wait_until_ms - call.now_ms, 0) if call.wait_until_ms else -1)
        if call.waits and call.retry_bytes and waiter.keys.count and not call.command.flags & WRITE:  # a read has named its next retry
            waiter.requests.size = waiter.retried_at
            append(&waiter.requests, call.rewritten.copied.start + call.rewritten.copied.size, call.retry_bytes)
        return 0

    cdef bint _is_still_permitted(self, Call call) except -1 nogil:
        """Checks the user's permissions again, and writes the error if they are gone."""
        if self._checks.is_permitted(call) or self._checks.ask_acl(call) == ADMITTED:
            return True
        call.reply_with_error()
        return False

    cdef int _retry_failed(self, Call call, Waiter waiter) except -1 with gil:
        try:
            raise_pending()
        except Exception as failed:  # a bug costs only this client
            waiter.load_sent(call)
            with pause_workers(COMMAND):
                self._stack.containment.retry_failed(failed, call.client, call.command, call.arguments())
        return 0

    cdef int _claim_later(self, Waiter waiter, int64_t delay_ms) except -1 with gil:
        """Schedules the next retry of an XREADGROUP CLAIM, or cancels it if the delay is negative."""
        if waiter.claim_timer is not None:
            waiter.claim_timer.cancel()
        if delay_ms >= 0:
            waiter.claim_timer = self._timers.at(self._clock.after(delay_ms), partial(self._claim_due, <Client> waiter.client))
        return 0

    def _claim_due(self, Client client not None):
        cdef Waiter waiter = client.key_block
        cdef Topic* key = waiter.keys.first.topic
        cdef int slot = client.db.slot_for(key.name, key.size)
        cdef bint is_held = self._checks.state.holds != NULL and self._checks.state.holds[slot]
        self._clock.refresh()
        if self._checks.state.flags & PAUSED or is_held or self._checks.state.is_reserved(slot, True):  # claiming is a write
            self._claim_later(waiter, CLAIM_AGAIN_MS)
            return
        key.pins += 1
        try:
            self._retry(waiter, key)
        finally:
            unpin(key)
        self.serve_waiters()  # its changes may unblock other clients


cdef inline bint _wants_more(Waiter waiter) noexcept nogil:
    """Whether its last retry has left elements to those behind it, because they were too few for it."""
    return waiter.keys.first.mark


cdef bint _may_have_moved(Call call, Waiter waiter, Checks checks) except -1 nogil:
    """Whether a key is missing or in flight while its slot moves, so that the request has to be checked again.

    A move must not create its destination anew or empty a key that has been sent, nor TS.READ report a deletion. Other waiters
    just go on waiting.
    """
    cdef const Topic* awaited = waiter.keys.first.topic
    cdef int number, arg
    if call.command.range_count > 1 and call.db.keeps_slots_apart():
        call.locate_keys()
        if call.is_cross_slot:  # it has waited since `cluster-one-shard` was on
            return True
    if bytearray_data(call.client.served)[call.db.slot_for(awaited.name, awaited.size)] == SERVED:
        return False
    with gil:
        if call.command.range_count < 2 and call.command.spec.at_timeout is None:
            return False
    call.locate_keys()
    for number in range(call.key_count):
        arg = call.keys()[number]
        if call.db.entry_of(call.argv[arg], call.sizes[arg], call.locate(arg).slot, call.locate(arg).hashed) == NULL:
            return True
        if call.command.flags & WRITE:
            with gil:
                if (call.db.index, call.argv[arg][:call.sizes[arg]]) in checks.deps.in_flight:
                    return True
    return False


cdef bint _is_wrong_type(Call call) noexcept nogil:
    return call.error.size > 9 and memcmp(call.error.start, b"WRONGTYPE", 9) == 0


cdef bint _holds(Call call, const Topic* key) except -1 with gil:
    """Whether the key has the type that the command takes from."""
    value = call.client.peek(key.name[:key.size])
    return value is not None and type_name(value) == call.command.waits_for
