# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reserves slots for this node's part of a transaction across shards. `node.proxy.sessions.scatter` has the other side.

A link sends MULTI, the part's requests and `_RESERVE`, which is checked as EXEC would be. From then on the part must be able to
run, and find the same data. So its EXEC skips the checks, and until then these wait: other requests for the slots, expiry and
eviction there, writes without keys, administrative commands, a planned failover and the hand-over of a slot. Transactions that
only read share their slots with all other reads, unless they watch a key, which such a read could expire.

A reservation ends with EXEC or DISCARD, with its link, or when its lease runs out. The lease is counted in ticks of a timer,
so a node that has stalled reads a waiting EXEC first. A new reservation never overtakes a request that waits for the same slot.

`_RESERVE KEEP` is for reads that are answered at once. It outlasts its EXEC, until the coordinator releases it or the lease
runs out. It also outlasts its link, whose loss the coordinator may notice too late. A planned failover waits for it. While
writes are paused or held, and in the durable mode, it is an ordinary READ, since only a later EXEC proves that the node
still has the slots.

A *fence* is a reservation of the whole node that excludes only other reservations and MIGRATE. KEYS, DBSIZE and FLUSHALL raise
one at every primary (`node.proxy.commands.sweep`). `_RESERVE DRAIN` then waits for the keys in flight, and after
`_RESERVE SEAL` the fence also keeps out those of other nodes. `_RESERVE ARRIVALS` merely counts them.

