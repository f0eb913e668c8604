# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The running script: what it may do, and the commands that it calls.

A dispatcher runs one script at a time, on behalf of one client. Its commands form a unit (`node.dispatch.dispatcher`):
other clients see all of it or nothing, and replicas get its effects, never the script. While it runs, the script
may change the client's database and protocol; both are restored after. `node.scripting.supervision` deals with
scripts that run for long.

On a worker thread, a script that may touch any key uses the main thread's dispatcher and Lua state, which it has to
itself by its token (`node.workers.slot_locks`). So it can stop the other workers at any command, and go on as if there
were none.

Source: https://redis.io/docs/interact/programmability/, "Read-only scripts"; lua-api, "Script flags".
"""

from cpython.object cimport PyObject

from node.base.borrowed cimport bytearray_data
from node.base.clock cimport now_ns
from node.base.parallel cimport ensure_node_lock, is_parallel
from node.base.state cimport AOF_FAILED, FEW_REPLICAS, OUT_OF_MEMORY, REPLICA, SAVE_FAILED, STALE as IS_STALE
from node.client.modes cimport NO_SLOT
from node.dispatch.call cimport borrow_command
from node.dispatch.checks cimport REJECTED, SERVED
from node.dispatch.memory_limit cimport RESTORES
from node.dispatch.propagation cimport TO_ALL
from node.engine.core.buffer cimport close, reserve
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX
from node.engine.core.numbers cimport parse_integer
from node.registry.command cimport ANYWHERE, DENYOOM, FANOUT, MAY_REPLICATE, NOSCRIPT, PUBSUB, SESSION, STALE, WRITE, Command
from node.scripting.lua.api cimport State, lua
from node.scripting.lua.replies cimport argument_at
from node.workers.exclusion cimport SCRIPT, begin_exclusive, end_exclusive

from node.base.errors import CommandError
from node.base.remedies import ANY_KEYS, SAME_TAG
from node.scripting.confinement import needs_other_nodes, remedy, stays_in_one_shard

cdef bytes _DECLARE_KEYS = b"Pass the keys in KEYS and give them %b, or %b." % (SAME_TAG, ANY_KEYS)

ENDED = b"ERR The script was stopped because the server is shutting down"
"""The `end` of a run whose writes must not be propagated."""


cdef class Run:
    """One run. `flags` are those that the script declares, or None. `name` is a SHA-1 or a function name."""

    def __cinit__(self, Client client not None, list argv, bytes name not None, flags, bint is_function):
        self.client, self._argv, self.name, self.is_function = client, argv, name, is_function
        self.flags, self.slot, self.started_ns = UNDECLARED if flags is None else flags, NO_SLOT, now_ns()

    @property
    def argv(self):
        return self.caller.arguments() if self._argv is None else self._argv

    @property
    def duration_ms(self):
        return (now_ns() - self.started_ns) // 1000000


cdef class ScriptCalls(Commands):
    """Runs the commands that a script calls. `allows_all` (DEBUG SET-DISABLE-DENY-SCRIPTS) allows NOSCRIPT commands too."""

    def __init__(self, ServerState state not None):
        self._state = state

    def __dealloc__(self):
        close(&self._numbers)

    def connect(self, Dispatcher dispatcher not None, deps):
        """`deps`: see node.scripting.supervision."""
        self._dispatcher, self.deps = dispatcher, deps

    # Starting and ending a run

    cpdef int check(self, Run run, bint read_only) except -1:
        """Checks that `run` may start; `read_only` is set for the _RO commands. Raises CommandError."""
        cdef int state = 0 if run.client.from_primary or run.client.in_reserved_unit else self._state.flags
        if run.flags != UNDECLARED:
            if run.flags & NO_CLUSTER and self._dispatcher.checks.is_clustered and run.client.db.only_slot < 0 and not _may_span(run):
                raise CommandError(b"ERR Can not run script on cluster, 'no-cluster' flag is set. Remove the flag, or %b." % ANY_KEYS)
            if state:
                self._check_state(run.flags)
            if read_only and not run.flags & NO_WRITES:
                raise CommandError(b"ERR Can not execute a script with write flag using *_ro command.")
            read_only = run.flags & NO_WRITES
        elif state & IS_STALE:
            raise CommandError(b"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")
        elif state & OUT_OF_MEMORY:
            run.is_full = True
        run.read_only = read_only
        return 0

    cdef int _check_state(self, int flags) except -1:
        """For a script that declares flags. The dispatcher has usually checked them, but not inside a transaction."""
        cdef int state = self._state.flags
        if state & IS_STALE and not flags & ALLOW_STALE:
            raise CommandError(
                b"MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and "
                b"'allow-stale' flag is not set on the script."
            )
        if flags & NO_WRITES:
            return 0
        if state & REPLICA:
            raise CommandError(b"READONLY Can not run script with write flag on readonly replica")
        if state & (SAVE_FAILED | AOF_FAILED):
            raise CommandError(
                b"MISCONF Shoal is configured to %b, but it's currently unable to persist to disk. Writable scripts are blocked. "
                b"Use 'no-writes' flag for read only scripts."
                % (b"save RDB snapshots" if state & SAVE_FAILED else b"persist data to AOF")
            )
        if state & FEW_REPLICAS:
            raise CommandError(b"NOREPLICAS Not enough good replicas to write.")
        if state & OUT_OF_MEMORY and not flags & ALLOW_OOM:
            raise CommandError(b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'")
        return 0

    cpdef int begin(self, Run run) except -1:
        """Makes `run` the current run until `finish`."""
        cdef Client client = run.client
        assert self.current is None, "scripts do not run scripts"
        if is_parallel:
            self._dispatcher.lock_set.use_in_this_thread()
        self.current, self._call = run, <Call> self._dispatcher.enter(client)
        run.db, run.reply_version, run.was_in_unit = client.db, client.reply_version, self._dispatcher.enter_unit(client)
        client.reply_version, client.in_script = 2, True
        return 0

    cpdef int finish(self, Run run) except -1:
        cdef Dispatcher dispatcher = self._dispatcher
        cdef Client client = run.client
        dispatcher.leave(self._call)
        if run.end is not None and run.end is ENDED:
            dispatcher.log.drop_unit()
        dispatcher.log.targets = TO_ALL
        client.db, client.reply_version, client.in_script = run.db, run.reply_version, False
        self.current = self._call = None
        dispatcher.leave_unit(client, run.was_in_unit)
        if is_parallel or run.is_alone:  # the dispatcher of the script's request may be another
            dispatcher.retries.serve_waiters()
            dispatcher.log.drain()
        if run.is_alone:
            end_exclusive()
            client.main_loop.alert()
        if run.is_slow:
            self.slow_run_ended()
        return 0

    # Its commands

    cdef bint serve(self, State* state, bint speaks_resp3, const char** reply, size_t* reply_bytes) except -1 nogil:
        cdef int arg, count = lua.gettop(state)
        cdef char* digits = reserve(&self._numbers, count * DOUBLE_BYTES_MAX)
        self._call.begin_args(count)
        self._call.encoded, self._call.request_bytes = NULL, 0
        for arg in range(count):
            self._call.argv[arg] = argument_at(state, arg + 1, digits + arg * DOUBLE_BYTES_MAX, &self._call.sizes[arg])
            if self._call.argv[arg] == NULL:
                return False
        self._call.client.reply_version = 3 if speaks_resp3 else 2
        self._run_command(self.current, self._call)
        if is_parallel:
            self._dispatcher.lock_set.flush_and_unlock(True)
        reply[0], reply_bytes[0] = self._call.out, self._call.out_bytes
        return True

    def call(self, list argv not None):
        """Like `redis.call`, for Python code; returns the reply."""
        self._call.use_args(argv)
        self._run_command(self.current, self._call)
        return self._call.take_reply()

    cdef int _run_command(self, Run run, Call call) except -1 nogil:
        cdef PyObject* command = self._dispatcher.lookup(call)
        cdef int64_t remote_count = 0
        call.forget_reply()
        call.error.size = 0
        if command == NULL:
            call.reply_error(b"ERR Unknown Redis command called from script")
        elif not (<Command> command).takes(call.argc):
            call.reply_error(b"ERR Wrong number of args calling Redis command from script")
        else:
            call.prepare(<Command> command)
            self._check_call(run, call)
            if run.scripting is not None and _is_publish(call) and not call.error.size:
                remote_count = _count_remote_subscribers(run, call)
        if call.error.size:
            self._dispatcher.write_error(call)
            return 0
        run.wrote |= call.command.flags & WRITE != 0
        run.client.has_restored_in_script |= call.command.flags & RESTORES != 0
        self._dispatcher.run(call)
        if remote_count:
            _add_to_reply(call, remote_count)
        elif run.source is not None and call.command.route == SESSION:
            _replace_info(self, call)
        borrow_command(call, None)
        self._dispatcher.observers.end_run(call)  # Lua's time is not the next command's
        return 0

    cdef int _acquire_locks(self, Run run, Call call) except -1 nogil:
        """On a worker thread: locks the command's slots, or stops the other workers."""
        if self._dispatcher.lock_set.acquire_in_script(call):
            return 0
        if not self._dispatcher.lock_set.locks.has_token:  # node.scripting.key_analysis rules that out
            return call.reply_error(b"ERR Script attempted to access a key that it has not declared")
        begin_exclusive(SCRIPT, False)
        run.is_alone = True
        return 0

    cdef int _check_call(self, Run run, Call call) except -1 nogil:
        """Sets the call's error if the script may not make it now."""
        cdef int flags = call.command.flags, state = self._state.flags
        if flags & NOSCRIPT and not self.allows_all:
            return call.reply_error(b"ERR This Redis command is not allowed from script")
        if call.permissions is not None and not self._dispatcher.checks.is_permitted(call):
            ensure_node_lock()
            with gil:
                call.fail(self.deps.forbidden(run.client, call.command, call.arguments()) or b"")
        if run.read_only and flags & (WRITE | MAY_REPLICATE):
            call.reply_error(b"ERR Write commands are not allowed from read-only scripts.")
        if not call.error.size and run.source is not None:
            _confine(run, call)
        if call.error.size or run.client.from_primary:
            return 0
        if state & IS_STALE and not flags & STALE:
            return call.reply_error(b"ERR Can not execute the command on a stale replica")
        if state and flags & WRITE and not (run.wrote or run.client.in_reserved_unit):
            if self._dispatcher.checks.check_state(call, flags) == REJECTED:
                return 0
            if run.is_full and flags & DENYOOM:
                return call.reply_error(b"OOM command not allowed when used memory > 'maxmemory'.")
        if self._state.holds != NULL and not call.command.has_keys:
            ensure_node_lock()
            with gil:
                if self.deps.sweeps_undecided(run.client, call.command):
                    return call.fail(_in_script(b"TRYAGAIN", call.command))
        if is_parallel:
            self._acquire_locks(run, call)
        return self._route(run, call) if self._dispatcher.checks.is_clustered and call.command.has_keys and not call.error.size else 0

    cdef int _route(self, Run run, Call call) except -1 nogil:
        call.locate_keys()
        if call.is_cross_slot and not _may_span(run):
            with gil:
                return call.fail(
                    b"ERR Command '%b' in script attempted to access keys that don't hash to the same slot. %b"
                    % (call.command.title, _DECLARE_KEYS)
                )
        if call.slot == NO_SLOT:
            return 0
        if call.slot != run.slot:  # another shard could own it, whatever the script's flags allow
            _may_span(run)
        cdef bint is_served = bytearray_data(run.client.served)[call.slot] == SERVED
        # A key that the script has not declared may be in flight, or on the other side of an open slot.
        cdef bint is_declared = is_served or _declares_keys(run, call), is_refused = False
        cdef bint is_unchecked = not is_declared and self._dispatcher.effects.guard.has_record
        if not is_served:
            call.client.has_admitted_keys = is_declared and call.slot == run.slot
            try:  # as in Redis, a target without a record also serves undeclared keys
                is_refused = self._dispatcher.checks.route(call, call.slot, call.slot == run.slot and not is_unchecked)
            finally:
                call.client.has_admitted_keys = False
        if is_refused:
            with gil:
                return call.fail(_in_script(call.error.start[:call.error.size], call.command))
        if self._state.holds != NULL and self._state.holds[call.slot] and (is_unchecked or run.slot not in (NO_SLOT, call.slot)):
            if call.command.flags & WRITE:  # the script could not wait for what it did not name
                with gil:
                    return call.fail(_in_script(b"TRYAGAIN", call.command))
        if self._state.is_reserved(call.slot, call.command.flags & WRITE):
            return call.reply_error(b"ERR Script attempted to access an undeclared key that a transaction across shards has reserved")
        if run.flags != UNDECLARED and not run.flags & ALLOW_CROSS_SLOT_KEYS:
            if run.slot != NO_SLOT and run.slot != call.slot and not _may_span(run):
                with gil:
                    return call.fail(b"ERR Script attempted to access keys that do not hash to the same slot. " + _DECLARE_KEYS)
            run.slot = call.slot
        return 0


