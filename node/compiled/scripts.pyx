# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs scripts, and the compiled commands they call, without going through Python.

EVAL and its variants are compiled commands themselves (`_run_script`) if the script is cached and needs no
prior checks. Python's state for a running script (`node.scripting.runs.Run`, a unit of changes) is created
only on demand, by `Calls.involve`.

`redis.call` reaches `Calls.serve` through lua/bridge.pyx. The request is encoded into the input of a separate
plane for scripts, and runs there like a command in a transaction. Python runs a command that is not compiled,
may not run here now, or returns PASS. The changes so far are handed over first, so that replicas get them in
order.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.string cimport memcpy

from node.compiled.attributes cimport place_of, read
from node.compiled.binding cimport bind, set_time
from node.compiled.gates cimport given_keys, may, position_keys
from node.scripting.lua.api cimport State, lua
from node.scripting.lua.bridge cimport NO_LIBRARY, Bridge, Commands, Job
from node.scripting.lua.replies cimport argument_at
from node.compiled.natives cimport declare, find
from node.compiled.places cimport Py_True
from node.compiled.plane cimport Native, Plane, takes
from node.compiled.propagation cimport hand_unit_over, needs_python, propagate_input, propagate_unit, serve_waiting
from node.compiled.reading cimport args_of
from node.compiled.request cimport PASS, ARGS_MAX
from node.compiled.running cimport end_run, run_command
from node.compiled.tracking cimport reply_held
from node.engine.doubles cimport DOUBLE_BYTES_MAX
from node.engine.numbers cimport write_integer

cdef enum:
    REQUEST_BYTES_MAX = 1048576
    LENGTH_BYTES = 32  # RESP framing of one argument
    ANY_SLOT = -1


# Offsets of the attributes that every script run uses
cdef struct Places:
    Py_ssize_t script_name, script_flags, script_interpreter, script_is_kept, scripts_last
    Py_ssize_t interpreter_bridge, interpreter_broken

cdef Places at


