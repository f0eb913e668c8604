# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Connects a Lua state to the node: runs scripts, serves their commands, and aborts them.

At regular instruction counts, a hook checks whether the script must be aborted (`_ask`). If so, every further
instruction raises, so that no pcall can continue. Python is consulted only for long-running scripts.

Functions that create Lua values hold no Python object, and those that use Python create none: see api.pyx.
A worker thread runs a script without the GIL.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t
from libc.string cimport memset, strlen

from node.base.borrowed cimport raise_pending
from node.base.clock cimport now_ns
from node.base.parallel cimport enter_node_lock, leave_node_lock
from node.engine.core.buffer cimport close as close_buffer
from node.engine.core.doubles cimport DOUBLE_BYTES_MAX
from node.engine.core.memory cimport allocate, free, is_exempt
from node.scripting.lua.api cimport (
    ARGV, BIG_NUMBER, COUNT_KILOBYTES, COUNT_REST, DOUBLE, ENVIRONMENT, ERR, ERROR_REPLY, EXPLAIN, GLOBALS, IS_COUNTED, KEYS,
    LIBRARIES, LONG, MAP, OK, PERFORM, REGISTRY, SCRIPTS, SCRIPT_GLOBALS, SET, VERBATIM_STRING, WRAPPED, Hook, Kept, define,
    fail_with, host_of, lua, need_stack, pop, push_field, push_kept,
)
from node.scripting.lua.basics cimport define_basics
from node.scripting.lua.binary cimport push_bit, push_struct
from node.scripting.lua.heap cimport free_spare, reallocate
from node.scripting.lua.json cimport push_cjson
from node.scripting.lua.msgpack cimport push_cmsgpack
from node.scripting.lua.replies cimport TOO_DEEP, TOO_LONG, argument_at, push_error, push_reply, write_reply
from node.workers.exclusion cimport yield_to_pause

cdef enum:
    BY_COUNT = 8  # the mask of the count hook
    INSTRUCTIONS = 20000  # between two abort checks
    ASK_PYTHON_NS = 1000000

    # Results of `_serve`
    DONE = 0
    NO_REQUEST = 1
    FAILED = 2
    FULL = 3  # there is no memory for the reply

# For catching an exception: see `raise_pending`
ctypedef int (*Serving)(Bridge bridge, State* state, const char** reply) noexcept nogil

cdef char HOST  # its address is a key in Lua's registry


cdef class Commands:
    """Runs a script's commands through a Python function that takes the arguments and returns the reply."""

    def __init__(self, call):
        self.call = call

    cdef bint serve(self, State* state, bint speaks_resp3, const char** reply, size_t* reply_bytes) except -1 nogil:
        """Runs the request on Lua's stack; False if invalid. The reply is valid until the next call."""
        return self._call_python(state, reply, reply_bytes)

    cdef bint _call_python(self, State* state, const char** reply, size_t* reply_bytes) except -1 with gil:
        cdef char[DOUBLE_BYTES_MAX] digits
        cdef const char* text
        cdef size_t size
        cdef list argv = []
        cdef int position
        for position in range(1, lua.gettop(state) + 1):
            text = argument_at(state, position, digits, &size)
            if text == NULL:
                return False
            argv.append(PyBytes_FromStringAndSize(text, size))
        self.reply = self.call(argv)
        reply[0], reply_bytes[0] = PyBytes_AS_STRING(self.reply), PyBytes_GET_SIZE(self.reply)
        return True


