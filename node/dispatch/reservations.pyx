# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reserves slots for this node's part of a transaction across shards. `node.proxy.sessions.scatter` has the other side.

A link sends MULTI, the part's requests and `_RESERVE`, which is checked as EXEC would be. From then on the part must be able to
run, and find the same data. So its EXEC skips the checks, and until then these wait: other requests for the slots, expiry and
eviction there, writes without keys, administrative commands, a planned failover and the hand-over of a slot. Transactions that
only read share their slots with all other reads, unless they watch a key, which such a read could expire.

A reservation ends with EXEC or DISCARD, with its link, or when its lease runs out. The lease is counted in ticks of a timer,
so a node that has stalled reads a waiting EXEC first. A new reservation never overtakes a request that waits for the same slot.

`_RESERVE PREPARE lease name shards` follows the reservation of a write to several shards (`node.proxy.commit`). Then only its
outcome ends the reservation. Where it would otherwise end, it is *detached* from its link. That may last as long as another shard
is down, so it holds up only its own slots, writes without keys, and fences. After `cluster-proxy-timeout` those get an error.

`_RESERVE KEEP` is for reads that are answered at once. It outlasts its EXEC, until the coordinator releases it or the lease
runs out. It also outlasts its link, whose loss the coordinator may notice too late. A planned failover waits for it. While
writes are paused or held, and in the durable mode, it is an ordinary READ, since only a later EXEC proves that the node
still has the slots.

`_PART lease request` is the short form for MGET, MSET and the other split commands, and names each key once. The request is
checked as if it had come by itself, and reserves its own slots. A write is then queued for EXEC, and a read runs as with KEEP.

`_RESERVE SLOTS lease entries` is for a *batch* of pipelined requests (`node.proxy.forwarding.request_order`). Each has an entry
of two bytes: its slot, with WRITES_SLOT. The node never waits, but replies how many of the first entries it has reserved.
Those requests are checked as usual, but wait neither for their reader nor for anything that waits for them.
Without entries, it releases and does not reply. A batch holds up only requests: blocked clients are served, and keys are evicted.

A *fence* is a reservation of the whole node that excludes only other reservations and MIGRATE. KEYS, DBSIZE and FLUSHALL raise
one at every primary (`node.proxy.commands.sweep`). `_RESERVE DRAIN` then waits for the keys in flight, and after
`_RESERVE SEAL` the fence also keeps out those of other nodes. `_RESERVE ARRIVALS` merely counts them.

A worker grants a reservation with its slots locked and the node's lock, and releases it with the latter alone. The main thread
does the rest: it queues waiters, raises fences, and sets SLOTS_RESERVED, which stays on until a whole tick has passed unused.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memcpy, memmove

from node.base.atomics cimport peek_int, poke_int
from node.base.borrowed cimport bytearray_data, set_len
from node.base.parallel cimport ensure_node_lock, is_parallel
from node.base.state cimport BUSY, DURABLE, PAUSED, RESERVED_FOR_WRITING, SLOTS_HELD, SLOTS_RESERVED
from node.client.blocks cimport Block
from node.client.modes cimport NO_SLOT, Transaction, new_transaction, queued_command, queued_count, requests_of
from node.client.pacing cimport is_pacing
from node.dispatch.checks cimport ADMITTED, BLOCKED, REJECTED, RUN_ON_MAIN, SERVED, TAKEN
from node.dispatch.propagation cimport UNIT_COPIES
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.numbers cimport parse_integer
from node.engine.core.spliced cimport joined, spliced_bytes
from node.engine.keyspace.slots cimport SLOTS
from node.registry.command cimport ADMIN, EXEC, KEYS_IN_SLOT, MAY_REPLICATE, MIGRATE, RESERVE, RESTORE_ASKING, WRITE, Command
from node.workers.exclusion cimport COMMAND, MODE

import trio

from node.client import blocks


cdef extern from "Python.h" nogil:
    Py_ssize_t dict_len "PyDict_GET_SIZE"(dict items)

cdef enum:
    TICK_MS = 100
    EXCLUSIVE = WRITE | MAY_REPLICATE | ADMIN
    PART_COPIES = 3  # of its requests, while it is prepared

cdef const char* _ENDED = b"TRYAGAIN The reservation has ended"
cdef const char* _UNDECIDED = b"TRYAGAIN A transaction across shards is undecided, because a shard is down or cannot write to its disk"

