# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The path of every request, whoever sends it: a client, a transaction, a script, the primary, a file.

`serve` parses a client's input, and passes each request to `process`. That looks up the command, has it
checked (checks.pyx), and either queues it for EXEC or calls `run`. `run` calls the handler, shows the call to
its observers (observers.pyx) and applies its changes (effects.pyx). Then the clients that are blocked on the
changed keys are served. Transactions and scripts call `run` for each of their commands, inside a *unit*: no
other client's command runs in between, none blocks, and all changes are propagated together.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport memcmp

from node.base.state cimport DURABLE, IMPORT_MODE, PAUSED
from node.client.blocks cimport Block
from node.client.modes cimport NO_SLOT, Transaction
from node.dispatch.blocking cimport Entry
from node.dispatch.call cimport Serve
from node.dispatch.checks cimport ADMITTED, POSTPONED, REJECTED
from node.engine.keyspace.database cimport Policy
from node.engine.core.buffer cimport KEPT_BYTES, clear
from node.engine.core.memory cimport resized
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport BULK_FRAME_BYTES
from node.registry.command cimport BLOCKING, CLIENT, EXEC, GET, READONLY, SELECT, WRITE
from node.resp.request cimport COMPLETE, INCOMPLETE, parse

from contextlib import contextmanager
from functools import partial

from node.base.errors import CommandError
from node.values.kinds import type_name

cdef enum:
    COMMIT_BYTES = 65536  # replies are given to the client when they reach this size, and its limit is checked
    CLAIM_AGAIN_MS = 10
    INTERCEPTED_BYTES = 16384  # of the requests in one list for `intercept_many`

cdef tuple _HTTP = (b"POST", b"HOST:")  # from a browser that was tricked into talking to us
cdef tuple _REDIRECTS = (b"MOVED ", b"ASK ", b"TRYAGAIN ", b"CROSSSLOT ", b"CLUSTERDOWN ", b"REDIRECT")