cdef class Bridge:
    """Connects one Lua state to the node.

    `failure` is an exception that Python raised in a call from Lua. It aborts the script, and the script's
    caller raises it again.
    """

    def __init__(self, Commands commands not None, surroundings, make_room, size_t capacity_bytes):
        """`surroundings`: see node.scripting.interpreter. `make_room` collects garbage above `capacity_bytes`."""
        self.commands, self.surroundings, self.make_room = commands, surroundings, make_room
        self._replies = Request()
        self.host.bridge, self.host.ask, self.host.capacity_bytes = <void*> self, _ask, capacity_bytes

    def __dealloc__(self):
        close_buffer(&self.host.text)

    def close(self):
        """Forgets the Lua state, which is gone."""
        self.state, self.heap = NULL, NULL
        self.make_room = None

    def enter(self, size_t thread):
        """Installs our allocator in the Lua state whose coroutine is at address `thread`.

        Also defines the global function `open`, which returns all compiled functions and libraries.
        """
        self.heap = <Heap*> memset(allocate(sizeof(Heap)), 0, sizeof(Heap))
        self.heap.used_bytes = lua.gc(<State*> thread, COUNT_KILOBYTES, 0) * 1024 + lua.gc(<State*> thread, COUNT_REST, 0)
        lua.setallocf(<State*> thread, reallocate, self.heap)
        lua.pushlightuserdata(<State*> thread, &self.host)
        lua.pushcclosure(<State*> thread, _open, 1)
        lua.setfield(<State*> thread, GLOBALS, b"open")

    @property
    def memory_bytes(self):
        """Memory held by the state, including garbage."""
        return self.heap.used_bytes + self.heap.spare_bytes

    def limit(self, size_t limit_bytes):
        """Sets the state's memory limit (0: none) and frees its cached blocks."""
        self.heap.limit_bytes = limit_bytes
        free_spare(self.heap)

    def run(self, int library, bytes name not None, int version, int key_count, list argv not None):
        """Runs a library function or a script. Returns the reply, and whether it is an already counted error.

        Raises MemoryError.
        """
        cdef Request out = self._replies
        cdef int at, count = <int> len(argv)
        cdef const char** texts = <const char**> allocate((count + 1) * (sizeof(char*) + sizeof(size_t)))
        cdef size_t* sizes = <size_t*> (texts + count)
        cdef bint is_done
        cdef Job job
        job.library, job.key_count, job.args_bytes = library, key_count, 0
        job.name, job.name_bytes = PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)
        job.count, job.argv, job.sizes = count, texts, sizes
        for at in range(count):
            texts[at], sizes[at] = PyBytes_AS_STRING(argv[at]), PyBytes_GET_SIZE(argv[at])
            job.args_bytes += sizes[at]
        out.out_bytes, out.version = 0, version
        is_done = self.perform(&job, out)
        free(texts)
        if not is_done:
            raise MemoryError
        reply = PyBytes_FromStringAndSize(out.out, out.out_bytes)
        out.forget_reply()
        return reply, job.is_counted

    cdef bint fits(self, size_t size) except -1 nogil:
        """Whether Lua has memory for `size` more bytes of values."""
        if self.heap.used_bytes + size > self.host.capacity_bytes:
            with gil:
                self.make_room()
        return self.heap.used_bytes + size <= self.host.capacity_bytes

    cdef bint perform(self, Job* job, Request out) noexcept nogil:
        """Runs a job and replies. False if memory ran out outside the script: the state is then unusable."""
        cdef bint is_done
        job.out, job.is_counted = <void*> out, False
        push_kept(self.state, &self.host, PERFORM)
        lua.pushlightuserdata(self.state, job)
        self.host.may_call = True
        is_done = lua.pcall(self.state, 1, 0, 0) == 0
        self.host.may_call = False
        if not is_done:
            pop(self.state, 1)
        if is_exempt(self.host.text.start):
            close_buffer(&self.host.text)
        return is_done


# Running a script


cdef int _perform(State* state) noexcept nogil:
    cdef Host* host = host_of(state)
    cdef Job* job = <Job*> lua.touserdata(state, 1)
    cdef bint is_script = job.library == NO_LIBRARY
    cdef bint is_done
    if is_script:
        push_kept(state, host, SCRIPT_GLOBALS)
        _set_args(state, host, KEYS, job, 0, job.key_count)
        _set_args(state, host, ARGV, job, job.key_count, job.count)
        push_kept(state, host, SCRIPTS)
    else:
        push_kept(state, host, LIBRARIES)
        lua.rawgeti(state, -1, job.library)
    push_kept(state, host, EXPLAIN)
    lua.pushlstring(state, job.name, job.name_bytes)
    lua.rawget(state, -3)
    if is_script:
        push_kept(state, host, ENVIRONMENT)
        lua.setfenv(state, -2)  # the last run may have replaced its environment
    else:
        lua.getfield(state, -1, b"callback")
        lua.replace(state, -2)
        _push_args(state, job, 0, job.key_count)
        _push_args(state, job, job.key_count, job.count)
    is_done = _run_protected(state, host, 0 if is_script else 2)
    if is_script and job.args_bytes + job.count > LONG:  # short arguments may stay until the next script
        lua.pushvalue(state, 2)
        _set_args(state, host, KEYS, job, 0, 0)
        _set_args(state, host, ARGV, job, 0, 0)
        pop(state, 1)
    _reply(state, host, job, <Request> job.out, is_done)
    return 0


cdef void _push_args(State* state, const Job* job, int first, int end) noexcept nogil:
    """Pushes a table of the request's arguments from `first` to before `end`."""
    cdef int at
    lua.createtable(state, end - first, 0)
    for at in range(first, end):
        lua.pushlstring(state, job.argv[at], job.sizes[at])
        lua.rawseti(state, -2, at - first + 1)


