# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reserves slots for this node's part of a transaction across shards. `node.proxy.sessions.scatter` has the other side.

A link sends MULTI, the part's requests and `_RESERVE`, which is checked as EXEC would be. From then on the part must be able to
run, and find the same data. So its EXEC skips the checks, and until then these wait: other requests for the slots, expiry and
eviction there, writes without keys, administrative commands, a planned failover and the hand-over of a slot. Transactions that
only read share their slots with all other reads.

A reservation ends with EXEC or DISCARD, with its link, or when its lease runs out. The lease is counted in ticks of a timer,
so a node that has stalled reads a waiting EXEC first. A new reservation never overtakes a request that waits for the same slot.

A *fence* is a reservation of the whole node that excludes only other reservations. KEYS, DBSIZE and FLUSHALL raise one at
every primary, so that each transaction runs wholly before or after them.

Reservations change only while no worker thread runs.
"""

cimport cython
from libc.stdint cimport int64_t

from node.base.borrowed cimport bytearray_data
from node.base.state cimport BUSY, RESERVED_FOR_WRITING, SLOTS_RESERVED
from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT
from node.dispatch.checks cimport ADMITTED, BLOCKED, REJECTED
from node.registry.command cimport ADMIN, EXEC, MAY_REPLICATE, RESERVE, WRITE

import trio

from node.client import blocks

cdef enum:
    TICK_MS = 100
    EXCLUSIVE = WRITE | MAY_REPLICATE | ADMIN

cdef Block _WAITING = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_WAITING.is_counted = False


@cython.final
cdef class SlotUse:
    """The slots that a transaction has reserved, or that a request waits for."""

    cdef set slots  # None: all
    cdef bint is_exclusive
    # While it waits
    cdef bint keeps_order  # it also waits for the earlier waiters
    cdef bint is_woken
    # Once it is granted
    cdef list served  # the slots that were this node's, and not being imported
    cdef int64_t since_ms, lease_ms

    cdef bint conflicts_with(self, SlotUse other) except -1:
        if not (self.is_exclusive or other.is_exclusive):
            return False
        return self.slots is None or other.slots is None or not self.slots.isdisjoint(other.slots)


@cython.final
cdef class Reservations:
    def __init__(self, ServerState state not None, ClientTable clients not None, timers):
        self._state, self._clients, self._timers = state, clients, timers
        self._granted, self._waiting, self._fences, self._interrupted = {}, {}, {}, []
        clients.on_removed.append(self._removed)

    # Requests that wait

    cdef bint concerns(self, Call call, int flags) except -1 nogil:
        """False if the request certainly need not wait."""
        cdef int number, slot
        if call.client.transaction != NULL and call.command.is_queued:
            return False
        if call.command.identity == RESERVE:
            return call.client.origin_id and not call.arg_is(1, b"unfence")
        if _needs_all(call, flags):
            return True
        for number in range(call.key_count):
            if self._state.is_reserved(call.locate(call.keys()[number]).slot, flags & EXCLUSIVE):
                return True
        slot = _main_slot(call)
        return slot != NO_SLOT and self._state.is_reserved(slot, flags & EXCLUSIVE)

    cdef bint postpones(self, Call call, int flags) except -1 with gil:
        """Blocks the client if its request has to wait."""
        cdef SlotUse use = self._waiting.get(call.client)
        if use is None:
            use = SlotUse.__new__(SlotUse)
            use.slots = None if _needs_all(call, flags) else _slots_of(call)
            use.is_exclusive, use.keeps_order = flags & EXCLUSIVE or use.slots is None, call.command.identity == RESERVE
        if _may_begin(self, use):
            return False
        self._waiting[call.client], use.is_woken, call.client.has_state = use, False, True
        self._clients.start_block(call.client, _WAITING)
        return True

    cdef int retried(self, client) except -1:
        """Gives up the place of a client that was woken, and has not had to wait again."""
        cdef SlotUse use = self._waiting.get(client)
        if use is not None and use.is_woken:
            del self._waiting[client]
            self._wake()
        return 0

    cdef int _wake(self) except -1:
        cdef SlotUse use
        for waiter, use in self._waiting.items():
            if not use.is_woken and _may_begin(self, use):
                use.is_woken = True
                if isinstance(waiter, Client):
                    _resume(self._clients, waiter)
                else:
                    waiter.set()
        if not (self._granted or self._waiting or self._fences):
            self._state.flags &= ~SLOTS_RESERVED
        return 0

    async def wait_until_free(self, slots):
        """Returns at a moment when none of the slots is reserved."""
        cdef SlotUse use
        if self._granted:
            use, freed = SlotUse.__new__(SlotUse), trio.Event()
            self._waiting[freed], use.slots, use.is_exclusive, use.keeps_order = use, set(slots), True, True
            try:
                self._wake()
                await freed.wait()
            finally:
                del self._waiting[freed]
                self._wake()

    # Reservations

    cdef int grant(self, Call call, long lease_ms) except -1:
        """Reserves the slots of the request's keys, or renews the client's lease."""
        cdef SlotUse use = self._granted.get(call.client)
        cdef int slot
        if use is None:
            self._state.begin_reserving()
            use = self._granted[call.client] = SlotUse.__new__(SlotUse)
            use.slots, use.is_exclusive, use.since_ms = _slots_of(call), reserves_for_writing(call), call.now_ms
            use.served = [slot for slot in use.slots if bytearray_data(call.client.served)[slot]]
            for slot in use.slots:
                self._state.reserved[slot] += RESERVED_FOR_WRITING if use.is_exclusive else 1
            call.client.has_state = call.client.transaction.was_reserved = True
        use.lease_ms = lease_ms
        return _start_ticking(self)

    def fence(self, Client client not None, lease_ms):
        self._state.begin_reserving()
        self._fences[client], client.has_state = lease_ms, True
        _start_ticking(self)

    def unfence(self, client):
        """Returns whether the client's fence has held until now."""
        if self._fences.pop(client, None) is None:
            return False
        self._wake()
        return True

    cdef int conclude(self, Call call) except -1 with gil:
        """Takes the place of `Checks.admit` for the request that follows a reservation: EXEC, DISCARD or a renewal."""
        cdef SlotUse use = self._granted.get(call.client)
        cdef int slot
        if call.command.identity not in (EXEC, RESERVE):
            self._release(call.client)
            return ADMITTED
        if use is None or not all([bytearray_data(call.client.served)[slot] for slot in use.served]) or call.db.policy.is_replica:
            self._release(call.client)
            call.reply_error(b"TRYAGAIN The reservation has ended")
            return REJECTED
        if self._state.flags & BUSY:
            self._interrupted.append(call.client)
            self._clients.start_block(call.client, _WAITING)
            return BLOCKED
        if call.command.identity == EXEC:
            call.client.now_ms = use.since_ms
            self._release(call.client)
        return ADMITTED

    cdef int _release(self, client) except -1:
        cdef SlotUse use = self._granted.pop(client, None)
        cdef int slot
        if use is not None:
            for slot in use.slots:
                self._state.reserved[slot] -= RESERVED_FOR_WRITING if use.is_exclusive else 1
        return self._wake()

    def _removed(self, client):
        self.unfence(client)
        if self._waiting.pop(client, None) is not None or client in self._granted:
            self._release(client)

    def _tick(self):
        cdef SlotUse use
        while self._interrupted:
            _resume(self._clients, self._interrupted.pop())
        for client, use in list(self._granted.items()):
            use.lease_ms -= TICK_MS
            if use.lease_ms < 0:
                self._release(client)
        for client in list(self._fences):
            self._fences[client] -= TICK_MS
            if self._fences[client] < 0:
                self.unfence(client)
        self._is_ticking = False
        if self._granted or self._fences:
            _start_ticking(self)

    def has_writes(self):
        """Whether a transaction may yet write, even while the node is paused."""
        return any([(<SlotUse> use).is_exclusive for use in self._granted.values()])

    def expiry_time_ms(self, now_ms):
        """The time up to which keys may expire: a transaction runs as of its reservation."""
        for use in self._granted.values():
            return min(now_ms, (<SlotUse> use).since_ms)
        return now_ms