cdef class Calls(Commands):
    """One per node: the running script and its calls."""

    cdef Plane clients, plane  # `plane` runs the script's calls
    cdef object runs, service, scripts
    cdef dict by_text, by_name  # the cached scripts
    cdef set debugged
    cdef size_t collect_bytes
    cdef object session  # the running script's session, or None
    cdef object run, put  # see node.scripting.runs; None until Python is involved
    # What `involve` needs to create the run in Python
    cdef object name, flags
    cdef bint is_function, read_only
    cdef int key_count, first_slot
    # What may run
    cdef bint is_open  # whether compiled commands may run
    cdef bint is_bound  # whether the plane has the session's current state
    cdef bint may_write, wrote
    cdef bint is_alone  # whether only compiled commands have made changes in this unit
    cdef int slot  # the slot that all keys must be in, or ANY_SLOT

    def __init__(self, Plane clients not None):
        self.clients, self.plane = clients, clients.within
        clients.scripts = self

    def connect(self, runs, service, set debugged, size_t collect_bytes, script: type, interpreter: type):
        """`service` is from node.scripting.service; `debugged` has the sessions that want the debugger.

        A Lua state that holds more than `collect_bytes` after a script is garbage-collected.
        """
        self.runs, self.service, self.debugged, self.collect_bytes = runs, service, debugged, collect_bytes
        self.call, self.scripts = runs.call, service.scripts
        self.by_text, self.by_name = self.scripts.by_text, self.scripts.by_name
        at.script_name, at.script_flags = place_of(script, "name"), place_of(script, "flags")
        at.script_interpreter, at.script_is_kept = place_of(script, "interpreter"), place_of(script, "is_kept")
        at.scripts_last = place_of(type(self.scripts), "last")
        at.interpreter_bridge, at.interpreter_broken = place_of(interpreter, "bridge"), place_of(interpreter, "broken")

    def begin(self, session, run, bint may_write, slot, bint is_alone):
        """Starts a script that Python already knows of; its unit may contain other changes."""
        self.run = run
        self._begin(session, may_write, ANY_SLOT if slot is None else slot, is_alone)

    cdef int _begin(self, session, bint may_write, int slot, bint is_alone) except -1:
        self.session, self.may_write, self.slot = session, may_write, slot
        self.is_open, self.is_alone = True, is_alone
        self.is_bound = self.wrote = False
        return 0

    def involve(self):
        """Registers the running script, if any, with Python."""
        if self.session is not None and self.run is None:
            self.clients.is_unsettled = True
            set_time(self.clients, self.session)
            self.clients._pushes.current = self.session
            self.session.call.slot = self.first_slot
            self.session.last_command = self.clients._running.command
            self.run, self.put = self.runs.join(
                self.session, args_of(self.clients), self.name, self.flags, self.is_function, self.read_only, self.key_count
            )
            self.run.wrote = self.wrote

    def leave(self):
        """Hands the pending changes over, before Python runs or propagates something."""
        self.involve()
        hand_unit_over(self.plane)
        self.is_bound = self.is_alone = False

    def close(self):
        """Leaves all further commands of this script to Python."""
        self.leave()
        self.is_open = False

    def end(self):
        """The script has ended."""
        self._end()

    cdef int _end(self) except -1:
        cdef Plane plane = self.plane
        if self.session is None:
            return 0
        if not self.is_alone:
            hand_unit_over(plane)
        elif plane._unit_commands:
            plane.in_unit = False
            propagate_unit(plane)
            plane.in_unit = True
        self.clients.is_unsettled |= plane.is_unsettled
        plane.is_unsettled = False
        self.session = self.run = self.put = self.reply = None
        self.is_open = False
        return 0

    def drop(self):
        """Discards the script's changes that are waiting to be propagated."""
        self.plane._unit.clear()
        self.plane._unit_commands = 0

    cdef bint _bind(self) except -1:
        """Binds the plane to the session; True if compiled commands may run."""
        cdef Plane plane = self.plane
        plane.now_ms = self.clients.now_ms if self.run is None else self.session.call.now_ms
        if bind(plane, self.session):
            return False
        if needs_python(plane):
            self.involve()
        self.is_bound = True
        return True

    cdef bint _has_its_keys(self, Native native) noexcept:
        """Whether the request's keys are in the script's slot."""
        return position_keys(self.plane, native) and self.plane.key_slots[1] == self.slot

    cdef bint _may_run(self, Native native) except -1:
        if native is None or not takes(native, self.plane.argc):
            return False
        if not self.may_write and native.command.is_propagated:
            return False
        if native.whole == NULL:
            if not native.fits_units:
                return False
        elif not (self.slot == ANY_SLOT or self._has_its_keys(native)):
            return False
        return self.plane.rights is None or may(self.plane, native)

    cdef bint serve(self, State* state, bint speaks_resp3, const char** reply, size_t* reply_bytes) except -1:
        cdef Plane plane = self.plane
        cdef Native native
        cdef size_t size = _take_request(plane, state) if self.is_open else 0
        if size and (self.is_bound or self._bind()):
            native = find(plane)
            if self._may_run(native):
                if native.writes and not self.wrote:
                    self.wrote = True
                    if self.run is not None:
                        self.run.wrote = True
                plane.out_bytes, plane.version = 0, 3 if speaks_resp3 else 2
                if run_command(plane, self.session, native, 0, size) != PASS:
                    end_run(plane, self.session)
                    reply[0], reply_bytes[0] = plane.out, plane.out_bytes
                    return True
        self.leave()
        return Commands.serve(self, state, speaks_resp3, reply, reply_bytes)


cdef size_t _take_request(Plane plane, State* state) noexcept:
    """Encodes the request on Lua's stack as the plane's input; returns its size, 0 if too long or invalid."""
    cdef char* start = plane._buffer
    cdef char* out = start
    cdef const char* text
    cdef char[DOUBLE_BYTES_MAX] digits
    cdef size_t size
    cdef int arg, count = lua.gettop(state)
    if count > ARGS_MAX:
        return 0
    out[0] = c"*"
    out += 1 + write_integer(out + 1, count)
    memcpy(out, b"\r\n", 2)
    out += 2
    for arg in range(count):
        text = argument_at(state, arg + 1, digits, &size)
        if text == NULL or out - start + size + LENGTH_BYTES > REQUEST_BYTES_MAX:
            return 0
        out[0] = c"$"
        out += 1 + write_integer(out + 1, size)
        memcpy(out, b"\r\n", 2)
        memcpy(out + 2, text, size)
        memcpy(out + 2 + size, b"\r\n", 2)
        plane.argv[arg], plane.sizes[arg] = out + 2, size
        out += size + 4
    plane.argc = count
    plane._start = 0
    return out - start


# EVAL, FCALL and their variants

cdef enum:  # node.scripting.script_flags
    NO_WRITES = 1
    NO_CLUSTER = 8
    ALLOW_CROSS_SLOT_KEYS = 16


cdef bint _takes_keys(Plane plane, int key_count) noexcept:
    """Whether a script with these keys may run here: all are served and, in a cluster, share a slot."""
    cdef int arg
    if not key_count and plane._by_slot:
        return False
    for arg in range(3, 3 + key_count):
        if not plane.position_key(arg):
            return False
    return True


