# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The path of every request, whoever sends it: a client, a transaction, a script, the primary, a file.

`serve` parses a client's input, and passes each request to `process`. That looks up the command, has it
checked (checks.pyx), and either queues it for EXEC or calls `run`. `run` calls the handler, shows the call to
its observers (observers.pyx) and applies its changes (effects.pyx). Then the clients that are blocked on the
changed keys are served (retries.pyx). Transactions and scripts call `run` for each of their commands, inside a *unit*: no
other client's command runs in between, none blocks, and all changes are propagated together.

The path needs no GIL (`node.base.borrowed`). What is declared `with gil` takes it, for a command written in
Python or for an unusual answer.

Each worker thread has a dispatcher of its own. It locks what a request needs first (lock_set.pyx), and takes the
node's lock only for steps that touch what all threads share. Services know only the main thread's dispatcher.
"""

cimport cython
from libc.stdint cimport int64_t

from node.base.atomics cimport peek_int64
from node.base.borrowed cimport list_item, list_len, raise_pending
from node.base.clock cimport wall_ms
from node.base.free_memory cimport can_allocate
from node.base.parallel cimport add_count, assert_node_locked, ensure_node_lock, is_parallel, worker_count
from node.base.state cimport DURABLE, IMPORT_MODE, MAXMEMORY
from node.base.unit_time cimport freeze_time, thaw_time
from node.client.blocks cimport Block
from node.client.client cimport ON
from node.client.guard cimport ALL_SLOTS, LATEST, NO_OFFSET
from node.client.modes cimport NO_SLOT, Transaction
from node.client.pacing cimport wait_if_behind
from node.client.queue cimport enqueue, has_items
from node.dispatch.call cimport NOT_LOCATED, Serve, borrow_command
from node.dispatch.checks cimport ADMITTED, BLOCKED, REJECTED, RUN_ON_MAIN, TAKEN, Forwarder
from node.dispatch.holding cimport guard_reply, may_write, note_block, note_refusal, note_shown
from node.dispatch.lock_set cimport GRANTED, STOPPED, record_queued_slots
from node.dispatch.memory_limit cimport MAY_GROW, RESTORES, check_after_write, incoming_bytes, may_evict, was_postponed
from node.dispatch.observers cimport Observers
from node.dispatch.propagation cimport UNIT_COPIES
from node.dispatch.reservations cimport Envelope, is_valid_part, refuse_part, unwrap, waits_for_reservation
from node.dispatch.worker_eviction cimport WorkerEviction
from node.engine.core.buffer cimport KEPT_BYTES, append, close, exempt_buffer
from node.engine.core.memory cimport begin_read, counted_bytes, end_read, is_exempt
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport LARGE_BYTES
from node.registry.command cimport BLOCKING, CLIENT, DENYOOM, EXEC, MAY_REPLICATE, READONLY, SELECT, WRITE, Command
from node.resp.request cimport COMPLETE, INCOMPLETE, parse, parse_encoded
from node.workers.exclusion cimport COMMAND, EVICTION

from contextlib import contextmanager

from node.base.errors import CommandError
from node.workers.exclusion import pause_workers
from node.observe.python_heap import exempted
from node.observe.redaction import WITH_SECRETS

cdef enum:
    COUNTED_QUEUE_BYTES = 4096  # a longer transaction or postponed request is exempt from maxmemory
    COMMIT_BYTES = 65536  # replies are given to the client when they reach this size, and its limit is checked
    INTERCEPTED_BYTES = 16384  # of the requests in one list for `intercept_many`
    LONG_NAME_BYTES = 2 << 20  # the copies of a shorter key name fit in the headroom of `can_allocate`
    NAME_COPIES = 12  # events, tracking, indexes, snapshots and moves copy a name without a check
    EVICTION_BATCHES_MAX = 4  # for one request: others may take the room, or still refer to the evicted values

cdef tuple _HTTP = (b"POST", b"HOST:")  # from a browser that was tricked into talking to us
cdef tuple _REDIRECTS = (b"MOVED ", b"ASK ", b"TRYAGAIN ", b"CROSSSLOT ", b"CLUSTERDOWN ", b"REDIRECT")
cdef frozenset _GROWING = frozenset(  # but not DENYOOM in Redis
    b"EXPIRE EXPIREAT PEXPIRE PEXPIREAT HEXPIRE HEXPIREAT HPEXPIRE HPEXPIREAT MOVE RENAME RENAMENX SMOVE VSETATTR "
    b"JSON.NUMINCRBY JSON.NUMMULTBY JSON.NUMPOWBY TS.CREATERULE SCRIPT|LOAD".split()
)

# For catching an exception: see `raise_pending`
ctypedef int (*Invoking)(Dispatcher dispatcher, Call call) noexcept nogil


@cython.final
cdef class Dispatcher(CallStack):
    """`containment` (node.app.containment) must be set before the first request."""

    def __init__(
        self, table, Counters stats not None, ClientTable clients not None, Timetable timers not None, Checks checks not None,
        Effects effects not None, Observers observers not None,
    ):
        CallStack.__init__(self, observers)
        self.table, self.stats, self.clients, self._clock, self._timers = table, stats, clients, clients.clock, timers
        self.checks, self.effects, self.log, self._known = checks, effects, effects.log, []
        self.lock_set = LockSet(checks.state, self._clock, effects, observers.monitors, checks.deps.script_reach, checks.is_clustered)
        self.retries = Retries(self, clients, timers, checks, effects, self.lock_set)
        table.on_change.append(self._follow_table)
        self._follow_table()

    def for_worker(self):
        effects = self.effects.for_worker()
        cdef Dispatcher dispatcher = Dispatcher(
            self.table, self.stats, self.clients, self._timers, self.checks, effects, self.observers
        )
        dispatcher.containment = self.containment
        dispatcher._eviction = WorkerEviction(
            self.checks.deps.eviction, self._clock, self.stats, dispatcher.lock_set, effects, dispatcher.retries
        )
        return dispatcher

    def _follow_table(self):
        cdef Command command
        self.commands, self.declared_commands = self.table.index, self.table.declared_index
        for top in (*self.table.commands.values(), *self.table.declared.values()):
            for command in (top, *(top.subcommands or {}).values()):
                if not command.number:
                    self._known.append(command)
                    command.number, command.has_secrets = len(self._known), command.name in WITH_SECRETS
                    if command.name in _GROWING or (command.spec.module and command.is_write):
                        command.flags |= MAY_GROW
                    if command.name in (b"RESTORE", b"RESTORE-ASKING"):
                        command.flags |= RESTORES

    # A client's requests

    cdef size_t serve(self, Client client, const char* data, size_t size, Blob* blob) except? 0 nogil:
        """Runs the complete requests in `data` until the client is blocked or closing; returns the bytes consumed.

        `blob` has the data, or is NULL. A worker may leave requests for later.

        This is the scope of all locks that the requests take: a worker enters and leaves with the node's lock only.
        """
        assert_node_locked()
        if client.is_link:
            return client.take_replies(data, size)
        cdef PyObject* call = self.enter(client)
        (<Call> call).source = blob
        (<Call> call).may_share = True
        client.received_ms = 0
        try:
            return self._serve(<Call> call, data, size)
        finally:
            self._restore_locks()
            self.leave(<Call> call)

    cdef size_t _serve(self, Call call, const char* data, size_t size) except? 0 nogil:
        cdef size_t at = 0, requests = 0, intercepted
        cdef int status
        if is_parallel and (status := self.lock_set.exclusive_reason(call.client)) != GRANTED:
            call.client.defer(status)
            return 0
        if call.client.has_written and _waits_for_reader(self, call.client, size):
            return 0
        if call.client.postponed is not None:
            self._process_postponed(call)
        while at < size and call.client.block == NULL and not call.client.closing:
            if call.client.intercept_many is not None and (intercepted := self._intercept_many(call, data + at, size - at)):
                at += intercepted
                continue
            if is_parallel and call.will_peek(size - at):
                self.lock_set.end_batch()
            status = call.read_next(self.commands, data + at, size - at)
            if status == INCOMPLETE:
                break
            if status != COMPLETE:
                ensure_node_lock()
                self._end_for_protocol_error(call)
                break
            at += call.request_bytes
            if call.argc:
                if self._process(call, call.client) == RUN_ON_MAIN and not _process_after_evicting(self, call):
                    at -= call.request_bytes
                    self._defer(call.client, call.deferral)
                    call.deferral = 0
                    break
                requests += 1
            if call.has_lists() and call.request_bytes > COMMIT_BYTES:
                with gil:
                    call.drop_lists()  # the copy would count against maxmemory
            if call.reply_end() > COMMIT_BYTES:
                self._commit_batch(call)
                call.client.enforce_output_limit()
                if call.client.has_written:
                    _waits_for_reader(self, call.client, size - at)
        self._commit_batch(call)
        if call.client.proxy is not None:
            (<Forwarder> call.client.proxy).send_unsent()
        self.stats.batches += requests != 0
        self.stats.requests += requests
        if call.uncounted:
            add_count(&self.stats.commands_processed, call.uncounted)
            call.uncounted = 0
        return at

    cdef void _defer(self, Client client, int result) noexcept nogil:
        """Leaves the client's next request in its input, for later or for the main thread."""
        ensure_node_lock()
        if result == STOPPED:
            client.is_stopped = True
            enqueue(&client.worker.resumed, <void*> client)
        else:
            client.defer(result)

    cdef int _commit_batch(self, Call call) except -1 nogil:
        self._restore_locks()
        return self.commit(call)

    cdef inline int _restore_locks(self) except -1 nogil:
        """Leaves a worker with the locks that it entered `serve` with: the node's, and no slot's."""
        if is_parallel:
            ensure_node_lock()
            self.lock_set.release()
        return 0

    cdef int _process_postponed(self, Call call) except -1 with gil:
        arguments, call.client.postponed = call.client.postponed, None
        call.client.is_postponed_by_snapshot = False
        call.use_args(arguments)
        if not arguments[0]:  # see `_to_postpone`
            call.encoded, call.request_bytes = call.argv[1], call.sizes[1]
            parse_encoded(call, call.encoded, &call.request_bytes)
        self.process(call)
        call.drop_lists()
        return self.checks.reservations.retried(call.client)

    cdef int _end_for_protocol_error(self, Call call) except -1 with gil:
        call.client.main_loop.server.protocol_error(call.client, call.error.start[:call.error.size])
        self.write_error(call)
        call.client.close_after_reply()
        return 0

    cdef size_t _intercept_many(self, Call call, const char* data, size_t size) except? 0 with gil:
        cdef Client client = call.client
        cdef list requests = [], ends = [0]
        cdef size_t at = 0
        parser = client.parser
        parser.is_peeking = True
        while at < size and at < INTERCEPTED_BYTES and parse(&parser, call, data + at, size - at) == COMPLETE and call.argc:
            at += parser.length
            requests.append(call.arguments())
            ends.append(at)
        client.now_ms = self._clock.now_ms
        at = ends[self.call_service(client.intercept_many, (requests,))] if requests else 0
        if at:
            client.parser.scanned = client.parser.needed = call._next = call._prefetched = 0
        return at

    def execute(self, Client client not None, list argv not None):
        """Runs a request for a client without a connection, and returns the reply."""
        cdef Call call = <Call> self.enter(client)
        try:
            call.use_args(argv)
            self.process(call)
            self.log.drain()
            return call.take_reply()
        finally:
            self.leave(call)

    cdef int process(self, Call call) except -1 nogil:
        """Serves a request that does not belong to a unit. Its reply follows the earlier ones in `call`."""
        return self._process(call, call.client)

    cdef int _process(self, Call call, Client client) except -1 nogil:
        cdef size_t start, end
        cdef bint asking = client.asking, is_held = False, was_guarded = self.effects.guard.is_on
        cdef int verdict
        client.now_ms, client.shown_offset, call.error.size = peek_int64(&self._clock.now_ms), NO_OFFSET, 0
        if client.intercept is not None and self._intercept(call):
            return 0
        verdict = self._admit(call)
        if is_parallel:
            self._append_pending_pushes(call)  # messages must not follow the reply to an UNSUBSCRIBE
        start, end = call.out_bytes, call.reply_end()
        if verdict == REJECTED:
            if was_guarded:
                note_refusal(self.effects.guard, call)
            self._reject(call)
        elif verdict == ADMITTED and client.transaction != NULL and call.command.is_queued:
            self._queue(call)
        elif verdict == ADMITTED:
            is_held = self.checks.state.flags & DURABLE and may_write(call)
            self.run(call)
            if self.effects.guard.is_on and not was_guarded and client.shown_offset != NO_OFFSET:  # during a long script
                self.effects.mark(ALL_SLOTS)
                client.shown_offset = LATEST
        if call.deferral:
            client.asking = asking
            borrow_command(call, None)
            return RUN_ON_MAIN
        if client.block != NULL and (<Block> client.block).retry:
            with gil:
                client.postponed, client.asking = _to_postpone(call, verdict == ADMITTED), asking
            borrow_command(call, None)
            return 0
        if client.block != NULL and call.out_bytes == start:
            client.holds_reply = is_held
            note_block(call, verdict == ADMITTED)
        elif client.reply_mode != ON and not client.admits_reply():
            call.drop_reply(start)
        elif self.effects.guard.is_on and call.out_bytes > start:
            guard_reply(self.effects.guard, call, end, is_held, call.out[start] == c"-")
        elif is_held and call.out_bytes > start:
            ensure_node_lock()
            client.hold_write(end, call.reply_end() - end, call.out[start] == c"-")
        if client.tracked is not None and client.transaction == NULL and (call.command is None or call.command.identity != CLIENT):
            client.tracked.caching = False  # it lasts for one command or transaction
        if not client.is_loader:
            client.total_commands += 1
            if is_parallel:
                call.uncounted += 1
            else:
                self.stats.commands_processed += 1
        if has_items(&self.effects.ready):
            ensure_node_lock()
            self.retries.serve_waiters()
        self._append_pending_pushes(call)
        borrow_command(call, None)
        return 0

    cdef inline void _append_pending_pushes(self, Call call) noexcept nogil:
        """Between two replies: appends the pushes that came meanwhile. A worker does so whenever it has the node's lock."""
        if (not is_parallel or self.lock_set.thread.holds_node_lock) and call.client.pending_pushes.size and call.client.depth == 1:
            if call.client.blocks_remotely:
                return  # `leave` puts them before the awaited reply
            call.reply(call.client.pending_pushes.start, call.client.pending_pushes.size)
            close(&call.client.pending_pushes)

    cdef bint _intercept(self, Call call) except -1 with gil:
        self.commit(call)
        try:
            return self.call_service(call.client.intercept, (call.arguments(),))
        except CommandError as refused:
            call.client.command = NULL
            call.fail(refused.text)
            self.write_error(call)
            return True

    cdef PyObject* lookup(self, Call call) noexcept nogil:
        """The request's command or subcommand; NULL if there is none. rename-command does not bind the primary."""
        cdef PyObject* found
        if call.client.from_primary:
            found = self.declared_commands.find(call.argv[0], call.sizes[0])
        else:
            found = self.commands.find(call.argv[0], call.sizes[0])
        if found != NULL and (<Command> found).subcommand_index is not None and call.argc > 1:
            found = (<Command> found).subcommand_index.find(call.argv[1], call.sizes[1])
        return found

    cdef inline int _admit(self, Call call) except -1 nogil:
        """Sets the call's command, if it has one that can run, and checks it."""
        cdef PyObject* command = self.lookup(call)
        cdef int verdict
        if command == NULL or not (<Command> command).takes(call.argc):
            ensure_node_lock()
            return self._refuse_unknown(call, command)
        call.client.command = command
        call.prepare(<Command> command)
        if call.command.server_handler == <void*> refuse_part and is_valid_part(call, self.commands):
            return _admit_part(self, call)
        if is_parallel and (verdict := self.lock_set.acquire(call)) != GRANTED:
            call.deferral = verdict
            return RUN_ON_MAIN
        if call.command.engine_handler == NULL and call.command.server_handler == NULL and call.client.transaction == NULL:
            self.commit(call)  # a handler in Python may write to the client itself
        verdict = self.checks.admit(call)
        if verdict == REJECTED:
            add_count(&call.command.counts.rejected, 1)
        elif verdict == TAKEN and call.client.block == NULL and not call.client.origin_id:  # else it begins again
            if call.command.flags & WRITE or call.command.runs_script or call.command.identity == EXEC:
                call.client.has_written = True
            add_count(&call.command.counts.forwarded, 1)
        elif verdict == BLOCKED and not waits_for_reservation(call.client):
            self.hooks_due = True
        return verdict

    cdef int _refuse_unknown(self, Call call, PyObject* command) except -1 with gil:
        """Rejects an unknown command, or a wrong number of arguments."""
        cdef Client client = call.client
        borrow_command(call, None)
        client.command = NULL
        client.asking &= client.transaction != NULL
        if command != NULL:
            add_count(&(<Command> command).counts.rejected, 1)
            call.fail(b"ERR wrong number of arguments for '%b' command" % (<Command> command).title)
        elif call.arguments()[0].upper() in _HTTP and client.is_connected:
            client.main_loop.server.abort_http(client)
        else:
            call.fail(_unknown(self.table, call.arguments()))
        return REJECTED

    cdef int _reject(self, Call call) except -1 nogil:
        """Breaks the client's transaction; a rejected EXEC discards it."""
        if not call.error.size:
            return 0
        ensure_node_lock()
        if call.arg_is(0, b"exec"):
            call.client.end_transaction()
            _reword_as_execabort(call)
        elif call.client.transaction != NULL:
            call.client.transaction.is_broken = True
        self.write_error(call)
        return 0

    cdef int _queue(self, Call call) except -1 nogil:
        """Keeps a request for EXEC, unless that will run nothing. The query buffer limit bounds the queue."""
        cdef Transaction* transaction = call.client.transaction
        cdef int64_t index
        cdef int arg, flags
        cdef size_t capacity = transaction.encoded.copied.capacity
        cdef size_t start = call.out_bytes
        call.reply(b"+QUEUED\r\n", 9)
        if call.command.identity == SELECT and parse_integer(call.argv[1], call.sizes[1], &index):
            if 0 <= index < list_len(call.client.databases):
                transaction.selected = list_item(call.client.databases, index)
        if transaction.is_broken or (not is_parallel and call.client.is_touched and not transaction.ignores_watch):
            return 0  # a worker would need the node's lock to see a touch
        flags = self.checks.flags_of(call)
        if max(capacity, call.size_on_wire()) >= COUNTED_QUEUE_BYTES and not is_exempt(transaction.commands.start):
            exempt_buffer(&transaction.encoded.copied)
            exempt_buffer(&transaction.commands)
            exempt_buffer(&transaction.slots)
        call.share(&transaction.encoded)
        append(&transaction.commands, &call.client.command, sizeof(PyObject*))
        if worker_count:
            record_queued_slots(transaction, call)
        transaction.any_flags |= flags
        transaction.all_flags &= flags
        transaction.has_script |= call.command.runs_script
        transaction.has_undeclared_script |= call.command.runs_script and flags & MAY_REPLICATE != 0
        for arg in range(call.argc):
            transaction.size_bytes += call.sizes[arg]
        if call.key_count != NOT_LOCATED and call.slot != NO_SLOT:
            transaction.is_cross_slot |= call.is_cross_slot or transaction.slot not in (NO_SLOT, call.slot)
            transaction.slot = call.slot
        cdef size_t needed_bytes = call.request_bytes  # a long request stays in its own buffer
        if capacity != transaction.encoded.copied.capacity:
            needed_bytes = transaction.encoded.copied.capacity * (UNIT_COPIES if list_len(self.log.sinks) else 1)
        if needed_bytes > LARGE_BYTES and call.client.is_connected and not call.client.moves_slots:
            if not call.has_memory(needed_bytes):
                call.drop_reply(start)
                self._reject(call)
        if call.client.is_connected and transaction.size_bytes > call.client.main_loop.query_limit_bytes:
            ensure_node_lock()
            with gil:
                call.client.main_loop.server.query_limit_exceeded(call.client)
                call.client.close()
        return 0

    # Running a command

    cdef int run(self, Call call) except -1 nogil:
        """Runs a prepared request that has passed its checks, and applies its changes."""
        cdef size_t start = call.out_bytes, end = call.reply_end()
        cdef bint has_failed, is_observed = not call.client.is_loader
        cdef int64_t start_ns = self.observers.begin(call) if is_observed else 0
        if call.command.runs_script and is_observed and list_len(self.observers.monitors):
            self.observers.feed_monitors(call)  # before its commands
        cdef bint is_read = is_parallel and self.checks.state.flags & MAXMEMORY and (
            call.command.flags & READONLY or call.command.flags & (WRITE | DENYOOM) == WRITE  # a deletion is treated alike
        )
        if (_invoke_read(self, call) if is_read else self._invoke(call)) < 0:
            ensure_node_lock()
            self._handler_failed(call, start)
        if call.deferral:
            return 0
        has_failed = call.error.size or (call.out_bytes > start and call.out[start] == c"-")
        if has_failed:
            if call.error.size:
                call.drop_reply(start)
                self.write_error(call)
            add_count(&call.command.counts.failed, is_observed)
        if is_observed:
            self.observers.end(call, start_ns, call.reply_end() - end)
        if call.lru_flag and not call.db.uses.counts_only_writes:
            # As in Redis, a refused RESTORE is a use. MIGRATE has used the sender's copy, which would otherwise seem the newer one.
            if (call.command.flags & RESTORES != 0) if has_failed else call.command.touches_keys:
                self.effects.touch_keys(call)
        if call.change_count or self._has_removals() or self.effects.changes.has_logged():
            if call.command.flags & WRITE:
                call.client.has_written = True
            if is_read:
                begin_read()
            try:
                if call.command.flags & RESTORES and list_len(self.effects.indexers):
                    _apply_restore(self, call)
                else:
                    self.effects.apply(call, call.client)
            finally:
                if is_read:
                    end_read()
            if self.checks.state.flags & MAXMEMORY and may_evict(call.command.flags):
                check_after_write(self.checks.state)
        if self.effects.guard.is_on:
            note_shown(self.effects.guard, call)
        if call.client.tracked is not None and call.command.reads_keys and call.client.tracked.tracks_reads():
            self.effects.invalidation.remember(call)
        cdef bint may_be_slow = start_ns and call.argc > call.command.short_args and not call.client.in_unit
        if may_be_slow and wall_ms() != peek_int64(&self._clock.now_ms):
            ensure_node_lock()
            self._clock.refresh()  # the rest of the pipeline must not count its times to live from before a slow command
        return 0

    cdef inline bint _has_removals(self) noexcept nogil:
        return self.effects.changes._removals[self.lock_set.thread.number if is_parallel else 0].size

    cdef inline int _invoke(self, Call call) noexcept nogil:
        """Calls the handler. Returns -1 if an exception is pending."""
        if self.checks.state.flags & IMPORT_MODE and not call.db.policy.from_primary and call.command.server_handler == NULL:
            return _invoke_importing(self, call)
        return (<Invoking> Dispatcher._call_handler)(self, call)

    cdef int _call_handler(self, Call call) except -1 nogil:
        cdef size_t start = call.out_bytes
        if call.in_unit and call.command.flags & (WRITE | MAY_REPLICATE) and not call.from_primary and not self.log.unit_may_grow():
            call.begin_changes()
            return call.reply_error(b"OOM not enough memory for more writes in this script or transaction")
        if not 0 < call.request_bytes < LONG_NAME_BYTES and not _can_create_names(call):
            call.begin_changes()
            return call.reply_error(b"OOM not enough memory for a key name of this size")
        if call.command.engine_handler != NULL:
            if is_parallel and self.lock_set.thread.holds_node_lock:
                self.lock_set.flush_and_unlock(call.in_unit)
            call.only_reads = not call.command.flags & (WRITE | MAY_REPLICATE)
            call.run(call.command.engine_handler)
            return self._wait(call, start) if call.waits and not call.error.size else 0
        ensure_node_lock()
        call.begin_changes()
        return self._run_python(call) if call.command.server_handler == NULL else (<Serve> call.command.server_handler)(call)

    cdef int _handler_failed(self, Call call, size_t start) except -1 with gil:
        try:
            raise_pending()
        except CommandError as refused:
            call.fail(refused.text)
        except Exception as failed:  # a bug costs only this client
            call.drop_reply(start)
            call.begin_changes()
            with pause_workers(COMMAND):
                call.fail(self.containment.handler_failed(failed, call.client, call.command, call.arguments()))
        return 0

    cdef int _run_python(self, Call call) except -1 with gil:
        cdef Client client = call.client
        self.log.drain()
        if not call.command.is_quiet:
            client.has_state = self.hooks_due = True
        if call.command.has_keys:
            call.locate_keys()
            client.slot = max(call.slot, 0)
        reply = call.command.run(client, call.arguments())
        if type(reply) is bytes:
            return call.reply_bytes(reply)
        assert not client.in_unit, "nothing waits inside a unit"
        self.clients.block(client, <Block?> reply)
        self.hooks_due = True
        return 0

    cdef object call_service(self, function, tuple arguments):
        """Calls a service for compiled code. It sees all changes so far, and its hooks run at the end of the turn."""
        self.log.drain()
        self.hooks_due = True
        return function(*arguments)

    cdef void write_error(self, Call call) noexcept nogil:
        """Makes the call's error its reply, and counts it."""
        cdef size_t at
        for at in range(call.error.size):
            if call.error.start[at] in b"\r\n":
                call.error.start[at] = c" "
        if not call.client.is_loader:
            ensure_node_lock()
            self.stats.count_error(call.error.start, call.error.size)
        call.reply_with_error()

    cdef int commit(self, Call call) except -1 nogil:
        if not call.client.is_connected:
            return 0
        return call.commit(not self.log.has_unwritten() and not self.hooks_due and call.client.block == NULL)

    def apply_changes(self, Client client=None):
        """Applies the changes that were made outside a command: by expiry, eviction, or a command that failed."""
        self.effects.apply(None, client)
        self.retries.serve_waiters()
        self.log.drain()

    # Units

    cdef bint enter_unit(self, Client client) noexcept nogil:
        """Begins a unit; returns what `leave_unit` needs."""
        cdef bint was_in_unit = client.in_unit
        client.in_unit = True
        if not was_in_unit:
            freeze_time()
        self.log.depth += 1
        return was_in_unit

    cdef int leave_unit(self, Client client, bint was_in_unit) except -1 nogil:
        client.in_unit = was_in_unit
        if not was_in_unit:
            thaw_time()
        if has_items(&self.effects.ready) and not was_in_unit:
            ensure_node_lock()
            self._clock.refresh()  # the unit may have outlasted the time to live of a key that it created
        return self.log.end_unit()

    @contextmanager
    def unit(self, Client client not None):
        """Makes everything that `client` runs in this context one unit."""
        was_in_unit = self.enter_unit(client)
        try:
            yield
        finally:
            self.leave_unit(client, was_in_unit)

    def run_reserved(self, Client client not None, list requests not None):
        """Like `run_within`, for commands and arguments that have passed their checks elsewhere. Returns the replies."""
        client.in_reserved_unit = True
        try:
            return [self.run_within(client, command, argv) for command, argv in requests]
        finally:
            client.in_reserved_unit = False

    def run_within(self, Client client not None, Command command not None, list argv not None):
        """Runs a command inside a unit, without any check; returns the reply."""
        cdef Call call = <Call> self.enter(client)
        try:
            call.use_args(argv)
            call.prepare(command)
            self.run(call)
            return call.take_reply()
        finally:
            self.leave(call)

    # Clients that wait

    cdef int _wait(self, Call call, size_t start) except -1 nogil:
        """Blocks the client whose handler has found nothing to take, or hands long work over to Python."""
        call.drop_reply(start)
        if not call.command.flags & BLOCKING and is_parallel:
            call.deferral = COMMAND
            return 0
        if not call.command.flags & BLOCKING:
            call.begin_changes()
            return self._run_python(call)
        if call.in_unit or call.from_primary:  # it times out at once; a move replies with one element
            return call.reply_null() if call.command.range_count > 1 else call.reply_null_array()
        ensure_node_lock()  # until the client's input and replies are where another worker, which may unblock it, expects them
        return self.effects.blocking.wait(call, &self.effects.ready)