cdef Block _WAITING = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_WAITING.is_counted = False


cdef struct Reserved:
    uint16_t slot
    uint16_t was_served  # its `SlotMark`: 0 unless it was this node's, and not being imported


@cython.final
cdef class SlotUse:
    """The slots that a request waits for."""

    cdef set slots  # None: all
    cdef bint is_exclusive
    cdef bint keeps_order  # it also waits for fences, and for the earlier waiters
    cdef bint passes_detached  # it needs all slots, but changes no key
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
        self._moving_keys, self._waiting, self._fences, self._sealed, self._interrupted = {}, {}, {}, set(), []
        self.suspended_slots, self.prepared = set(), {}
        clients.on_removed.append(self._removed)

    def __dealloc__(self):
        cdef Grant* grant
        for bucket in range(BUCKETS):
            while (grant := self._granted[bucket]) != NULL:
                self._granted[bucket] = grant.next
                give_block(<char*> grant, _grant_bytes(grant.slot_count))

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
            if not (_has_queue(self) or _needs_all(call, flags) or _meets_reservation(self, call, flags & EXCLUSIVE)):
                return ADMITTED
            return self._queue(call, flags, call.command.identity != RESTORE_ASKING)
        if call.command.identity == KEYS_IN_SLOT:  # a tool hands an open slot over once it is empty, so it waits as a write does
            flags |= MAY_REPLICATE
        if not (_needs_all(call, flags) or _meets_reservation(self, call, flags & EXCLUSIVE)):
            return ADMITTED
        return _leave_to_main(call) if is_parallel else self._queue(call, flags, False)

    cdef int _queue(self, Call call, int flags, bint keeps_order) except -1 with gil:
        cdef bint needs_all = _needs_all(call, flags)
        cdef SlotUse use = self._waiting.get(call.client)
        if use is None:
            use = SlotUse.__new__(SlotUse)
            use.slots = None if needs_all else _slots_of(call)
            use.is_exclusive = flags & EXCLUSIVE or needs_all
            use.passes_detached = not (flags & (WRITE | MAY_REPLICATE) or _is_fence(call))
            use.brings_key = call.command.identity == RESTORE_ASKING and not call.client.moves_slots
        use.keeps_order |= keeps_order
        if _may_begin(self, use):
            return ADMITTED
        if is_parallel:
            return _leave_to_main(call)
        if _meets_overdue(self, use):
            call.reply_error(_UNDECIDED)
            return REJECTED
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
            if not use.is_woken and (_may_begin(self, use) or (isinstance(waiter, Client) and _meets_overdue(self, use))):
                use.is_woken = True
                if isinstance(waiter, Client):
                    _resume(self._clients, waiter)
                else:
                    self._timers.at(0, waiter.set)  # only the main thread may wake a task
        return 0

    async def wait_until_free(self, slots, then=None):
        """Returns at a moment when none of the slots is reserved. It keeps new reservations out while it awaits `then()`."""
        cdef SlotUse use
        if self._granted_count or then is not None:
            use, freed = SlotUse.__new__(SlotUse), trio.Event()
            self._waiting[freed], use.slots, use.is_exclusive, use.keeps_order = use, set(slots), True, True
            try:
                self._wake()
                await freed.wait()
                if then is not None:
                    await then()
            finally:
                del self._waiting[freed]
                self._wake()

    # Reservations

    cdef bint may_grant(self) noexcept nogil:
        """False if only the main thread can."""
        return not is_parallel or self._state.flags & SLOTS_RESERVED

    cdef bint may_keep(self) noexcept nogil:
        return not (self._state.flags & (DURABLE | PAUSED | SLOTS_HELD) or self._clients.guard.is_on)

    cdef int grant(self, Call call, int64_t lease_ms, bint writes, bint is_exclusive, bint is_kept) except -1 nogil:
        """Reserves the slots of the request's keys."""
        cdef int number
        self._end(call.client.id)
        call.locate_keys()
        cdef Grant* grant = _add_grant(self, call, lease_ms, call.key_count)
        grant.writes, grant.is_kept = writes, is_kept
        for number in range(call.key_count):
            _take_slot(self._state.reserved, call, grant, number, call.locate(call.keys()[number]).slot, is_exclusive)
        if grant.has_moving_keys:
            with gil:
                self._moving_keys[call.client.id] = _moving_keys(call)
        if call.client.transaction != NULL:
            call.client.transaction.was_reserved = True
        call.client.has_state |= not is_kept
        return 0

    cdef int admit_part(self, Call call, const Envelope* envelope, int verdict) except -1 nogil:
        """Follows the checks of the request in a `_PART`. If that has to begin again, it gets its envelope back."""
        if verdict == ADMITTED:
            verdict = self._reserve_part(call, envelope)
        if verdict in (BLOCKED, RUN_ON_MAIN):
            _wrap(call, envelope)
        return verdict

    cdef int _reserve_part(self, Call call, const Envelope* envelope) except -1 nogil:
        cdef bint writes = call.command.flags & WRITE != 0
        cdef int64_t lease_ms
        cdef int verdict
        if not parse_integer(envelope.argv[1], envelope.sizes[1], &lease_ms):
            call.reply_syntax_error()
            return REJECTED
        ensure_node_lock()
        if not (writes or self.may_keep()):
            call.reply(b"+UNKEPT\r\n", 9)
            return TAKEN
        if not self.may_grant():
            call.deferral = COMMAND
            return RUN_ON_MAIN
        if _has_queue(self) and (verdict := self._queue(call, call.command.flags, True)) != ADMITTED:
            return verdict
        if writes:
            call.client.transaction = new_transaction()
            call.client.transaction.ignores_watch = True
        self.grant(call, lease_ms, writes, writes, not writes)
        return ADMITTED

    cdef int serve_batch(self, Call call) except -1 nogil:
        """Answers `_RESERVE SLOTS`, in place of all checks. It touches no key, so a worker needs no slot's lock."""
        cdef int64_t lease_ms = 0
        cdef int number, count = 0
        ensure_node_lock()
        self._end(call.client.id)
        if call.argc == 3:
            return TAKEN
        if not self.may_grant():
            call.deferral = COMMAND
            return RUN_ON_MAIN
        cdef bint may_wait = self._state.flags & (BUSY | PAUSED) or dict_len(self._fences) or is_pacing()
        if parse_integer(call.argv[2], call.sizes[2], &lease_ms) and not may_wait:
            while <size_t> count < call.sizes[3] // 2 and _is_free(self, call, _entry(call, count)):
                count += 1
        if dict_len(self._waiting):
            count = _count_unwanted(self, call, count)
        if count:
            grant = _add_grant(self, call, lease_ms, count)
            grant.is_batch = call.client.has_state = True
            for number in range(count):
                grant.writes |= _entry(call, number) >= WRITES_SLOT
                _take_slot(self._batched, call, grant, number, _entry(call, number) % SLOTS, _entry(call, number) >= WRITES_SLOT)
        call.reply_integer(count)
        return TAKEN

    cdef bint covers(self, Call call) except -1 nogil:
        """Whether the request of a link belongs to a batch that has its reservation."""
        if is_parallel:  # then only a reserved slot can make it wait
            call.locate_keys()
            if _main_slot(call) == NO_SLOT or not peek_int(&self._batched[_main_slot(call)]):
                return False
            ensure_node_lock()
        return self.has_batch(call.client)

    cdef bint has_batch(self, Client client) noexcept nogil:
        cdef const Grant* grant = _find(self, client.id)[0]
        return grant != NULL and grant.is_batch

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

    cdef int conclude(self, Call call) except -1 nogil:
        """Takes the place of `Checks.admit` for the request that follows a reservation: EXEC, DISCARD or `_RESERVE`."""
        cdef const Grant* grant = _find(self, call.client.id)[0]
        cdef bint is_prepared = has_prepared(self, call.client) if grant == NULL else grant.is_prepared
        if is_prepared and (grant == NULL or call.command.identity != EXEC or not _is_still_served(grant, call.client.served)):
            return _conclude_detached(self, call)
        if call.command.identity not in (EXEC, RESERVE):
            self._end(call.client.id)
            return ADMITTED
        cdef bint is_served = grant != NULL and _is_still_served(grant, call.client.served)
        if grant == NULL or not (is_served or set_len(self.suspended_slots)) or call.db.policy.is_replica:
            self._end(call.client.id)
            call.reply_error(_ENDED)
            return REJECTED
        if self._state.flags & BUSY or not is_served:  # a slot that has only been opened is served again soon
            return _leave_to_main(call) if is_parallel else _interrupt(self, call.client)
        if call.command.identity == EXEC:
            call.client.now_ms = grant.since_ms
            if not grant.is_kept:
                self._end(call.client.id)
        return ADMITTED

    def release(self, Client client not None):
        """Ends the client's reservation, if it has one."""
        _let_go(self, client.id)

    # Prepared parts

    cdef bytes prepare(self, Call call, int64_t lease_ms):
        """Serves `_RESERVE PREPARE`, for which `conclude` has found the reservation. Returns the entry to log.

        A refusal is None and the call's error, or CommandError.
        """
        cdef Grant* grant = _find(self, call.client.id)[0]
        cdef const Transaction* transaction = call.client.transaction
        if not call.has_memory((PART_COPIES + UNIT_COPIES) * spliced_bytes(&transaction.encoded)):
            return None
        entry = self.parts.prepare(
            call.client, call.argv[3][:call.sizes[3]], call.argv[4][:call.sizes[4]], grant.since_ms, _slot_set(grant),
            joined(&transaction.encoded), requests_of(transaction) if _may_call_others(transaction) else [],
        )
        grant.is_prepared, grant.lease_ms = True, lease_ms
        return entry

    def hold(self, slots, int64_t since_ms):
        """Reserves slots for a prepared part that has no link. Returns the number for `free`."""
        cdef int number, slot
        self._last_detached_id -= 1
        cdef Grant* grant = _new_grant(self, self._last_detached_id, 0, since_ms, 0, len(slots))
        grant.writes = grant.is_prepared = True
        self._detached_count += 1
        for number, slot in enumerate(slots):
            _slots(grant)[number] = Reserved(slot, SERVED)
            poke_int(&self._state.reserved[slot], RESERVED_FOR_WRITING)
        return self._last_detached_id

    def free(self, int64_t number):
        """Ends the reservation of a prepared part, by the number from `hold` or its link's ID."""
        self._end(number)

    def end_unprepared(self, origin_ids=None):
        """Ends the reservations that could still be prepared: all, or those for these clients of proxy ports."""
        cdef Grant* grant = NULL
        cdef list ended = []
        while (grant := _next(self, grant)) != NULL:
            if grant.writes and not (grant.is_batch or grant.is_prepared) and (origin_ids is None or grant.origin_id in origin_ids):
                ended.append(grant.client_id)
        for client_id in ended:
            self._end(client_id)

    def detached_slots(self):
        cdef Grant* grant = NULL
        cdef set slots = set()
        while self._detached_count and (grant := _next(self, grant)) != NULL:
            if grant.client_id < 0:
                slots |= _slot_set(grant)
        return slots

    cdef int _end(self, int64_t client_id) except -1 nogil:
        cdef Grant** found = _find(self, client_id)
        cdef Grant* grant = found[0]
        if grant == NULL:
            return 0
        found[0] = grant.next
        self._granted_count -= 1
        self._detached_count -= client_id < 0
        cdef int* marks = self._batched if grant.is_batch else self._state.reserved
        for each in _slots(grant)[:grant.slot_count]:
            poke_int(&marks[each.slot], max(marks[each.slot] - 1, 0))
        cdef bint has_moving_keys = grant.has_moving_keys
        give_block(<char*> grant, _grant_bytes(grant.slot_count))
        if has_moving_keys or dict_len(self._waiting):
            with gil:
                self._moving_keys.pop(client_id, None)
                self._wake()
        return 0

    def _removed(self, Client client not None):
        self.unfence(client)
        if self._waiting.pop(client, None) is not None:
            self._wake()
        cdef const Grant* grant = _find(self, client.id)[0]
        if grant != NULL and not grant.is_kept:
            _let_go(self, client.id)
        if client.id in self.prepared:
            self.prepared.pop(client.id).link = None

    def _tick(self):
        cdef Grant* grant = _next(self, NULL)
        cdef Grant* following
        while self._interrupted:
            _resume(self._clients, self._interrupted.pop())
        while grant != NULL:
            following = _next(self, grant)
            grant.lease_ms -= TICK_MS
            if grant.lease_ms < 0 < grant.client_id:
                _let_go(self, grant.client_id)
            grant = following
        if self._detached_count:
            self._wake()
        for client in list(self._fences):
            self._fences[client] -= TICK_MS
            if self._fences[client] < 0:
                self.unfence(client)
        if self._was_used or self._granted_count or self._waiting or self._fences:
            self._was_used = False
            self._timers.after(TICK_MS, self._tick)
        else:
            self._state.flags &= ~SLOTS_RESERVED

    def may_need(self, int slot, list keys not None):
        """Whether a transaction may have been admitted with one of these keys of a migrating slot."""
        cdef Grant* grant = NULL
        while (grant := _next(self, grant)) != NULL:
            for each in _slots(grant)[:grant.slot_count]:
                # The keys of a slot that was opened after the grant were not listed.
                if each.slot == slot and (each.was_served == SERVED or not self._moving_keys[grant.client_id].isdisjoint(keys)):
                    return True
        return False

    def holds(self, int slot):
        return self._state.is_reserved(slot, True)

    def has_writes(self):
        """Whether a transaction may yet write, even while the node is paused."""
        return _has_any(self, False)

    def delays_failover(self):
        """Whether a transaction relies on this node staying the primary, without asking it again, or awaits its replies."""
        return bool(self.prepared) or _has_any(self, True)

    def expiry_time_ms(self, int64_t now_ms, int slot=NO_SLOT):
        """The time up to which keys may expire: a transaction runs as of its reservation. A detached one counts only for `slot`."""
        cdef Grant* grant = NULL
        while (grant := _next(self, grant)) != NULL:
            if grant.client_id > 0 or slot in _slot_set(grant):
                now_ms = min(now_ms, grant.since_ms)
        return now_ms