cdef bint _may_span(Run run) noexcept nogil:
    """Whether `cluster-one-shard` allows what a cluster of shards is about to refuse. If so, counts the script once."""
    if not run.client.db.policy.is_one_shard:
        return False
    cdef bint was_counted = run.caller is not None and run.caller.key_count > 0 and run.caller.is_cross_slot  # by the router
    if not (was_counted or run.needed_one_shard):
        run.client.db.policy.add_one_shard_request()
    run.needed_one_shard = True
    return True


cdef bint _declares_keys(Run run, Call call) except -1 with gil:
    """Whether the script has declared the call's keys. After a SELECT, the same names are other keys."""
    cdef list request, arguments = call.arguments()
    cdef int number
    if run.declared is None:
        request = run.argv
        run.declared = frozenset(request[3:3 + int(request[2])])
    for number in range(call.key_count):
        if arguments[call.keys()[number]] not in run.declared:
            return False
    return run.client.db is run.db


cdef inline bint _is_publish(Call call) noexcept nogil:
    return call.command.flags & PUBSUB and call.command.flags & MAY_REPLICATE and call.command.route == ANYWHERE


cdef int64_t _count_remote_subscribers(Run run, Call call) except -1 with gil:
    """Counts the subscribers on other nodes; 0 if the script ignores the count. Sets the call's error if it is unknown."""
    if not run.scripting.may_use_count(run.source):
        return 0
    try:
        return run.scripting.subscribers.count(run.client, call.argv[1][:call.sizes[1]])
    except CommandError as unknown:
        return call.fail(unknown.text)


