# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sends a client's pipelined requests to their owners so that they take effect in order, as on one server.

Consecutive requests for one slot form a *run*. A run keeps its order on its link, so it is enough to send each run
when the one before has been answered. But that takes a round trip for each.

A *batch* takes two for any number of runs. Its owners first reserve its slots (`node.dispatch.reservations`). Then all
requests leave at once, and each link ends with a release. Whoever sees the effect of one request and then asks for
the key of an earlier one finds it done, or waits for it.

An owner never waits to reserve. It grants the slots up to the first that it cannot, and the batch ends before that
request. So batches cannot deadlock, and where slots are contended or moving, requests leave run by run. The same
holds for Redis and Valkey, which reserve nothing. If an owner is slow to answer, the others are released.

This node may stall when only some owners have their requests. So the lease of a batch that writes outlasts a node timeout.
One that only reads has a short lease, and is repeated run by run if that may have ended.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t

from node.base.borrowed cimport bytes_data, bytes_len, list_item, list_len
from node.base.clock cimport now_ns
from node.base.parallel cimport is_parallel
from node.base.timetable cimport Timetable
from node.client.modes cimport NO_SLOT
from node.client.queue cimport has_items, queue_length
from node.dispatch.call cimport append_bulk, append_length
from node.dispatch.reservations cimport WRITES_SLOT
from node.engine.core.buffer cimport Buffer, close
from node.engine.core.numbers cimport write_integer
from node.proxy.forwarding.link cimport FOR_BATCH, Sent, drop, take_sent
from node.proxy.forwarding.routing cimport AWAITED_MAX

cdef enum:
    RUNS_MIN = 3  # of a batch; fewer are as quick without
    BATCH_FIRST = 64  # requests; slots that are reserved in vain hold up others
    BACKOFF_RUNS_MAX = 64
    PATIENCE_MS_MIN = 100
    READ_GRACE_MS = 200  # by which the lease for reads outlasts the patience
    NS_PER_MS = 1000000

cdef Buffer _encoded  # for one message at a time; the node's lock guards it