cdef bint waits_for_reservation(Client client) noexcept nogil:
    """No service has to learn of such a wait: the timer ticks already."""
    return client.block == <PyObject*> _WAITING


cdef int refuse_part(Call call) except -1 nogil:
    """The handler of `_PART`, which only gets those that the dispatcher has not unwrapped."""
    return call.reply_error(b"ERR This command is internal: only another node's proxy may send it")


cdef bint is_valid_part(Call call, CommandIndex commands) noexcept nogil:
    """An unknown command is left to the dispatcher, for its usual error."""
    cdef PyObject* command = commands.find(call.argv[2], call.sizes[2])
    return call.client.origin_id and call.client.transaction == NULL and (command == NULL or (<Command> command).is_split())


cdef void unwrap(Call call, Envelope* envelope) noexcept nogil:
    """Makes the request in a `_PART` the call's own. `request_bytes` stays that of the whole."""
    memcpy(envelope.argv, call.argv, sizeof(envelope.argv))
    memcpy(envelope.sizes, call.sizes, sizeof(envelope.sizes))
    envelope.encoded, call.encoded = call.encoded, NULL
    call.begin_args(call.argc - 2)
    memmove(call.argv, call.argv + 2, call.argc * sizeof(char*))
    memmove(call.sizes, call.sizes + 2, call.argc * sizeof(size_t))