cdef class Dispatcher:
    """One per node. `containment` (node.server.containment) must be set before the first request."""

    def __init__(
        self, table, Counters stats not None, ClientTable clients not None, Timetable timers not None, Checks checks not None,
        Effects effects not None, Observers observers not None,
    ):
        self.table, self.stats, self.clients, self._clock, self._timers = table, stats, clients, clients.clock, timers
        self.checks, self.effects, self.observers = checks, effects, observers
        self.log, self._blocking, self.calls = effects.log, effects.blocking, []
        table.on_change.append(self._follow_table)
        self._follow_table()

    def _follow_table(self):
        self.commands, self.declared_commands = self.table.index, self.table.declared_index

    # A client's requests

    cdef size_t serve(self, Client client, const char* data, size_t size) except? 0:
        """Runs the complete requests in `data` until the client is blocked or closing; returns the bytes consumed."""
        cdef Call call = self.enter(client)
        cdef size_t at = 0, requests = 0, intercepted
        cdef int status
        try:
            if client.postponed is not None:
                arguments, client.postponed = client.postponed, None
                call.use_args(arguments)
                self.process(call)
            while at < size and client.blocked is None and not client.closing:
                if client.intercept_many is not None and (intercepted := self._intercept_many(call, data + at, size - at)):
                    at += intercepted
                    continue
                status = call.read_next(self.commands, data + at, size - at)
                if status == INCOMPLETE:
                    break
                if status != COMPLETE:
                    client.host.server.protocol_error(client, call.error.start[:call.error.size])
                    self.write_error(call)
                    client.close_after_reply()
                    break
                at += call.request_bytes
                if call.argc:
                    requests += 1
                    self.process(call)
                if call.reply_end() > COMMIT_BYTES:
                    self.commit(call)
                    client.check_output_limit()
            self.stats.batches += requests != 0
            self.stats.requests += requests
            self.commit(call)
        finally:
            self.leave(call)
        return at

    cdef size_t _intercept_many(self, Call call, const char* data, size_t size) except? 0:
        cdef Client client = call.client
        cdef list requests = [], ends = [0]
        cdef size_t at = 0
        parser = client.parser
        parser.is_peeking = True
        while at < size and at < INTERCEPTED_BYTES and parse(&parser, call, data + at, size - at) == COMPLETE and call.argc:
            at += parser.length
            requests.append(call.arguments())
            ends.append(at)
        self.log.drain()
        client.now_ms, self.has_run_python = self._clock.now_ms, True
        at = ends[client.intercept_many(requests)] if requests else 0
        if at:
            client.parser.scanned = client.parser.needed = call._next = call._prefetched = 0
        return at

    def execute(self, Client client not None, list argv not None):
        """Runs a request for a client without a connection, and returns the reply."""
        cdef Call call = self.enter(client)
        try:
            call.use_args(argv)
            self.process(call)
            self.log.drain()
            return call.take_reply()
        finally:
            self.leave(call)

    cdef Call enter(self, Client client):
        """The `Call` of the next level, for requests of `client` until `leave`."""
        cdef Call call
        if self.depth == len(self.calls):
            self.calls.append(call := Call())
            call.dispatcher = self
        call = self.calls[self.depth]
        call.client, call._next, call._prefetched = client, 0, 0
        self.depth += 1
        client.depth += 1
        return call

    cdef int leave(self, Call call) except -1:
        cdef Client client = call.client
        self.observers.end_run(call)
        call.end_args()
        clear(&call._keys)
        call.drop_reply(0)
        call.client = call.command = call.permissions = None
        self.depth -= 1
        client.depth -= 1
        if client.deferred is not None and not client.depth:
            messages, client.deferred = client.deferred, None
            for message in messages:
                client.push(message)
        return 0

    cdef int process(self, Call call) except -1:
        """Serves a request that does not belong to a unit. Its reply follows the earlier ones in `call`."""
        cdef Client client = call.client
        cdef size_t start, end
        cdef bint asking = client.asking, is_held = False
        cdef int verdict
        client.now_ms, call.error.size = self._clock.now_ms, 0
        if client.intercept is not None and self._intercept(call):
            return 0
        verdict = self._admit(call)
        start, end = call.out_bytes, call.reply_end()
        if verdict == REJECTED:
            self._reject(call)
        elif verdict == ADMITTED and client.transaction is not None and call.command.is_queued:
            self._queue(call)
        elif verdict == ADMITTED:
            is_held = self.checks.state.flags & DURABLE and _may_write(call)
            self.run(call)
        if client.blocked is not None and client.blocked.retry:
            client.postponed, client.asking = call.arguments(), asking
            call.command = None
            return 0
        if client.blocked is not None and call.out_bytes == start:
            client.holds_reply = is_held
        elif not client.admits_reply():
            call.drop_reply(start)
        elif is_held and call.out_bytes > start:
            client.hold_write(end, call.reply_end() - end, call.out[start] == c"-")
        if client.tracked is not None and client.transaction is None and (call.command is None or call.command.identity != CLIENT):
            client.tracked.caching = False  # it lasts for one command or transaction
        if not client.is_loader:
            client.total_commands += 1
            self.stats.commands_processed += 1
        if self._blocking.ready:
            self.serve_waiters()
        if client.deferred is not None and client.depth == 1:
            messages, client.deferred = client.deferred, None
            for message in messages:
                call.reply_bytes(message)
        call.command = None
        return 0

    cdef bint _intercept(self, Call call) except -1:
        self.commit(call)
        self.log.drain()
        self.has_run_python = True
        try:
            return call.client.intercept(call.arguments())
        except CommandError as refused:
            call.client.last_command = None
            call.fail(refused.text)
            self.write_error(call)
            return True

    cdef Command lookup(self, Call call):
        """The request's command or subcommand; None if there is none. rename-command does not bind the primary."""
        cdef CommandIndex commands = self.declared_commands if call.client.from_primary else self.commands
        cdef PyObject* found = commands.find(call.argv[0], call.sizes[0])
        if found != NULL and (<Command> found).subcommand_index is not None and call.argc > 1:
            found = (<Command> found).subcommand_index.find(call.argv[1], call.sizes[1])
        return None if found == NULL else <Command> found

    cdef int _admit(self, Call call) except -1:
        """Sets the call's command, if it has one that can run, and checks it."""
        cdef Client client = call.client
        cdef Command command = self.lookup(call)
        cdef int verdict
        # Whatever may change data, or let others do so, must not move a value that a reply references.
        if call.lent_count and (command is None or command.identity != GET):
            self.commit(call)
        if command is None or not command.takes(call.argc):
            client.last_command = call.command = None
            client.asking &= client.transaction is not None
            if command is not None:
                command.counts.rejected += 1
                call.fail(b"ERR wrong number of arguments for '%b' command" % command.title)
            elif call.arguments()[0].upper() in _HTTP and client.is_connected:
                client.host.server.abort_http(client)
            else:
                call.fail(_unknown(self.table, call.arguments()))
            return REJECTED
        if command.engine_handler == NULL and command.server_handler == NULL and client.transaction is None:
            self.commit(call)  # a handler in Python may write to the client itself
        client.last_command = command
        call.prepare(command)
        verdict = self.checks.admit(call)
        command.counts.rejected += verdict == REJECTED
        self.has_run_python |= verdict == POSTPONED
        return verdict

    cdef int _reject(self, Call call) except -1:
        """Breaks the client's transaction; a rejected EXEC discards it."""
        cdef bytes error
        if not call.error.size:
            return 0
        if call.arg_is(0, b"exec"):
            self.discard(call.client)
            error = call.error.start[:call.error.size]
            if not error.startswith(_REDIRECTS):
                call.fail(b"EXECABORT Transaction discarded because of: " + error.removeprefix(b"ERR "))
        elif call.client.transaction is not None:
            call.client.transaction.is_broken = True
        return self.write_error(call)

    cdef int _queue(self, Call call) except -1:
        """Keeps a request for EXEC, unless that will run nothing. The query buffer limit bounds the queue."""
        cdef Client client = call.client
        cdef Transaction transaction = client.transaction
        cdef int64_t index
        cdef int arg, flags
        call.reply(b"+QUEUED\r\n", 9)
        if transaction.is_broken or (client.watch is not None and client.watch.is_touched):
            return 0
        flags = self.checks.flags_of(call)
        if call.size_on_wire() > KEPT_BYTES:  # spare capacity would count against maxmemory
            transaction.encoded.capacity = transaction.encoded.size + call.size_on_wire() + BULK_FRAME_BYTES
            transaction.encoded.start = <char*> resized(transaction.encoded.start, transaction.encoded.capacity)
        call.encode(&transaction.encoded)
        transaction.commands.append(call.command)
        transaction.any_flags |= flags
        transaction.all_flags &= flags
        transaction.has_script |= call.command.runs_script
        for arg in range(call.argc):
            transaction.size_bytes += call.sizes[arg]
        if call.key_count > 0:
            transaction.is_cross_slot |= transaction.slot != NO_SLOT and transaction.slot != call.slot
            transaction.slot = call.slot
        if call.command.identity == SELECT and parse_integer(call.argv[1], call.sizes[1], &index):
            if 0 <= index < len(client.databases):
                transaction.selected = client.databases[index]
        if client.is_connected and transaction.size_bytes > client.host.query_limit_bytes:
            client.host.server.query_limit_exceeded(client)
            client.close()
        return 0

    cpdef discard(self, Client client):
        """Ends the client's transaction, if one is open, and its watch."""
        client.transaction, client.asking = None, False
        self.effects.watches.unwatch(client)

    # Running a command

    cdef int run(self, Call call) except -1:
        """Runs a prepared request that has passed its checks, and applies its changes."""
        cdef Client client = call.client
        cdef Command command = call.command
        cdef Effects effects = self.effects
        cdef size_t start = call.out_bytes, end = call.reply_end()
        cdef int64_t start_ns = 0 if client.is_loader else self.observers.begin(call)
        cdef bint has_failed
        try:
            if command.runs_script and self.observers.monitors and not client.is_loader:
                self.observers.feed_monitors(call)  # before its commands
            self._invoke(call)
        except CommandError as refused:
            call.fail(refused.text)
        except Exception as failed:  # a bug costs only this client
            call.drop_reply(start)
            call.begin_changes()
            call.fail(self.containment.handler_failed(failed, client, command, call.arguments()))
        has_failed = call.error.size or (call.out_bytes > start and call.out[start] == c"-")
        if call.error.size:
            call.drop_reply(start)
            self.write_error(call)
        if not client.is_loader:
            command.counts.failed += has_failed
            try:
                self.observers.end(call, start_ns, call.reply_end() - end)
            except Exception as failed:  # the command's changes must still be applied
                self.containment.observer_failed(failed, client)
        if call.lru_flag and command.touches_keys and not has_failed and not client.db.uses.counts_only_writes:
            effects.touch_keys(call)
        if call.change_count or effects.changes.removals.size or effects.changes.log or effects.changes.rewritten is not None:
            effects.apply(call, client)
        if client.tracked is not None and command.reads_keys and client.tracked.tracks_reads():
            effects.invalidation.remember(call)
        return 0

    cdef int _invoke(self, Call call) except -1:
        """Calls the handler. In import mode, the client that copies sees expired keys, and a write removes them."""
        cdef Command command = call.command
        cdef Policy policy = call.db.policy
        cdef size_t start = call.out_bytes
        cdef bint is_importing = self.checks.state.flags & IMPORT_MODE and not policy.from_primary and not command.server_handler
        if is_importing:
            policy.from_primary = call.client.imports
            policy.expires = command.flags & WRITE and policy.would_expire
        try:
            if command.engine_handler != NULL:
                call.may_lend = command.identity == GET and call.client.is_connected and not call.client.in_unit
                call.run(command.engine_handler)
                call.may_lend = False
                if call.waits and not call.error.size:
                    self._wait(call, start)
            elif command.server_handler != NULL:
                call.begin_changes()
                (<Serve> command.server_handler)(call)
            else:
                self._run_python(call)
        finally:
            if is_importing:
                policy.from_primary = False
                policy.expires = policy.would_expire and not policy.imports
        return 0

    cdef int _run_python(self, Call call) except -1:
        cdef Client client = call.client
        call.begin_changes()
        self.log.drain()
        if not call.command.is_quiet:
            client.has_state = self.has_run_python = True
        if call.command.has_keys:
            call.locate_keys()
            client.slot = max(call.slot, 0)
        reply = call.command.run(client, call.arguments())
        if type(reply) is bytes:
            return call.reply_bytes(reply)
        assert not client.in_unit, "nothing waits inside a unit"
        self.clients.block(client, <Block?> reply)
        self.has_run_python = True
        return 0

    cdef int write_error(self, Call call) except -1:
        """Makes the call's error its reply, and counts it."""
        cdef size_t at
        for at in range(call.error.size):
            if call.error.start[at] in b"\r\n":
                call.error.start[at] = c" "
        if not call.client.is_loader:
            self.stats.count_error(call.error.start, call.error.size)
        call.reply(b"-", 1)
        call.reply(call.error.start, call.error.size)
        return call.reply(b"\r\n", 2)

    cdef int commit(self, Call call) except -1:
        return call.commit(not self.log.is_dirty and not self.has_run_python) if call.client.is_connected else 0

    def apply_changes(self, Client client=None):
        """Applies the changes that were made outside a command: by expiry, eviction, or a command that failed."""
        self.effects.apply(None, client)
        self.serve_waiters()
        self.log.drain()

    def current(self):
        """The client whose request is being served, and the command that is running; None for each if none."""
        cdef Call call = self.calls[self.depth - 1] if self.depth else None
        return (None, None) if call is None else (call.client, call.command)

    # Units

    cdef bint enter_unit(self, Client client) noexcept:
        """Returns what `leave_unit` needs."""
        cdef bint was_in_unit = client.in_unit
        client.in_unit = True
        self.log.depth += 1
        return was_in_unit

    cdef int leave_unit(self, Client client, bint was_in_unit) except -1:
        client.in_unit = was_in_unit
        if self._blocking.ready and not was_in_unit:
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

    def run_within(self, Client client not None, Command command not None, list argv not None):
        """Runs a command inside a unit, without any check; returns the reply."""
        cdef Call call = self.enter(client)
        try:
            call.use_args(argv)
            call.prepare(command)
            self.run(call)
            return call.take_reply()
        finally:
            self.leave(call)

    # Clients that wait

    cdef int _wait(self, Call call, size_t start) except -1:
        """An engine handler has found nothing to take, or work that is too long to do at once."""
        cdef Client client = call.client
        cdef Waiter waiter
        call.drop_reply(start)
        if not call.command.flags & BLOCKING:
            return self._run_python(call)
        if client.in_unit or client.from_primary:  # it times out at once; a move replies with one element
            return call.reply_null() if call.command.range_count > 1 else call.reply_null_array()
        waiter = self._blocking.wait(call)
        self.clients.block(client, waiter)
        if waiter.claims:  # its first retry finds out when the next is due
            self._blocking.ready[waiter.keys[0]] = None
        return 0

    cdef int serve_waiters(self) except -1:
        """Serves blocked clients until no key is ready, since serving one may unblock another."""
        cdef dict ready = self._blocking.ready
        cdef Queue queue
        cdef list queues
        if self._serves_waiters or self.log.depth:
            return 0
        self._serves_waiters = True
        try:
            while ready:
                name = next(iter(ready))
                del ready[name]
                queue, queues = self._blocking.waited.get(name), []
                while queue is not None:
                    queues.append(queue)
                    queue = queue.other
                for queue in queues:
                    self._serve_queue(queue, (<tuple> name)[1])
        finally:
            self._serves_waiters = False
        return 0

    cdef int _serve_queue(self, Queue queue, bytes key) except -1:
        cdef Entry entry = queue.first
        cdef Waiter waiter
        cdef list waiters = []
        if queue.takes:
            while queue.first is not None and self._retry(queue.first.waiter, key):
                pass
            return 0
        while entry is not None:
            waiters.append(entry.waiter)
            entry = entry.next
        for waiter in waiters:
            if waiter.client.blocked is waiter:
                self._retry(waiter, key)
        return 0

    cdef bint _retry(self, Waiter waiter, bytes key) except -1:
        """Tries one waiter after `key` has changed; True if it is no longer blocked."""
        cdef Client client = waiter.client
        cdef Call call = self.enter(client)
        try:
            reply = self._try_again(call, waiter, key)
            if reply is not None and client.blocked is waiter:
                self.clients.unblock(client, reply)
        except Exception as failed:  # a bug costs only this client
            self.containment.retry_failed(failed, client, waiter.command, waiter.argv)
        finally:
            self.leave(call)
        return client.blocked is not waiter

    cdef bytes _try_again(self, Call call, Waiter waiter, bytes key):
        """The reply; None if there is still nothing to take."""
        cdef Client client = waiter.client
        cdef bint is_served
        client.now_ms = self._clock.now_ms
        call.use_args(waiter.args_for(key))
        call.prepare(waiter.command)
        if client.permissions is not None and (error := self.checks.deps.acl.refusal(client, waiter.command, waiter.argv)) is not None:
            return b"-%b\r\n" % error
        call.tries_again = not waiter.first
        call.run(waiter.command.engine_handler)
        is_served = not call.waits and not call.error.size
        if call.waits:
            call.drop_reply(0)
        # A source key of the wrong type is skipped; a destination of the wrong type is an error.
        elif call.error.size and not (waiter.first and _is_wrong_type(call) and not _holds(client, key, waiter.takes)):
            call.reply_bytes(b"-%b\r\n" % call.error.start[:call.error.size])
        if is_served and waiter.first:
            self.effects.changes.total += 1 - call.change_count  # as in Redis, one change for all events
        if is_served and call.out_bytes >= self.observers.large_reply_bytes:
            self.observers.report_large(call, call.out_bytes)
        if is_served and call.lru_flag and not client.db.uses.counts_only_writes:
            self.effects.touch_keys(call)
        self.effects.apply(call, client)
        if is_served and client.tracked is not None and waiter.command.reads_keys and client.tracked.tracks_reads():
            self.effects.invalidation.remember(call)
        if call.waits and waiter.claims:
            if waiter.claim_timer is not None:
                waiter.claim_timer.cancel()
            if call.wait_until_ms:
                due_ms = self._clock.steady_after(call.wait_until_ms - call.now_ms)
                waiter.claim_timer = self._timers.at(due_ms, partial(self._claim_due, waiter))
        return call.take_reply() if call.out_bytes else None

    def _claim_due(self, Waiter waiter not None):
        self._clock.refresh()
        if self.checks.state.flags & PAUSED:  # claiming is a write
            waiter.claim_timer = self._timers.at(self._clock.steady_after(CLAIM_AGAIN_MS), partial(self._claim_due, waiter))
            return
        self._retry(waiter, waiter.keys[0][1])
        self.serve_waiters()  # its changes may unblock other clients


cdef bint _may_write(Call call) noexcept:
    """Whether the reply to a request may acknowledge a write. A script may write, unless it is run read-only."""
    cdef Transaction transaction = call.client.transaction
    if transaction is not None:
        return call.command.identity == EXEC and (transaction.any_flags & WRITE or transaction.has_script)
    return call.command.flags & WRITE or (call.command.runs_script and not call.command.flags & READONLY)


cdef bint _is_wrong_type(Call call) noexcept:
    return call.error.size > 9 and memcmp(call.error.start, b"WRONGTYPE", 9) == 0


cdef bint _holds(Client client, bytes key, bytes kind) except -1:
    value = client.peek(key)
    return value is not None and type_name(value) == kind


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
