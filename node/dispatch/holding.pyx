# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Which replies wait in the durable mode: those to writes, and with a `ReplyGuard` those that show doubtful data.

Each command of a request raises its client's `shown_offset` to the last change of its slots. So a script or a transaction
waits for what it has really read. A command on data that names no keys may show any change.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcmp

from node.base.atomics cimport peek_int64
from node.base.borrowed cimport bytes_data
from node.base.parallel cimport ensure_node_lock
from node.client.guard cimport ALL_SLOTS, LATEST, NO_ACCESS, NO_OFFSET, READS, WRITES
from node.client.modes cimport NO_SLOT, Transaction
from node.engine.key_links cimport has_cross_slot_links
from node.registry.command cimport EXEC, READONLY, RESERVE, WATCH, WRITE


cdef bint may_write(Call call) noexcept nogil:
    """Whether the reply to a request may acknowledge a write. A script may write, unless it is run read-only."""
    cdef const Transaction* transaction = call.client.transaction
    if transaction != NULL:
        if call.command.identity == RESERVE:
            return call.arg_is(1, b"prepare")
        return call.command.identity == EXEC and (transaction.any_flags & WRITE or transaction.has_script)
    return call.command.flags & WRITE or (call.command.runs_script and not call.command.flags & READONLY)


cdef inline bint _uses_data(Call call) noexcept nogil:
    return call.command.flags & (READONLY | WRITE) or (call.command.names_keys and call.command.route != WATCH)


cdef inline bint _may_use_other_keys(Call call) noexcept nogil:
    """SORT, a module's command or a compaction rule may use keys that the request does not name."""
    return not call.command.runs_in_parallel or (has_cross_slot_links() and memcmp(bytes_data(call.command.name), b"TS.", 3) == 0)


cdef inline int64_t _last_change(ReplyGuard guard, Call call) except -1 nogil:
    cdef int64_t offset = 0
    cdef int number
    call.locate_keys()
    if not (call.key_count and call.command.names_keys) or (call.db.policy.is_one_shard and _may_use_other_keys(call)):
        return LATEST
    if not call.is_cross_slot:
        return guard.offset_of(call.slot)
    for number in range(call.key_count):
        offset = max(offset, guard.offset_of(call.locate(call.keys()[number]).slot))
    return offset


cdef int note_shown(ReplyGuard guard, Call call) except -1 nogil:
    """Call after a command has run, and its changes are applied."""
    if call.command.runs_script:
        call.client.shown_offset = max(call.client.shown_offset, guard.offset_of(ALL_SLOTS))
    elif _uses_data(call):
        call.client.shown_offset = max(call.client.shown_offset, _last_change(guard, call))
    return 0


cdef int note_refusal(ReplyGuard guard, Call call) except -1 nogil:
    """ASK says that the keys have left. If a failover brought them back, they would hide later writes at the target."""
    if call.error.size > 4 and memcmp(call.error.start, b"ASK ", 4) == 0:
        call.client.shown_offset = _last_change(guard, call)
    return 0


cdef int note_block(Call call, bint has_run) except -1 nogil:
    """Records what the reply to a blocked request will show. The guard may be turned on before it comes."""
    call.client.blocked_access = NO_ACCESS
    if has_run and may_write(call):
        call.client.blocked_access = WRITES
    elif has_run and _uses_data(call):
        call.locate_keys()
        call.client.blocked_access = READS
        call.client.blocked_slot = call.slot if call.command.names_keys and not call.is_cross_slot else NO_SLOT
    return 0


cdef int guard_reply(ReplyGuard guard, Call call, size_t offset, bint is_write, bint is_error) except -1 nogil:
    """Holds the reply from `offset` on, if it must wait. A write that the engine or EXEC has refused counts as a read."""
    cdef int64_t shown = call.client.shown_offset
    if is_write and not (is_error and (call.command.engine_handler != NULL or call.command.identity == EXEC)):
        ensure_node_lock()
        call.client.hold_write(offset, call.reply_end() - offset, False)
        return 0
    if shown == NO_OFFSET:
        return 0
    if shown <= peek_int64(&guard.visible_offset):
        if not guard.has_record:
            return 0
        if not call.client.received_ms:
            call.client.received_ms = guard.use_lease()
        if call.client.received_ms < guard.lease_until_ms:
            return 0
        shown = 0  # so that all who lack only the lease share a batch
    ensure_node_lock()
    call.client.hold_read(offset, call.reply_end() - offset, shown)
    return 0