cdef void _wrap(Call call, const Envelope* envelope) noexcept nogil:
    memmove(call.argv + 2, call.argv, call.argc * sizeof(char*))
    memmove(call.sizes + 2, call.sizes, call.argc * sizeof(size_t))
    call.begin_args(call.argc + 2)
    memcpy(call.argv, envelope.argv, sizeof(envelope.argv))
    memcpy(call.sizes, envelope.sizes, sizeof(envelope.sizes))
    call.encoded = envelope.encoded


cdef inline size_t _grant_bytes(int slot_count) noexcept nogil:
    return sizeof(Grant) + (slot_count + slot_count % 2) * sizeof(Reserved)  # a multiple of its alignment


cdef inline Reserved* _slots(const Grant* grant) noexcept nogil:
    return <Reserved*> (grant + 1)


cdef set _slot_set(const Grant* grant):
    return {each.slot for each in _slots(grant)[:grant.slot_count]}


cdef inline Grant** _find(Reservations reservations, int64_t client_id) noexcept nogil:
    """The pointer to the client's grant, or else the NULL at the end of its bucket."""
    cdef Grant** found = &reservations._granted[<size_t> client_id % BUCKETS]
    while found[0] != NULL and found[0].client_id != client_id:
        found = &found[0].next
    return found