cdef int _start_ticking(Reservations reservations) except -1:
    if not reservations._is_ticking:
        reservations._is_ticking = True
        reservations._timers.after(TICK_MS, reservations._tick)
    return 0


cdef bint _may_begin(Reservations reservations, SlotUse use) except -1:
    cdef SlotUse earlier
    if reservations._granted if use.slots is None else use.keeps_order and reservations._fences:
        return False
    for slot in use.slots or ():
        if reservations._state.is_reserved(slot, use.is_exclusive):
            return False
    if use.keeps_order:
        for earlier in reservations._waiting.values():
            if earlier is use or earlier.conflicts_with(use):
                return earlier is use
    return True


cdef inline void _resume(ClientTable clients, Client client) noexcept:
    clients.stop_block(client)
    client.proceed()


cdef inline int _main_slot(Call call) noexcept nogil:
    return call.client.transaction.slot if call.command.identity == EXEC and call.client.transaction != NULL else call.slot


cdef bint _needs_all(Call call, int flags) except -1 nogil:
    """Whether the request may change any key, or what a transaction was allowed to do."""
    call.locate_keys()
    if _main_slot(call) != NO_SLOT or call.client.is_replica or call.client.moves_slots:
        return False
    if flags & WRITE or call.command.identity == RESERVE:
        return True
    return (call.command.runs_script and flags & MAY_REPLICATE) or (flags & ADMIN and not call.command.is_quiet)


cdef set _slots_of(Call call):
    cdef int number
    call.locate_keys()
    return {call.locate(call.keys()[number]).slot for number in range(call.key_count)} or {_main_slot(call)}