A worker grants a reservation with its slots locked and the node's lock, and releases it with the latter alone. The main thread
does the rest: it queues waiters, raises fences, and sets SLOTS_RESERVED, which stays on until a whole tick has passed unused.
"""

cimport cython
from libc.stdint cimport int64_t, uint16_t

from node.base.atomics cimport poke_int
from node.base.borrowed cimport bytearray_data
from node.base.parallel cimport ensure_node_lock, is_parallel
from node.base.state cimport BUSY, RESERVED_FOR_WRITING, SLOTS_RESERVED
from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT
from node.dispatch.checks cimport ADMITTED, BLOCKED, REJECTED, RUN_ON_MAIN, SERVED
from node.engine.core.buffer cimport Buffer, close, reserve
from node.engine.core.numbers cimport parse_integer
from node.engine.keyspace.slots cimport SLOTS
from node.registry.command cimport ADMIN, EXEC, KEYS_IN_SLOT, MAY_REPLICATE, MIGRATE, RESERVE, RESTORE_ASKING, WRITE
from node.workers.exclusion cimport MODE

import trio

from node.client import blocks

cdef enum:
    TICK_MS = 100
    EXCLUSIVE = WRITE | MAY_REPLICATE | ADMIN

cdef Block _WAITING = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_WAITING.is_counted = False
cdef char[SLOTS] _is_listed  # for `_list_slots`; the GIL guards it


cdef struct Reserved:
    uint16_t slot
    uint16_t was_served  # its `SlotMark`: 0 unless it was this node's, and not being imported


@cython.final
cdef class Grant:
    """The slots that a transaction has reserved."""

    cdef Buffer slots  # of `Reserved`
    cdef set moving_keys  # its keys in slots that were not simply served; None if there are none
    cdef bint writes, is_exclusive, is_kept
    cdef int64_t since_ms, lease_ms

    def __dealloc__(self):
        close(&self.slots)

    cdef void mark(self, ServerState state, int sign) noexcept:
        cdef int change = sign * (RESERVED_FOR_WRITING if self.is_exclusive else 1)
        for each in (<Reserved*> self.slots.start)[:self.slots.size // sizeof(Reserved)]:
            poke_int(&state.reserved[each.slot], state.reserved[each.slot] + change)

    cdef bint may_need(self, int slot, list keys) except -1:
        """True for any key of a slot that was opened after the grant, since those were not listed."""
        for each in (<Reserved*> self.slots.start)[:self.slots.size // sizeof(Reserved)]:
            if each.slot == slot:
                return each.was_served == SERVED or not self.moving_keys.isdisjoint(keys)
        return False

    cdef bint is_still_served(self, bytearray served) noexcept:
        for each in (<Reserved*> self.slots.start)[:self.slots.size // sizeof(Reserved)]:
            if each.was_served and not bytearray_data(served)[each.slot]:
                return False
        return True


@cython.final
cdef class SlotUse:
    """The slots that a request waits for."""

    cdef set slots  # None: all
    cdef bint is_exclusive
    cdef bint keeps_order  # it also waits for fences, and for the earlier waiters
    cdef bint brings_key  # it also waits for sealed fences
    cdef bint is_woken

    cdef bint conflicts_with(self, SlotUse other) except -1:
        if not (self.is_exclusive or other.is_exclusive):
            return False
        return self.slots is None or other.slots is None or not self.slots.isdisjoint(other.slots)


@cython.final
cdef class Reservations:
    def __init__(self, ServerState state not None, ClientTable clients not None, timers):
        self._state, self._clients, self._timers = state, clients, timers
        self._granted, self._waiting, self._fences, self._sealed, self._interrupted = {}, {}, {}, set(), []
        self.suspended_slots = set()
        clients.on_removed.append(self._removed)

    # Requests that wait

    cdef int admit(self, Call call, int flags) except -1 nogil:
        """Blocks the client if its request has to wait."""
        if call.client.transaction != NULL and call.command.is_queued:
            return ADMITTED
        if call.command.identity == RESERVE and (not call.client.origin_id or (call.argc == 3 and not call.arg_is(1, b"fence"))):
            return ADMITTED
        if call.command.identity in (RESERVE, MIGRATE, RESTORE_ASKING):
            ensure_node_lock()
            self.arrivals += call.command.identity == RESTORE_ASKING
            if call.command.identity == RESERVE and reserves_watched_keys(call):
                flags |= EXCLUSIVE
            return self._queue(call, flags)
        if call.command.identity == KEYS_IN_SLOT:  # a tool hands an open slot over once it is empty, so it waits as a write does
            flags |= MAY_REPLICATE
        if not (_needs_all(call, flags) or _meets_reservation(self._state, call, flags & EXCLUSIVE)):
            return ADMITTED
        return _leave_to_main(call) if is_parallel else self._queue(call, flags)

    cdef int _queue(self, Call call, int flags) except -1 with gil:
        cdef bint needs_all = _needs_all(call, flags)
        if not (needs_all or self._waiting or self._fences or _meets_reservation(self._state, call, flags & EXCLUSIVE)):
            return ADMITTED
        cdef SlotUse use = self._waiting.get(call.client)
        if use is None:
            use = SlotUse.__new__(SlotUse)
            use.slots = None if needs_all else _slots_of(call)
            use.is_exclusive, use.keeps_order = flags & EXCLUSIVE or needs_all, call.command.identity in (RESERVE, MIGRATE)
            use.brings_key = call.command.identity == RESTORE_ASKING and not call.client.moves_slots
        if _may_begin(self, use):
            return ADMITTED
        if is_parallel:
            return _leave_to_main(call)
        self._waiting[call.client], use.is_woken, call.client.has_state = use, False, True
        self._clients.start_block(call.client, _WAITING)
        return BLOCKED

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
                    self._timers.at(0, waiter.set)  # only the main thread may wake a task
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

    cdef bint may_grant(self) noexcept:
        """False if only the main thread can."""
        return not is_parallel or self._state.flags & SLOTS_RESERVED

    cdef int grant(self, Call call, long lease_ms, bint is_exclusive, bint is_kept) except -1:
        """Reserves the slots of the request's keys, or renews the client's lease."""
        cdef Grant grant = self._granted[call.client] if call.client.transaction.was_reserved else None
        _note_use(self)
        if grant is None:
            self.release(call.client)
            grant = self._granted[call.client] = Grant.__new__(Grant)
            grant.is_exclusive, grant.is_kept, grant.since_ms = is_exclusive, is_kept, call.now_ms
            grant.writes, grant.moving_keys = reserves_for_writing(call), _moving_keys(call)
            _list_slots(call, &grant.slots)
            grant.mark(self._state, 1)
            call.client.transaction.was_reserved = True
            call.client.has_state |= not is_kept
        grant.lease_ms = lease_ms
        return 0

    def fence(self, Client client not None, lease_ms):
        _note_use(self)
        self._fences[client], client.has_state = lease_ms, True

    def seal(self, client, lease_ms):
        """Also renews the client's fence. Returns whether that has held until now."""
        if client in self._fences:
            self._fences[client] = lease_ms
            self._sealed.add(client)
        return client in self._fences

    def unfence(self, client):
        """Returns whether the client's fence has held until now."""
        if self._fences.pop(client, None) is None:
            return False
        self._sealed.discard(client)
        self._wake()
        return True

    cdef int conclude(self, Call call) except -1 with gil:
        """Takes the place of `Checks.admit` for the request that follows a reservation: EXEC, DISCARD or a renewal."""
        cdef Grant grant = self._granted.get(call.client)
        if call.command.identity not in (EXEC, RESERVE):
            self.release(call.client)
            return ADMITTED
        cdef bint is_served = grant is not None and grant.is_still_served(call.client.served)
        if grant is None or not (is_served or self.suspended_slots) or call.db.policy.is_replica:
            self.release(call.client)
            call.reply_error(b"TRYAGAIN The reservation has ended")
            return REJECTED
        if self._state.flags & BUSY or not is_served:  # a slot that has only been opened is served again soon
            if is_parallel:
                return _leave_to_main(call)
            self._interrupted.append(call.client)
            self._clients.start_block(call.client, _WAITING)
            return BLOCKED
        if call.command.identity == EXEC:
            call.client.now_ms = grant.since_ms
            if not grant.is_kept:
                self.release(call.client)
        return ADMITTED

    cpdef int release(self, client) except -1:
        """Ends the client's reservation, if it has one."""
        cdef Grant grant = self._granted.pop(client, None)
        if grant is not None:
            grant.mark(self._state, -1)
            self._wake()
        return 0

    def _removed(self, client):
        cdef Grant grant = self._granted.get(client)
        self.unfence(client)
        if self._waiting.pop(client, None) is not None:
            self._wake()
        if grant is not None and not grant.is_kept:
            self.release(client)

    def _tick(self):
        cdef Grant grant
        while self._interrupted:
            _resume(self._clients, self._interrupted.pop())
        for client, grant in list(self._granted.items()):
            grant.lease_ms -= TICK_MS
            if grant.lease_ms < 0:
                self.release(client)
        for client in list(self._fences):
            self._fences[client] -= TICK_MS
            if self._fences[client] < 0:
                self.unfence(client)
        if self._was_used or self._granted or self._waiting or self._fences:
            self._was_used = False
            self._timers.after(TICK_MS, self._tick)
        else:
            self._state.flags &= ~SLOTS_RESERVED

    def may_need(self, int slot, list keys not None):
        """Whether a transaction may have been admitted with one of these keys of a migrating slot."""
        return any([(<Grant> grant).may_need(slot, keys) for grant in self._granted.values()])

    def holds(self, int slot):
        return self._state.is_reserved(slot, True)

    def has_writes(self):
        """Whether a transaction may yet write, even while the node is paused."""
        return any([(<Grant> grant).writes for grant in self._granted.values()])

    def delays_failover(self):
        """Whether a transaction relies on this node staying the primary, without asking it again."""
        return any([(<Grant> grant).writes or (<Grant> grant).is_kept for grant in self._granted.values()])

    def expiry_time_ms(self, now_ms):
        """The time up to which keys may expire: a transaction runs as of its reservation."""
        return min([now_ms] + [(<Grant> grant).since_ms for grant in self._granted.values()])


