# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""MULTI, EXEC and WATCH: requests that run together, provided that no watched key has changed.

After MULTI the dispatcher checks each request and queues it. EXEC is checked as one request with the flags and
keys of them all, and runs them as one unit, unless one was rejected (EXECABORT) or a watched key was touched.

Source: https://redis.io/docs/interact/transactions/; the cluster specification, "Multi-keys operations".
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport memmove, strlen

from node.base.borrowed cimport list_item, list_len
from node.base.parallel cimport add_count, ensure_node_lock, is_parallel
from node.client.client cimport ON
from node.client.guard cimport LATEST
from node.client.held cimport cancel_replacements
from node.client.modes cimport Cursor, Transaction, free_transaction, new_transaction, queued_command, queued_count, read_queued
from node.dispatch.call cimport Call, server_handler
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.propagation cimport TO_ALL
from node.dispatch.reservations cimport has_prepared, refuse_part, reserves_for_writing, reserves_watched_keys
from node.engine.core.blob cimport Blob
from node.engine.core.numbers cimport parse_integer
from node.engine.core.spliced cimport Run, spliced_bytes
from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport LARGE_BYTES, Request
from node.registry.command cimport SELECT, Command
from node.workers.exclusion cimport COMMAND

from node.registry.keyspec import KeyFlag, keys
from node.registry.spec import ALLOW_BUSY, FAST, LOADING, NOSCRIPT, RO, SKIP_MONITOR, SKIP_SLOWLOG, STALE, Route, Trait, compiled

cdef enum:
    MULTI_BYTES = 15

cdef const char* _BROKEN = b"EXECABORT Transaction discarded because of previous errors."
cdef const char* _INTERNAL = b"ERR This command is internal: only another node's proxy may send it"
cdef const char* _TOO_LARGE = b"-OOM the command was executed, but its reply is too large\r\n"
cdef const char* _MISROUTED = b"-ERR not executed: an earlier SELECT was refused, so the keys may be in another slot\r\n"


cdef int multi(Call call) except -1 nogil:
    if call.client.transaction != NULL:
        return call.reply_error(b"ERR MULTI calls can not be nested")
    call.client.transaction = new_transaction()
    return call.reply(b"+OK\r\n", 5)


cdef int multi_beside_watch(Call call) except -1 nogil:
    if not call.client.origin_id or call.client.transaction != NULL:
        return call.reply_error(_INTERNAL)
    multi(call)
    call.client.transaction.ignores_watch = True
    return 0


cdef inline bint _ends_touched(Call call) noexcept nogil:
    """Ends the watch of the client's transaction; returns whether a key has changed."""
    if call.client.transaction.ignores_watch:
        return False
    cdef bint is_touched = (<Dispatcher> call.dispatcher).effects.watches.is_touched(call.client)
    if is_touched or call.client.watched.count:  # the outcome shows whether the keys have changed
        call.client.shown_offset = LATEST if is_touched else 0
    call.client.unwatch()
    return is_touched


cdef int exec_(Call call) except -1 nogil:
    cdef Transaction* transaction = call.client.transaction
    if transaction == NULL:
        return call.reply_error(b"ERR EXEC without MULTI")
    cdef bint is_touched = _ends_touched(call)
    call.client.transaction, call.client.asking = NULL, False  # ours from here on
    try:
        if transaction.was_reserved and _has_prepared(call):
            return _run_prepared(<Dispatcher> call.dispatcher, call, transaction)
        if transaction.is_broken:
            return call.reply_error(_BROKEN)
        return call.reply_null_array() if is_touched else _run_as_unit(<Dispatcher> call.dispatcher, call, transaction)
    finally:
        free_transaction(transaction)


cdef inline bint _has_prepared(Call call) except -1 nogil:
    return has_prepared((<Dispatcher> call.dispatcher).checks.reservations, call.client)


cdef int _run_prepared(Dispatcher dispatcher, Call call, const Transaction* transaction) except -1 nogil:
    """The part's effects and the entry that it is done form one unit."""
    dispatcher.log.depth += 1
    try:
        with gil:
            entry, reply = dispatcher.checks.reservations.parts.begin_run(call.client)
            if entry is None:
                dispatcher.effects.hold_reply(call.client)
                return call.reply_bytes(reply)
            _log_entry(call, entry)
        return _run_as_unit(dispatcher, call, transaction)
    finally:
        dispatcher.log.end_unit()


cdef int _log_entry(Call call, bytes entry) except -1:
    """Logs an entry of `PreparedParts` in step with the request's own changes."""
    if (<Dispatcher> call.dispatcher).log.sinks:
        (<Dispatcher> call.dispatcher).log.append_list(0, TO_ALL, [b"PING", entry])
    return 0