cdef bint _waits_for_reader(Dispatcher dispatcher, Client client, size_t input_bytes) except -1 nogil:
    """A batch runs to its end, since others may wait for its slots."""
    if client.origin_id and dispatcher.checks.reservations.has_batch(client):
        return False
    return wait_if_behind(dispatcher.clients, client, input_bytes)


cdef int _invoke_read(Dispatcher dispatcher, Call call) noexcept nogil:
    begin_read()
    cdef int result = dispatcher._invoke(call)
    if call.rewritten.copied.capacity > KEPT_BYTES:
        exempt_buffer(&call.rewritten.copied)
    end_read()
    return result


cdef int _invoke_importing(Dispatcher dispatcher, Call call) noexcept nogil:
    """In import mode, the client that copies sees expired keys, and a write removes them.

    That client's writes have already run on another server, so the engine treats them as a primary's. This lifts
    limits and SORT's check of permissions, so it does not apply to a restricted user.
    """
    call.db.policy.from_primary = call.client.imports
    if call.client.imports and call.permissions is None and call.command.flags & (WRITE | MAY_REPLICATE):
        call.from_primary = True
    call.db.policy.expires = call.command.flags & WRITE and call.db.policy.would_expire
    cdef int result = (<Invoking> Dispatcher._call_handler)(dispatcher, call)
    call.db.policy.from_primary = False
    call.db.policy.expires = call.db.policy.would_expire and not call.db.policy.imports
    return result