cdef int _run(Plane plane, bytes name, script_flags, int library, object interpreter, bint read_only) except -2:
    """Runs a script, or a function of a library."""
    cdef Calls calls = <Calls> plane.scripts
    cdef Bridge bridge
    cdef Job job
    cdef int arg, key_count = given_keys(plane), slot = ANY_SLOT
    cdef long flags
    cdef bint may_write = not read_only
    if calls.debugged or plane.is_subscribed or key_count < 0 or not _takes_keys(plane, key_count):
        return PASS
    if script_flags is not None:
        flags = script_flags
        if read_only and not flags & NO_WRITES or plane._by_slot and flags & NO_CLUSTER:
            return PASS
        may_write = not flags & NO_WRITES
        if plane._by_slot and not flags & ALLOW_CROSS_SLOT_KEYS:
            slot = plane.key_slots[3]
    bridge = <object> read(interpreter, at.interpreter_bridge)
    job.library, job.key_count, job.args_bytes = library, key_count, 0
    for arg in range(3, plane.argc):
        job.args_bytes += plane.sizes[arg]
    if read(interpreter, at.interpreter_broken) == Py_True or not bridge.fits(3 * job.args_bytes):
        return PASS
    job.name, job.name_bytes = PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)
    job.count, job.argv, job.sizes = plane.argc - 3, &plane.argv[3], &plane.sizes[3]
    propagate_input(plane)
    calls.name, calls.flags, calls.read_only = name, script_flags, read_only
    calls.is_function = library != NO_LIBRARY
    calls.key_count, calls.first_slot = key_count, plane.key_slots[3] if key_count else 0
    calls._begin(<object> plane.session, may_write, slot, True)
    return _perform_for(plane, calls, bridge, interpreter, &job)


cdef int _run_script(Plane plane, dict scripts, bint read_only) except -2:
    """Looks up the first argument in `scripts` and runs that script."""
    cdef object script = scripts.get(plane.arg(1)), all_scripts
    cdef int done
    if script is None:
        return PASS
    done = _run(
        plane, <bytes> read(script, at.script_name), <object> read(script, at.script_flags),
        NO_LIBRARY, <object> read(script, at.script_interpreter), read_only,
    )
    all_scripts = (<Calls> plane.scripts).scripts
    if done != PASS and read(script, at.script_is_kept) != Py_True and <PyObject*> script != read(all_scripts, at.scripts_last):
        all_scripts.used(script)
    return done


cdef int _run_function(Plane plane, bint read_only) except -2:
    cdef object libraries = (<Calls> plane.scripts).service.loaded, function
    if libraries is None:
        return PASS
    function = libraries.functions.get(plane.arg(1))
    if function is None:
        return PASS
    return _run(plane, function.name, function.flags, function.library.number, libraries.interpreter, read_only)


cdef int _perform_for(Plane plane, Calls calls, Bridge bridge, interpreter, Job* job) except -1:
    """Runs the job and replies."""
    cdef size_t start = plane.out_bytes
    try:
        if not bridge.perform(job, plane):
            no_memory = calls.service.out_of_memory(interpreter)
            plane.out_bytes = start
            plane.reply(PyBytes_AS_STRING(no_memory), PyBytes_GET_SIZE(no_memory))
    finally:
        if calls.run is not None:
            plane._pushes.current = None
            calls.runs.end(calls.run, calls.put)
        else:
            calls._end()
            serve_waiting(plane)
    if bridge.failure is not None:
        interpreter.raise_kept()
    if bridge.heap.used_bytes > calls.collect_bytes:
        interpreter.collect()
    if plane.out[start] == c"-":
        plane._running.command.counts.failed += 1
        if not job.is_counted:
            plane._stats.count_error(PyBytes_FromStringAndSize(plane.out + start + 1, plane.out_bytes - start - 3))
    return reply_held(plane)


cdef int eval_(Plane plane) except -2:
    return _run_script(plane, (<Calls> plane.scripts).by_text, False)


cdef int eval_ro(Plane plane) except -2:
    return _run_script(plane, (<Calls> plane.scripts).by_text, True)


cdef int evalsha(Plane plane) except -2:
    return _run_script(plane, (<Calls> plane.scripts).by_name, False)


cdef int evalsha_ro(Plane plane) except -2:
    return _run_script(plane, (<Calls> plane.scripts).by_name, True)


cdef int fcall(Plane plane) except -2:
    return _run_function(plane, False)


cdef int fcall_ro(Plane plane) except -2:
    return _run_function(plane, True)


def install(Plane plane not None, Plane within not None):
    """`within` is a second plane, for the commands that scripts call."""
    plane.within = within
    within.in_unit = True
    declare(plane, b"EVAL", eval_)
    declare(plane, b"EVAL_RO", eval_ro)
    declare(plane, b"EVALSHA", evalsha)
    declare(plane, b"EVALSHA_RO", evalsha_ro)
    declare(plane, b"FCALL", fcall)
    declare(plane, b"FCALL_RO", fcall_ro)