cdef void _set_args(State* state, Host* host, Kept name, const Job* job, int first, int end) noexcept nogil:
    """Like `_push_args`, but stores the table in field `name` of the table on top of the stack."""
    push_kept(state, host, name)
    _push_args(state, job, first, end)
    lua.rawset(state, -3)


cdef bint _run_protected(State* state, Host* host, int arguments) noexcept nogil:
    """Makes an abortable call, with EXPLAIN below the function as its error handler.

    Leaves the result, or the explained error, on the stack.
    """
    cdef bint is_done
    host.run += 1
    host.is_ending = host.speaks_resp3 = False
    host.asked_ns, host.is_running = 0, True
    is_done = lua.pcall(state, arguments, 1, -arguments - 2) == 0
    host.is_running = False
    if not is_done or host.is_ending:
        lua.sethook(state, <Hook> _on_count, BY_COUNT, INSTRUCTIONS)
    return is_done


cdef void _reply(State* state, Host* host, Job* job, Request out, bint is_done) noexcept nogil:
    """Replies with the value on top of the stack."""
    cdef size_t start = out.out_bytes
    cdef const char* text = NULL
    if not is_done:
        push_kept(state, host, ERROR_REPLY)
        lua.insert(state, -2)
        lua.pushlstring(state, job.name, job.name_bytes)
        lua.call(state, 2, 1)
    written = write_reply(state, host, out)
    if written == TOO_DEEP:
        text = b"-ERR reached lua stack limit\r\n"
    elif written == TOO_LONG:
        text = b"-ERR not enough memory\r\n"
    elif out.out[start] == c"-":
        push_field(state, host, lua.gettop(state), IS_COUNTED)
        job.is_counted = lua.toboolean(state, -1)
    if text != NULL:
        out.drop_reply(start)
        out.reply(text, strlen(text))


# Commands called by a script


cdef int _serve(Bridge bridge, State* state, const char** reply) except -1 nogil:
    cdef size_t size
    if not bridge.commands.serve(state, bridge.host.speaks_resp3, reply, &size):
        return NO_REQUEST
    return DONE if size < LONG or bridge.fits(size) else FULL


cdef int _keep_failure(Bridge bridge) noexcept with gil:
    try:
        raise_pending()
    except BaseException as failed:  # raised again by the script's caller
        bridge.failure = bridge.failure or failed
    return FAILED


cdef bint _push_result(State* state) noexcept nogil:
    """Runs the request on the stack and pushes its reply; True if the reply is an error."""
    cdef Host* host = host_of(state)
    cdef const char* reply = b"ERR Please specify at least one argument for this redis lib call"
    cdef int answer = NO_REQUEST
    if host.is_ending:
        _ask(state, host)
    if not host.may_call:
        reply = b"ERR Commands cannot be called while a library is being loaded"
    elif lua.gettop(state):
        reply = b"ERR Lua redis lib command arguments must be strings or integers"
        if (answer := (<Serving> _serve)(<Bridge> host.bridge, state, &reply)) < 0:
            answer = _keep_failure(<Bridge> host.bridge)
    if answer == NO_REQUEST:
        push_error(state, host, reply, strlen(reply))
        return True
    if answer == FAILED:
        _ask_now(state, host)
    if answer != DONE:
        fail_with(state, b"not enough memory")
    lua.settop(state, 0)
    push_reply(state, host, reply)
    return reply[0] == c"-"


cdef int _call(State* state) noexcept nogil:
    return lua.error(state) if _push_result(state) else 1


cdef int _pcall(State* state) noexcept nogil:
    _push_result(state)
    return 1


# Aborting a script


cdef void _on_count(State* state, void* _where) noexcept nogil:
    cdef Host* host
    lua.pushlightuserdata(state, &HOST)
    lua.rawget(state, REGISTRY)
    host = <Host*> lua.touserdata(state, -1)
    pop(state, 1)
    _ask(state, host)


cdef void _ask(State* state, Host* host) noexcept nogil:
    """Raises if the script must be aborted."""
    cdef int64_t now = now_ns()
    if not host.asked_ns:
        host.asked_ns = now
    if host.is_ending or now - host.asked_ns >= ASK_PYTHON_NS:
        _ask_now(state, host)