cdef class RequestOrder(Routing):
    """Empties `unsent`. Its subclass has `deps`."""

    cdef int send_unsent(self) except -1 nogil:
        """Sends the requests that may leave now."""
        if not has_items(&self.unsent) or self._unanswered:
            return 0
        if not self.has_in_flight():
            self._version = self._owners.version
            if self._wants_batch() and self._ask():
                return 0
            self._run_slot = _unsent_at(self, 0).slot
        return self._send_run()

    cdef int _send_run(self) except -1 nogil:
        """Sends the first requests, as far as they belong to the current run."""
        cdef PyObject* link
        while has_items(&self.unsent) and not self.is_recovering and self._version == self._owners.version:
            if self._run_slot == NO_SLOT or not (_unsent_at(self, 0).slot == self._run_slot or self.client.db.policy.is_one_shard):
                break
            link = self._link_for(_unsent_at(self, 0).slot)
            if link == NULL and self.has_in_flight():
                break
            self._send(take_sent(&self.unsent), link)
        return 0

    cdef bint _wants_batch(self) noexcept nogil:
        cdef size_t at
        cdef int runs = 1
        if self._unbatched_runs:
            self._unbatched_runs -= 1
            return False
        for at in range(1, min(queue_length(&self.unsent), <size_t> BATCH_FIRST + self._more_count)):
            runs += _unsent_at(self, at).slot != _unsent_at(self, at - 1).slot
            if runs == RUNS_MIN:
                return self.requests.can_reserve and not self.client.db.policy.is_one_shard
        return False

    cdef bint _ask(self) except -1 nogil:
        """Asks the owners of the first requests to reserve their slots. False if too few of them can."""
        cdef PyObject* links[AWAITED_MAX]
        cdef int count = 0, limit = min(<int> queue_length(&self.unsent), BATCH_FIRST + self._more_count)
        cdef Py_ssize_t at
        cdef bint writes = False
        while count < limit and (link := self._link_for(_unsent_at(self, count).slot)) != NULL and (<Link> link).takes_batches:
            if not (<Link> link).is_listed:
                self._add_link(<Link> link)
            links[count] = link
            writes |= _unsent_at(self, count).is_write
            count += 1
        if count < RUNS_MIN:
            return False
        cdef int64_t patience_ms = min(max(2 * self._waited_ms, <int64_t> PATIENCE_MS_MIN), self.requests.patience_ms(0))
        cdef int64_t lease_ms = patience_ms + (self.requests.grace_ms if writes else READ_GRACE_MS)
        self._lease_ends_ns = 0 if writes else now_ns() + (patience_ms + READ_GRACE_MS // 2) * NS_PER_MS
        self._asked_count, self._asked_ms, self._is_late = count, self._clients.clock.steady(), False
        for at in range(list_len(self._links)):
            self._unanswered += _ask_link(self, <Link> list_item(self._links, at), links, lease_ms)
        self._timer.start(self._asked_ms + patience_ms)
        return True

    cdef int _add_link(self, Link link) except -1 with gil:
        if self._timer is None:
            self._timer = (<Timetable?> self.deps.timers).new_timer(self._give_up)
        self._links = [each for each in self._links or () if not (<Link> each).closing]
        self._links.append(link)
        link.is_listed = True
        return 0

    def _give_up(self):
        self._is_late = True
        self._release_all()

    cdef int take_grant(self) except -1 nogil:
        """Call when a link that was asked has answered, or is lost."""
        self._unanswered -= 1
        if not has_items(&self.unsent):  # the client has gone
            return 0
        if self._is_late or self._clients.clock.steady() > self._timer.at_ms or self._version != self._owners.version:
            self._release_all()
        return 0 if self._unanswered else self._send_batch()

    cdef int _send_batch(self) except -1 nogil:
        """Sends the first requests, as far as their slots have been granted; or else the first run."""
        cdef int count = 0
        cdef PyObject* link
        self._timer.stop()
        self._waited_ms = self._clients.clock.steady() - self._asked_ms
        while count < self._asked_count and (link := self._link_for(_unsent_at(self, 0).slot)) != NULL and (<Link> link).granted:
            (<Link> link).granted = (<Link> link).granted - 1
            self._send(take_sent(&self.unsent), link)
            count += 1
        self._release_all()
        self.reads_expire_ns = self._lease_ends_ns if count > 1 else 0
        if count < self._asked_count or count == BATCH_FIRST + self._more_count:
            self._more_count = min(max(2 * count, BATCH_FIRST), AWAITED_MAX) - BATCH_FIRST
        self._unbatched_runs = self._backoff_runs if count < RUNS_MIN else 0
        self._backoff_runs = min(2 * self._backoff_runs + 1, BACKOFF_RUNS_MAX) if count < RUNS_MIN else 0
        self._version, self._run_slot = self._owners.version, NO_SLOT if count else _unsent_at(self, 0).slot
        return self._send_run()

    cdef void _release_all(self) noexcept nogil:
        cdef Py_ssize_t at
        cdef PyObject* link
        for at in range(list_len(self._links)):
            link = list_item(self._links, at)
            if (<Link> link).has_grant and not (<Link> link).closing:
                (<Link> link).write(bytes_data(self.requests.release), bytes_len(self.requests.release))
            (<Link> link).has_grant, (<Link> link).granted = False, 0
        if not is_parallel and self.client.main_loop.is_parked:
            self.client.main_loop.wake()

    cdef int drop_unsent(self) except -1:
        """Call when the client has gone. The owners release its slots when its links close."""
        while has_items(&self.unsent):
            drop(take_sent(&self.unsent))
        close(&self.unsent.items)
        self._timer = self._links = None
        return 0


cdef inline Sent* _unsent_at(RequestOrder order, size_t index) noexcept nogil:
    return (<Sent**> (order.unsent.items.start + order.unsent.first))[index]


cdef bint _ask_link(RequestOrder order, Link link, PyObject** links, int64_t lease_ms) noexcept nogil:
    """Asks for the slots of those requests that `links` assigns to the link. False if there are none."""
    cdef uint8_t[2 * AWAITED_MAX] slots
    cdef char[20] digits
    cdef size_t size = 0
    cdef int at, entry
    for at in range(order._asked_count):
        if links[at] == <PyObject*> link:
            entry = _unsent_at(order, at).slot | (WRITES_SLOT if _unsent_at(order, at).is_write else 0)
            slots[size], slots[size + 1] = entry >> 8, entry & 255
            size += 2
    if not size:
        return False
    _encoded.size = 0
    append_length(&_encoded, c"*", 4)
    append_bulk(&_encoded, bytes_data(order.requests.reserve), bytes_len(order.requests.reserve))
    append_bulk(&_encoded, b"SLOTS", 5)
    append_bulk(&_encoded, digits, write_integer(digits, lease_ms))
    append_bulk(&_encoded, <char*> slots, size)
    link.submit(_encoded.start, _encoded.size, 1, FOR_BATCH)
    return True