cdef int _run_as_unit(Dispatcher dispatcher, Call call, const Transaction* transaction) except -1 nogil:
    """Afterwards the call is EXEC's again."""
    cdef PyObject* command = <PyObject*> call.command
    cdef const char* name = call.argv[0]
    cdef Blob* source = call.source
    cdef size_t name_bytes = call.sizes[0], request_bytes = call.size_on_wire()
    cdef bint was_in_unit = dispatcher.enter_unit(call.client)
    cdef size_t offset = call.reply_end()
    cdef bint is_answered = False
    dispatcher.log.granted_bytes = transaction.encoded.copied.capacity  # checked when it was queued
    call.client.in_reserved_unit = transaction.was_reserved
    try:
        _run_all(dispatcher, call, transaction)
        is_answered = call.client.reply_mode == ON
        return 0
    finally:
        call.client.in_reserved_unit = False
        if not is_answered:
            _cancel_counts(call, offset)
        dispatcher.observers.end_run(call)
        call.begin_args(1)
        call.source = source
        call.argv[0], call.sizes[0], call.encoded, call.request_bytes = name, name_bytes, NULL, request_bytes
        call.prepare(<Command> command)
        call.begin_changes()
        call.key_count, call.slot, call.queued_bytes = 0, transaction.slot, MULTI_BYTES + spliced_bytes(&transaction.encoded)
        dispatcher.leave_unit(call.client, was_in_unit)


cdef int _run_all(Dispatcher dispatcher, Call call, const Transaction* transaction) except -1 nogil:
    """Runs the queued requests in `call`, so that each reply follows the one before."""
    cdef Cursor cursor = Cursor(Run(NULL, 0, NULL), 0)
    cdef size_t index, size, start, begin = call.out_bytes, granted = LARGE_BYTES
    cdef bint is_misrouted = False
    call.reply_length(c"*", queued_count(transaction))
    for index in range(queued_count(transaction)):
        queued = read_queued(transaction, &cursor, call)
        call.encoded, call.request_bytes, call.source = queued.start, queued.size, queued.blob
        call.prepare(<Command> queued_command(transaction, index))
        start = call.out_bytes
        if is_misrouted:
            call.reply(_MISROUTED, strlen(_MISROUTED))
            continue
        if call.permissions is not None and not dispatcher.checks.is_permitted(call):
            ensure_node_lock()
            if _is_refused(dispatcher, call):
                is_misrouted = call.command.identity == SELECT and _has_unsharded(call.client.databases)
                continue
        dispatcher.run(call)
        if transaction.ignores_watch:  # a part of a split request, which its client's node has counted
            add_count(&(<Command> queued_command(transaction, index)).counts.internal, 1)
        if call.from_primary and not call.client.imports and call.out[start] == c"-":
            # The commands after it assume data that we do not have.
            call.client.command = <PyObject*> call.command
            size = call.out_bytes - start
            call.drop_reply(begin)
            memmove(call.out + begin, call.out + start, size)
            call.out_bytes += size
            return 0
        if call.command.engine_handler == NULL and call.out_bytes > granted:  # the engine checks by itself
            if Request._may_grow(call, call.out_bytes):
                granted = call.out_bytes + call.out_bytes // 4
            else:
                call.drop_reply(start)
                _cancel_counts(call, call.reply_end())
                call.reply(_TOO_LARGE, strlen(_TOO_LARGE))
    return 0


cdef void _cancel_counts(Call call, size_t offset) noexcept nogil:
    """The reply is dropped from `offset` on, so no PUBLISH in it may get its count later (`node.cluster.receipts`)."""
    ensure_node_lock()
    cancel_replacements(&call.client.held, offset)


cdef inline bint _has_unsharded(list databases) noexcept nogil:
    return (<Keyspace> list_item(databases, list_len(databases) - 1)).only_slot >= 0


cdef bint _is_refused(Dispatcher dispatcher, Call call) except -1 with gil:
    error = dispatcher.checks.deps.acl.refusal_in_exec(call.client, call.command, call.arguments())
    if error is not None:
        call.reply_bytes(b"-%b\r\n" % error)
    return error is not None