cdef int _note_use(Reservations reservations) except -1:
    """The timer ticks for as long as SLOTS_RESERVED is on."""
    reservations._was_used = True
    if not reservations._state.flags & SLOTS_RESERVED:
        reservations._state.begin_reserving()
        reservations._timers.after(TICK_MS, reservations._tick)
    return 0


cdef set _moving_keys(Call call):
    cdef set keys = None
    cdef int number, arg
    call.locate_keys()
    for number in range(call.key_count):
        arg = call.keys()[number]
        if bytearray_data(call.client.served)[call.locate(arg).slot] != SERVED:
            keys = set() if keys is None else keys
            keys.add(call.argv[arg][:call.sizes[arg]])
    return keys


cdef inline int _leave_to_main(Call call) noexcept nogil:
    call.deferral = MODE
    return RUN_ON_MAIN


cdef bint _meets_reservation(ServerState state, Call call, bint writes) except -1 nogil:
    cdef int number, slot = _main_slot(call)
    for number in range(call.key_count):
        if state.is_reserved(call.locate(call.keys()[number]).slot, writes):
            return True
    return slot != NO_SLOT and state.is_reserved(slot, writes)


cdef bint _may_begin(Reservations reservations, SlotUse use) except -1:
    cdef SlotUse earlier
    if reservations._granted if use.slots is None else use.keeps_order and reservations._fences:
        return False
    if use.brings_key and reservations._sealed:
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
    cdef int64_t slot
    if call.command.identity == KEYS_IN_SLOT and parse_integer(call.argv[2], call.sizes[2], &slot) and 0 <= slot < SLOTS:
        return NO_SLOT if bytearray_data(call.client.served)[slot] == SERVED else <int> slot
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


cdef int _list_slots(Call call, Buffer* slots) except -1:
    """Lists each slot of the request's keys once, as `Reserved`."""
    cdef int number, slot, count = 0
    call.locate_keys()
    cdef Reserved* listed = <Reserved*> reserve(slots, min(call.key_count, <int> SLOTS) * sizeof(Reserved))
    for number in range(call.key_count):
        slot = call.locate(call.keys()[number]).slot
        if not _is_listed[slot]:
            _is_listed[slot], listed[count] = True, Reserved(slot, bytearray_data(call.client.served)[slot])
            count += 1
    for number in range(count):
        _is_listed[listed[number].slot] = False
    slots.size = count * sizeof(Reserved)
    return 0