cdef bint _process_after_evicting(Dispatcher dispatcher, Call call) except -1 nogil:
    """Serves a request that a worker has deferred for lack of memory; False if it stays deferred."""
    for _ in range(EVICTION_BATCHES_MAX):
        if call.deferral != EVICTION:
            break
        dispatcher._restore_locks()
        if call.client.is_connected:
            call.commit(False)  # a reply buffer that has grown is freed
        call.deferral = (<WorkerEviction> dispatcher._eviction).make_room(incoming_bytes(call, <Command> call.client.command))
        if call.deferral == GRANTED and dispatcher._process(call, call.client) != RUN_ON_MAIN:
            return True
    return False


cdef int _admit_part(Dispatcher dispatcher, Call call) except -1 nogil:
    """Admits the request in a `_PART`, and reserves its slots: see reservations.pyx."""
    cdef Envelope envelope
    unwrap(call, &envelope)
    return dispatcher.checks.reservations.admit_part(call, &envelope, dispatcher._admit(call))


cdef list _to_postpone(Call call, bint has_run):
    """The request's arguments. A long one stays encoded instead, after an empty name, to be exempt from maxmemory."""
    if has_run or call.encoded == NULL or call.request_bytes < COUNTED_QUEUE_BYTES:  # a handler may know them by identity
        return call.arguments()
    return call._given if was_postponed(call) else [b"", exempted(call.encoded[:call.request_bytes])]


