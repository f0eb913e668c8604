# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The running script: what it may do, and the commands that it calls.

A node runs one script at a time, on behalf of one client. Its commands form a unit (`node.dispatch.dispatcher`):
other clients see all of it or nothing, and replicas get its effects, never the script. While it runs, the script
may change the client's database and protocol; both are restored after. `node.scripting.supervision` deals with
scripts that run for long.

Source: https://redis.io/docs/interact/programmability/, "Read-only scripts"; lua-api, "Script flags".
"""

from cpython.object cimport PyObject

from node.base.clock cimport now_ns
from node.base.state cimport AOF_FAILED, FEW_REPLICAS, OUT_OF_MEMORY, REPLICA, SAVE_FAILED, STALE as IS_STALE
from node.client.modes cimport NO_SLOT
from node.dispatch.call cimport borrow_command
from node.dispatch.checks cimport REJECTED, SERVED
from node.dispatch.propagation cimport TO_ALL
from node.engine.core.buffer cimport close, reserve
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX
from node.registry.command cimport DENYOOM, MAY_REPLICATE, NOSCRIPT, STALE, WRITE, Command
from node.scripting.lua.api cimport State, lua
from node.scripting.lua.replies cimport argument_at

from node.base.errors import CommandError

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
    """`allows_all` (DEBUG SET-DISABLE-DENY-SCRIPTS) allows NOSCRIPT commands too."""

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
        cdef int state = 0 if run.client.from_primary else self._state.flags
        if run.flags != UNDECLARED:
            if run.flags & NO_CLUSTER and self._dispatcher.checks.is_clustered:
                raise CommandError(b"ERR Can not run script on cluster, 'no-cluster' flag is set.")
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
        if run.is_slow:
            self.slow_run_ended()
        return 0

    # Its commands

    cdef bint serve(self, State* state, bint speaks_resp3, const char** reply, size_t* reply_bytes) except -1:
        cdef Call call = self._call
        cdef int arg, count = lua.gettop(state)
        cdef char* digits = reserve(&self._numbers, count * DOUBLE_BYTES_MAX)
        call.begin_args(count)
        call.encoded, call.request_bytes = NULL, 0
        for arg in range(count):
            call.argv[arg] = argument_at(state, arg + 1, digits + arg * DOUBLE_BYTES_MAX, &call.sizes[arg])
            if call.argv[arg] == NULL:
                return False
        call.client.reply_version = 3 if speaks_resp3 else 2
        self._run_command()
        reply[0], reply_bytes[0] = call.out, call.out_bytes
        return True

    def call(self, list argv not None):
        """Like `redis.call`, for Python code; returns the reply."""
        self._call.use_args(argv)
        self._run_command()
        return self._call.take_reply()

    cdef int _run_command(self) except -1:
        cdef Call call = self._call
        cdef PyObject* found = self._dispatcher.lookup(call)
        cdef Command command = None if found == NULL else <Command> found
        cdef bytes error
        call.forget_reply()
        if command is None:
            error = b"ERR Unknown Redis command called from script"
        elif not command.takes(call.argc):
            error = b"ERR Wrong number of args calling Redis command from script"
        else:
            call.prepare(command)
            error = self._refusal(self.current, call)
        if error is not None:
            call.fail(error)
            self._dispatcher.write_error(call)
            return 0
        self.current.wrote |= command.flags & WRITE != 0
        self._dispatcher.run(call)
        borrow_command(call, None)
        self._dispatcher.observers.end_run(call)  # Lua's time is not the next command's
        return 0

    cdef bytes _refusal(self, Run run, Call call):
        """Why the script may not call a command now, or None."""
        cdef int flags = call.command.flags, state = self._state.flags
        if flags & NOSCRIPT and not self.allows_all:
            return b"ERR This Redis command is not allowed from script"
        if call.permissions is not None and not self._dispatcher.checks.is_permitted(call):
            if (error := self.deps.forbidden(run.client, call.command, call.arguments())) is not None:
                return error
        if run.read_only and flags & (WRITE | MAY_REPLICATE):
            return b"ERR Write commands are not allowed from read-only scripts."
        if run.client.from_primary:
            return None
        if state & IS_STALE and not flags & STALE:
            return b"ERR Can not execute the command on a stale replica"
        if state and flags & WRITE and not run.wrote:
            if self._dispatcher.checks.check_state(call, flags) == REJECTED:
                return call.error.start[:call.error.size]
            if run.is_full and flags & DENYOOM:
                return b"OOM command not allowed when used memory > 'maxmemory'."
        return self._route(run, call) if self._dispatcher.checks.is_clustered and call.command.has_keys else None

    cdef bytes _route(self, Run run, Call call):
        call.locate_keys()
        if call.is_cross_slot:
            return b"ERR Command '%b' in script attempted to access keys that don't hash to the same slot" % call.command.title
        if call.slot == NO_SLOT:
            return None
        if self._state.holds != NULL and self._state.holds[call.slot] and run.slot not in (NO_SLOT, call.slot):
            if call.command.flags & WRITE:  # the script could not wait for a slot that it did not name
                return _in_script(b"TRYAGAIN", call.command)
        cdef bint is_served = (<const char*> run.client.served)[call.slot] == SERVED
        if not is_served and self._dispatcher.checks.route(call, call.slot, call.slot == run.slot):
            return _in_script(call.error.start[:call.error.size], call.command)
        if run.flags != UNDECLARED and not run.flags & ALLOW_CROSS_SLOT_KEYS:
            if run.slot != NO_SLOT and run.slot != call.slot:
                return b"ERR Script attempted to access keys that do not hash to the same slot"
            run.slot = call.slot
        return None


cdef bytes _in_script(bytes refusal, Command command):
    """Converts a cluster refusal to the error for a script, which cannot follow redirects."""
    if refusal.startswith((b"MOVED", b"ASK")):
        return b"ERR Script attempted to access a non local key in a cluster node"
    if refusal.startswith(b"TRYAGAIN"):
        return b"ERR Unable to execute command '%b' in script because undeclared keys were accessed during rehashing of the slot" % (
            command.title
        )
    if b"only accepts read" in refusal:
        return b"ERR Script attempted to execute a write command while the cluster is down and readonly"
    if b"not served" in refusal:
        return b"ERR Script attempted to access a slot not served"
    return b"ERR Script attempted to execute a command while the cluster is down"