cdef Grant* _next(Reservations reservations, const Grant* grant) noexcept nogil:
    """Walks through all grants, from NULL to NULL."""
    cdef size_t bucket = 0 if grant == NULL else <size_t> grant.client_id % BUCKETS + 1
    cdef Grant* found = NULL if grant == NULL else grant.next
    while found == NULL and bucket < BUCKETS and reservations._granted_count:
        found, bucket = reservations._granted[bucket], bucket + 1
    return found


cdef bint _has_any(Reservations reservations, bint for_failover) noexcept:
    """Whether a grant writes. With `for_failover`, so do reads that will not be checked again, but not what a successor inherits."""
    cdef Grant* grant = NULL
    while (grant := _next(reservations, grant)) != NULL:
        if grant.client_id > 0 and (grant.writes or grant.is_kept or grant.is_batch) if for_failover else grant.writes:
            return True
    return False


cdef int _let_go(Reservations reservations, int64_t client_id) except -1:
    """Ends a client's reservation, or detaches it if it is prepared."""
    cdef Grant** found = _find(reservations, client_id)
    cdef Grant* grant = found[0]
    if grant == NULL or not grant.is_prepared:
        return reservations._end(client_id)
    reservations._last_detached_id -= 1
    reservations._detached_count += 1
    found[0], grant.next, grant.client_id = grant.next, NULL, reservations._last_detached_id
    _find(reservations, grant.client_id)[0] = grant
    if grant.has_moving_keys:
        reservations._moving_keys[grant.client_id] = reservations._moving_keys.pop(client_id)
    reservations.parts.detached(client_id, grant.client_id)
    return reservations._wake()