cdef void _ask_now(State* state, Host* host) noexcept nogil:
    cdef const char* verdict
    if not host.is_running:
        return
    cdef bint was_held = enter_node_lock()
    yield_to_pause()
    verdict = _verdict(host)
    leave_node_lock(was_held)
    host.asked_ns = now_ns()
    if verdict != NULL:
        lua.sethook(state, <Hook> _on_count, BY_COUNT, 1)
        need_stack(state, 3, b"the script was ended")
        push_error(state, host, verdict, strlen(verdict))
        lua.error(state)


cdef const char* _verdict(Host* host) noexcept with gil:
    """The error to abort the script with; NULL if it may continue."""
    cdef Bridge bridge = <Bridge> host.bridge
    if not host.is_ending:
        try:
            bridge.verdict = bridge.surroundings.tick() if bridge.failure is None else None
        except BaseException as failed:  # raised again by the script's caller
            bridge.failure = failed
        if bridge.failure is not None:
            bridge.verdict = b"ERR internal error"
        host.is_ending = bridge.verdict is not None
    return PyBytes_AS_STRING(bridge.verdict) if host.is_ending else NULL


# Functions for sandbox.lua


cdef int _ask_for_sandbox(State* state) noexcept nogil:
    _ask_now(state, host_of(state))
    return 0


cdef int _protected(State* state) noexcept nogil:
    """Calls a function like a script. Returns a success flag, and the result or the explained error."""
    cdef Host* host = host_of(state)
    push_kept(state, host, EXPLAIN)
    lua.pushvalue(state, 1)
    lua.pushboolean(state, _run_protected(state, host, 0))
    lua.insert(state, -2)
    return 2


cdef int _speak(State* state) noexcept nogil:
    host_of(state).speaks_resp3 = lua.tonumber(state, 1) == 3
    return 0


cdef int _as_argument(State* state) noexcept nogil:
    """Returns a value converted to a command argument, or nil."""
    cdef char[DOUBLE_BYTES_MAX] digits
    cdef size_t size
    cdef const char* text = argument_at(state, 1, digits, &size)
    if text == NULL:
        lua.pushnil(state)
    else:
        lua.pushlstring(state, text, size)
    return 1


cdef int _keep_parts(State* state) noexcept nogil:
    """Stores the values that sandbox.lua passes, in the order of `Kept`, in the registry."""
    cdef int what
    for what in range(ERROR_REPLY, WRAPPED - 1, -1):
        host_of(state).kept[what] = lua.ref(state, REGISTRY)
    return 0


cdef void _keep_name(State* state, Host* host, Kept what, const char* name) noexcept nogil:
    lua.pushstring(state, name)
    host.kept[<int> what] = lua.ref(state, REGISTRY)


cdef void _record_state(Host* host, State* state) noexcept with gil:
    (<Bridge> host.bridge).state = state


cdef int _open(State* state) noexcept nogil:
    cdef Host* host = host_of(state)
    _record_state(host, state)
    lua.pushlightuserdata(state, &HOST)
    lua.pushlightuserdata(state, host)
    lua.rawset(state, REGISTRY)
    lua.sethook(state, <Hook> _on_count, BY_COUNT, INSTRUCTIONS)  # coroutines inherit it
    _keep_name(state, host, ERR, b"err")
    _keep_name(state, host, OK, b"ok")
    _keep_name(state, host, DOUBLE, b"double")
    _keep_name(state, host, BIG_NUMBER, b"big_number")
    _keep_name(state, host, VERBATIM_STRING, b"verbatim_string")
    _keep_name(state, host, MAP, b"map")
    _keep_name(state, host, SET, b"set")
    _keep_name(state, host, IS_COUNTED, b"ignore_error_stats_update")
    _keep_name(state, host, KEYS, b"KEYS")
    _keep_name(state, host, ARGV, b"ARGV")
    lua.pushlightuserdata(state, host)
    lua.pushcclosure(state, _perform, 1)
    host.kept[<int> PERFORM] = lua.ref(state, REGISTRY)
    lua.createtable(state, 0, 0)
    define(state, host, b"redis_call", _call)
    define(state, host, b"redis_pcall", _pcall)
    define(state, host, b"ask", _ask_for_sandbox)
    define(state, host, b"protected", _protected)
    define(state, host, b"speak", _speak)
    define(state, host, b"as_argument", _as_argument)
    define(state, host, b"keep_parts", _keep_parts)
    define_basics(state, host)
    push_bit(state, host)
    lua.setfield(state, -2, b"bit")
    push_struct(state, host)
    lua.setfield(state, -2, b"struct")
    push_cmsgpack(state, host)
    lua.setfield(state, -2, b"cmsgpack")
    push_cjson(state, host, True)
    lua.setfield(state, -2, b"cjson")
    return 1