cdef int reserve(Call call) except -1 with gil:
    cdef int64_t lease_ms
    if not call.client.origin_id:
        return call.reply_error(_INTERNAL)
    if not parse_integer(call.argv[2], call.sizes[2], &lease_ms) or (call.client.transaction == NULL) != (call.argc == 3):
        return call.reply_error(b"ERR syntax error")
    cdef Dispatcher dispatcher = <Dispatcher> call.dispatcher
    reservations = dispatcher.checks.reservations
    if (is_parallel and call.argc == 3) or not reservations.may_grant():
        call.deferral = COMMAND
        return 0
    if call.argc == 3 and call.arg_is(1, b"unfence"):
        return call.reply_integer(reservations.unfence(call.client))
    if call.argc == 3 and call.arg_is(1, b"arrivals"):
        return call.reply_integer(reservations.arrivals)
    if call.argc == 3 and call.arg_is(1, b"seal"):
        return call.reply_integer(reservations.seal(call.client, lease_ms))
    if call.argc == 3 and call.arg_is(1, b"drain"):  # `node.key_migration.in_flight` has held it up
        return call.reply(b"+OK\r\n", 5)
    if call.argc == 3 and call.arg_is(1, b"fence"):
        reservations.fence(call.client, lease_ms)
        return call.reply(b"+OK\r\n", 5)
    if call.argc == 5 and call.arg_is(1, b"prepare") and call.client.transaction.was_reserved:
        if (entry := reservations.prepare(call, lease_ms)) is None:
            return 0
        _log_entry(call, entry)
        return call.reply(b"+OK\r\n", 5)
    cdef bint is_kept = call.arg_is(1, b"keep")
    if call.argc == 3 or not (is_kept or reserves_for_writing(call) or call.arg_is(1, b"read")):
        return call.reply_error(b"ERR syntax error")
    if call.client.transaction.is_broken:
        return call.reply_error(_BROKEN)
    cdef bint is_exclusive = reserves_for_writing(call) or reserves_watched_keys(call)
    if _ends_touched(call):
        return call.reply_null_array()
    is_kept &= reservations.may_keep()
    reservations.grant(call, max(lease_ms, 0), reserves_for_writing(call), is_exclusive, is_kept)
    return call.reply(b"+KEPT\r\n", 7) if is_kept else call.reply(b"+OK\r\n", 5)


cdef int discard(Call call) except -1 nogil:
    if call.client.transaction == NULL:
        return call.reply_error(b"ERR DISCARD without MULTI")
    if call.client.transaction.was_reserved and _has_prepared(call):
        with gil:
            parts = (<Dispatcher> call.dispatcher).checks.reservations.parts
            (<Dispatcher> call.dispatcher).call_service(parts.discard, (call.client,))
    call.client.end_transaction()
    return call.reply(b"+OK\r\n", 5)


cdef int watch(Call call) except -1 nogil:
    cdef int arg
    if call.client.transaction != NULL:
        return call.reply_error(b"ERR WATCH inside MULTI is not allowed")
    for arg in range(1, call.argc):
        (<Dispatcher> call.dispatcher).effects.watches.watch(call.client, call.argv[arg], call.sizes[arg])
    return call.reply(b"+OK\r\n", 5)


cdef int unwatch(Call call) except -1 nogil:
    call.client.unwatch()
    return call.reply(b"+OK\r\n", 5)


FLAGS = NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY
GROUP = {"group": "transactions", "categories": ["transaction"]}

compiled(
    server_handler(multi), b"MULTI", "Starts a transaction: requests are queued until EXEC.",
    arity=1, since="1.2.0", flags=FLAGS, complexity="O(1)", route=Route.AT_ONCE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(exec_), b"EXEC", "Executes all commands of a transaction.",
    arity=1, since="1.2.0", flags=NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG, complexity="Depends on the queued commands",
    route=Route.HERE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(multi_beside_watch), b"_MULTI", "Internal: starts a transaction that neither checks nor ends a WATCH.",
    arity=1, since="8.8.0", flags=FLAGS, complexity="O(1)", route=Route.ONE_NODE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(reserve), b"_RESERVE", "Internal: reserves keys for this node's part of a transaction across shards.",
    arity=-3, since="8.8.0", flags=NOSCRIPT | SKIP_MONITOR | SKIP_SLOWLOG, keys=[keys(3, KeyFlag.NOT_KEY)], complexity="O(N), N: keys",
    route=Route.ONE_NODE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(refuse_part), b"_PART", "Internal: reserves keys for this node's part of a split request, and runs or queues it.",
    arity=-4, since="8.8.0", flags=NOSCRIPT, complexity="O(N), N: keys", route=Route.ONE_NODE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(discard), b"DISCARD", "Discards the queued commands of a transaction and unwatches all keys.",
    arity=1, since="2.0.0", flags=FLAGS, complexity="O(N), N: requests queued", route=Route.HERE, traits=Trait.NOT_QUEUED, **GROUP,
)
compiled(
    server_handler(watch), b"WATCH", "Makes the next transaction abort if any of these keys changes before EXEC.",
    arity=-2, since="2.2.0", flags=FLAGS, keys=[keys(1, RO)], complexity="O(N), N: keys", route=Route.WATCH,
    traits=Trait.NOT_QUEUED | Trait.NO_TOUCH, **GROUP,
)
compiled(
    server_handler(unwatch), b"UNWATCH", "Forgets which keys are watched.",
    arity=1, since="2.2.0", flags=FLAGS, complexity="O(1)", route=Route.ANYWHERE, **GROUP,
)