cdef int _reword_as_execabort(Call call) except -1 with gil:
    cdef bytes error = call.error.start[:call.error.size]
    if error.startswith(_REDIRECTS):
        return 0
    return call.fail(b"EXECABORT Transaction discarded because of: " + error.removeprefix(b"ERR "))


cdef bytes _unknown(table, list argv):
    cdef bytes shown = b""
    if table.lookup(argv[0]) is not None:
        return b"ERR unknown subcommand '%b'. Try %b HELP." % (argv[1][:128], argv[0].upper())
    if len(argv) == 1:
        return b"ERR unknown command '%b'" % argv[0][:128]
    for argument in argv[1:]:
        if len(shown) >= 128:
            break
        shown += b"'%b' " % argument[:128 - len(shown)]
    return b"ERR unknown command '%b', with args beginning with: %b" % (argv[0][:128], shown)


cdef enum:
    MANY_ENTRIES_BYTES = 4096  # fewer fit in the margin that copies leave


cdef int _apply_restore(Dispatcher dispatcher, Call call) except -1 nogil:
    """Applies the changes of a RESTORE, and tells eviction what the search indexes took for a long document."""
    cdef Py_ssize_t before_bytes = counted_bytes()
    dispatcher.effects.apply(call, call.client)
    cdef Py_ssize_t size_bytes = counted_bytes() - before_bytes
    if size_bytes > MANY_ENTRIES_BYTES and dispatcher.checks.state.flags & MAXMEMORY and not (call.from_primary or is_parallel):
        with gil:
            dispatcher.checks.deps.eviction.follow_restore(size_bytes)
    return 0


cdef bint _can_create_names(Call call) except -1 nogil:
    """Whether there is memory for the copies of the long key names that a client's write would create."""
    cdef size_t new_bytes = 0
    cdef int number, arg
    if not (may_evict(call.command.flags) and call.command.names_keys) or call.size_on_wire() < LONG_NAME_BYTES:
        return True
    if call.from_primary or call.client.is_loader or call.client.moves_slots:
        return True
    call.locate_keys()
    for number in range(call.key_count):
        arg = call.keys()[number]
        if call.sizes[arg] >= LONG_NAME_BYTES:
            if call.db.entry_of(call.argv[arg], call.sizes[arg], call.locate(arg).slot, call.locate(arg).hashed) == NULL:
                new_bytes += call.sizes[arg]
    return not new_bytes or can_allocate(NAME_COPIES * new_bytes)