cdef bint has_prepared(Reservations reservations, Client client) except -1 nogil:
    if not dict_len(reservations.prepared):
        return False
    with gil:
        return client.id in reservations.prepared


cdef bint _may_call_others(const Transaction* transaction) noexcept:
    """Whether a request may use commands or keys that it does not name, as a script or SORT does."""
    cdef size_t index
    for index in range(queued_count(transaction)):
        if not (<Command> queued_command(transaction, index)).runs_in_parallel:
            return True
    return transaction.has_script


cdef int _conclude_detached(Reservations reservations, Call call) except -1 with gil:
    """For all but the prompt EXEC of a prepared part."""
    if is_parallel:
        return _leave_to_main(call)
    _let_go(reservations, call.client.id)
    if call.command.identity == RESERVE:
        call.reply_syntax_error()
        return REJECTED
    return _interrupt(reservations, call.client) if reservations._state.flags & BUSY else ADMITTED


cdef int _interrupt(Reservations reservations, Client client) except -1 with gil:
    _note_use(reservations)
    reservations._interrupted.append(client)
    reservations._clients.start_block(client, _WAITING)
    return BLOCKED


cdef inline Grant* _add_grant(Reservations reservations, Call call, int64_t lease_ms, int slot_count) except NULL nogil:
    return _new_grant(reservations, call.client.id, call.client.origin_id, call.now_ms, lease_ms, slot_count)


cdef Grant* _new_grant(
    Reservations reservations, int64_t client_id, int64_t origin_id, int64_t now_ms, int64_t lease_ms, int slot_count
) except NULL nogil:
    """The client must have none. The caller takes the slots."""
    _note_use(reservations)
    cdef Grant* grant = <Grant*> take_block(_grant_bytes(slot_count))
    grant[0] = Grant(NULL, client_id, origin_id, now_ms, lease_ms, slot_count, False, False, False, False, False)
    _find(reservations, client_id)[0] = grant
    reservations._granted_count += 1
    return grant


cdef void _take_slot(int* marks, Call call, Grant* grant, int number, int slot, bint is_exclusive) noexcept nogil:
    """Readers are counted, so one that names a slot twice counts twice."""
    cdef char mark = bytearray_data(call.client.served)[slot]
    _slots(grant)[number] = Reserved(slot, mark)
    grant.has_moving_keys |= mark != SERVED
    is_exclusive |= marks[slot] == RESERVED_FOR_WRITING  # by the same batch
    poke_int(&marks[slot], RESERVED_FOR_WRITING if is_exclusive else marks[slot] + 1)


cdef inline bint _is_taken(Reservations reservations, int slot, bint writes) noexcept nogil:
    """Whether a read or a write has to wait for a transaction or a batch."""
    cdef int mark = peek_int(&reservations._batched[slot]) if reservations._state.flags & SLOTS_RESERVED else 0
    return (mark != 0 if writes else mark == RESERVED_FOR_WRITING) or reservations._state.is_reserved(slot, writes)


cdef inline int _entry(Call call, int number) noexcept nogil:
    cdef const uint8_t* entry = <const uint8_t*> call.argv[3] + 2 * number
    return entry[0] << 8 | entry[1]


