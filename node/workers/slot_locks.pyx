# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A lock for each hash slot, which covers that slot in all databases.

A worker locks all slots of a request before it runs it. If one is taken, it spins for a moment and then sleeps.
It keeps its other slots meanwhile only if it has waited for longer than the owner, so no circle of waiting
workers can form, and a request with many keys is not starved ("wait-die": Rosenkrantz, Stearns and Lewis, 1978).

A script that may touch keys that it has not declared cannot give up its slots once it has begun. So it first
takes the one *token*, and counts as having waited for longer than anybody else.
"""

from node.base.atomics cimport exchange_int, peek_int, poke_int, relax, release_byte
from node.base.clock cimport now_ns
from node.base.parallel cimport THREADS_MAX, announce_change, ensure_node_lock, give_node_lock, wait_for_change
from node.workers.exclusion cimport PAUSED, RUNNING, must_stop, set_activity

cdef enum:
    SPINS = 512  # about as long as a batch of short commands takes
    LONG_COMMAND_NS = 20000000  # a wait of this length does not show that a slot is hot

cdef SlotLocks[THREADS_MAX] _locks  # takes memory only as far as it has been used
cdef uint64_t _tickets
cdef int _token_holder


cdef SlotLocks* locks_of(int worker) noexcept nogil:
    """Returns a worker's locks. Only its own thread may call this."""
    _locks[worker].worker = worker
    return &_locks[worker]


cdef bint lock_slots(SlotLocks* locks, const int* slots, size_t count) noexcept nogil:
    """Locks the slots; False if the worker must stop instead. Without the token, it may lose slots that it had."""
    cdef size_t at = 0
    cdef bint has_waited = False
    while at < count:
        if try_slot(locks, slots[at]) or _spin_for(locks, slots[at]):
            at += 1
            continue
        has_waited = True
        if not _sleep_for(locks, slots[at]):
            break
        at = at if locks.count else 0
    if has_waited:
        ensure_node_lock()
        locks.ticket = 0
    return at == count


cdef bint _spin_for(SlotLocks* locks, int slot) noexcept nogil:
    give_node_lock()  # the owner needs it to log its changes
    for _ in range(SPINS):
        relax()
        if try_slot(locks, slot):
            return True
    return False


cdef bint _sleep_for(SlotLocks* locks, int slot) noexcept nogil:
    """Sleeps until the slot is free; False if the worker must stop."""
    global _tickets
    cdef int owner
    ensure_node_lock()
    if not locks.ticket:
        locks.ticket = _tickets = _tickets + 1
    if locks.has_token:
        set_activity(locks.worker, PAUSED)
    while (owner := peek_byte(&slot_owners[slot])) and (locks.has_token or not must_stop(locks.worker)):
        if not locks.has_token and (owner == _token_holder or 0 < _locks[owner].ticket < locks.ticket):
            unlock_slots(locks)
        exchange_int(&_locks[owner].is_awaited, True)
        if peek_byte(&slot_owners[slot]) == owner:
            _wait_for(locks, owner)
    set_activity(locks.worker, RUNNING)
    return not owner


cdef void _wait_for(SlotLocks* locks, int rival) noexcept nogil:
    cdef int64_t since_ns = now_ns()
    wait_for_change(0)
    cdef int64_t waited_ns = now_ns() - since_ns
    if waited_ns < LONG_COMMAND_NS:
        locks.waited_ns, locks.rival = locks.waited_ns + waited_ns, rival


cdef void unlock_slots(SlotLocks* locks) noexcept nogil:
    cdef int at
    if not locks.count:
        return
    for at in range(locks.count):
        release_byte(&slot_owners[locks.slots[at]], 0)
    locks.count = 0
    if exchange_int(&locks.is_awaited, False):
        ensure_node_lock()
        announce_change()


cdef bint acquire_token(SlotLocks* locks) noexcept nogil:
    """Takes the token, for a worker that has no slots; False if it must stop instead."""
    if peek_int(&_token_holder):
        give_node_lock()
    for _ in range(SPINS):
        if not peek_int(&_token_holder):
            break
        relax()
    ensure_node_lock()
    while _token_holder and not must_stop(locks.worker):
        _wait_for(locks, _token_holder)
    if not _token_holder:
        poke_int(&_token_holder, locks.worker)
        locks.has_token = True
    return locks.has_token


cdef void release_token(SlotLocks* locks) noexcept nogil:
    ensure_node_lock()
    poke_int(&_token_holder, 0)
    locks.has_token = False
    announce_change()