cdef void _add_to_reply(Call call, int64_t more) noexcept nogil:
    cdef int64_t count = 0
    if call.out[0] == c":" and parse_integer(call.out + 1, call.out_bytes - 3, &count):
        call.forget_reply()
        call.reply_integer(count + more)


cdef int _confine(Run run, Call call) except -1 nogil:
    """Keeps a script to its own slot, so that its result never depends on where the others are."""
    cdef int route = call.command.route
    if route == FANOUT or route >= SESSION:
        with gil:
            if needs_other_nodes(call.command, call.arguments(), call.db.only_slot >= 0, run.slot, run.client.served) and not (
                stays_in_one_shard(call.command) and bytearray_data(run.client.served)[0] == SERVED and _may_span(run)
            ):
                return call.fail(
                    b"ERR A script runs on one shard, so it cannot call '%b' for the whole cluster. %b"
                    % (call.command.title, remedy(call.command, b"the script"))
                )
    if not call.command.has_keys:
        return 0
    call.locate_keys()
    if (call.is_cross_slot or call.slot not in (NO_SLOT, run.slot)) and not _may_span(run):
        with gil:
            return call.fail(
                b"ERR Script attempted to use '%b' outside the slot of its declared keys. %b" % (call.command.title, _DECLARE_KEYS)
            )
    return 0


cdef int _replace_info(ScriptCalls runs, Call call) except -1 with gil:
    if call.command.name == b"INFO":
        call.reply_bytes(runs.deps.cluster_info.reply(call.client, call.arguments()[1:], call.take_reply()))
    return 0


cdef bytes _in_script(bytes refusal, Command command):
    """Converts a cluster refusal to the error for a script, which cannot follow redirects."""
    if refusal.startswith((b"MOVED", b"ASK")):
        return b"ERR Script attempted to access a non local key in a cluster node. " + _DECLARE_KEYS
    if refusal.startswith(b"TRYAGAIN"):
        return b"ERR Unable to execute command '%b' in script because undeclared keys were accessed during rehashing of the slot" % (
            command.title
        )
    if b"only accepts read" in refusal:
        return b"ERR Script attempted to execute a write command while the cluster is down and readonly"
    if b"not served" in refusal:
        return b"ERR Script attempted to access a slot not served"
    return b"ERR Script attempted to execute a command while the cluster is down"