cdef inline bint _is_free(Reservations reservations, Call call, int entry) noexcept nogil:
    cdef int slot = entry % SLOTS
    if reservations._state.flags & SLOTS_HELD and reservations._state.holds[slot]:
        return False
    return bytearray_data(call.client.served)[slot] == SERVED and not _is_taken(reservations, slot, entry >= WRITES_SLOT)


cdef int _count_unwanted(Reservations reservations, Call call, int count) except -1 with gil:
    """How many of a batch's first `count` entries overtake no request that waits."""
    cdef SlotUse use
    cdef set wanted = set()
    cdef int number
    for use in reservations._waiting.values():
        if use.slots is None:
            return 0
        wanted.update(use.slots)
    for number in range(count):
        if _entry(call, number) % SLOTS in wanted:
            return number
    return count


cdef bint _is_still_served(const Grant* grant, bytearray served) noexcept nogil:
    for each in _slots(grant)[:grant.slot_count]:
        if each.was_served and not bytearray_data(served)[each.slot]:
            return False
    return True


cdef inline bint _has_queue(Reservations reservations) noexcept nogil:
    return dict_len(reservations._waiting) or dict_len(reservations._fences)


cdef int _note_use(Reservations reservations) except -1 nogil:
    """The timer ticks for as long as SLOTS_RESERVED is on."""
    reservations._was_used = True
    if not reservations._state.flags & SLOTS_RESERVED:
        with gil:
            if reservations._batched == NULL:
                reservations._batched_memory = bytearray(SLOTS * sizeof(int))
                reservations._batched = <int*> bytearray_data(reservations._batched_memory)
            reservations._state.begin_reserving()
            reservations._timers.after(TICK_MS, reservations._tick)
    return 0


cdef set _moving_keys(Call call):
    cdef set keys = set()
    cdef int number, arg
    call.locate_keys()
    for number in range(call.key_count):
        arg = call.keys()[number]
        if bytearray_data(call.client.served)[call.locate(arg).slot] != SERVED:
            keys.add(call.argv[arg][:call.sizes[arg]])
    return keys


cdef inline int _leave_to_main(Call call) noexcept nogil:
    call.deferral = MODE
    return RUN_ON_MAIN


cdef bint _meets_reservation(Reservations reservations, Call call, bint writes) except -1 nogil:
    cdef int number, slot = _main_slot(call)
    for number in range(call.key_count):
        if _is_taken(reservations, call.locate(call.keys()[number]).slot, writes):
            return True
    return slot != NO_SLOT and _is_taken(reservations, slot, writes)


cdef bint _may_begin(Reservations reservations, SlotUse use) except -1:
    cdef SlotUse earlier
    cdef int granted_count = reservations._granted_count - (reservations._detached_count if use.passes_detached else 0)
    if granted_count if use.slots is None else use.keeps_order and reservations._fences:
        return False
    if use.brings_key and reservations._sealed:
        return False
    for slot in use.slots or ():
        if _is_taken(reservations, slot, use.is_exclusive):
            return False
    if use.keeps_order:
        for earlier in reservations._waiting.values():
            if earlier is use or earlier.conflicts_with(use):
                return earlier is use
    return True


cdef bint _meets_overdue(Reservations reservations, SlotUse use) except -1:
    """Whether it waits for a part that has been detached for too long. Such a part's lease goes on counting down."""
    cdef Grant* grant = NULL
    if not reservations._detached_count or (use.slots is None and use.passes_detached):
        return False
    cdef int64_t patience_ms = reservations.parts.patience_ms
    while (grant := _next(reservations, grant)) != NULL:
        if grant.client_id < 0 and grant.lease_ms < -patience_ms and (use.slots is None or not use.slots.isdisjoint(_slot_set(grant))):
            return True
    return False


cdef inline void _resume(ClientTable clients, Client client) noexcept:
    clients.stop_block(client)
    client.proceed()


cdef inline int _main_slot(Call call) noexcept nogil:
    cdef int64_t slot
    if call.command.identity == KEYS_IN_SLOT and parse_integer(call.argv[2], call.sizes[2], &slot) and 0 <= slot < SLOTS:
        return NO_SLOT if bytearray_data(call.client.served)[slot] == SERVED else <int> slot
    return call.client.transaction.slot if call.command.identity == EXEC and call.client.transaction != NULL else call.slot


cdef inline bint _is_fence(Call call) noexcept nogil:
    return call.command.identity == RESERVE or (call.argc == 3 and call.arg_is(1, b"fence"))  # as in REPLCONF FENCE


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
