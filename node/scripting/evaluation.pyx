# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""EVAL, FCALL and their variants: finds the script, runs it in Lua, and writes its reply.

This is the part of `node.scripting.service.Scripting` that every run passes. Compiling a script is left to it.
"""

from node.base.clock cimport now_ns
from node.base.parallel cimport is_parallel, resume_node_lock, suspend_node_lock
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.lock_set cimport ANY_KEYS, DECLARED_KEYS, UNKNOWN
from node.engine.core.numbers cimport parse_integer
from node.registry.command cimport DENYOOM, MAY_REPLICATE, READONLY, SCRIPTING, STALE, WRITE
from node.scripting.lua.bridge cimport NO_LIBRARY, Bridge, Job
from node.scripting.runs cimport ALLOW_OOM, ALLOW_STALE, NO_WRITES, Run

from contextlib import suppress

from node.base.errors import CommandError
from node.scripting.confinement import info_sections
from node.scripting.script_flags import shebang
from node.scripting.scripts import Script, ScriptSource

NO_MEMORY = b"ERR There is not enough memory in Lua for this script"

cdef enum:
    COLLECT_BYTES = 32 << 20  # an interpreter that holds more after a script collects its garbage


cdef class Evaluation:
    """Runs EVAL, FCALL and their variants.

    `loaded` has the function libraries, or is None. `debugged` has the ids of the clients that want the debugger.
    `confined` has those that have sent SCRIPT CONFINE ON.

    `exchange` is None outside a cluster. `resumed` has the clients whose next request has already waited for it.

    `subscribers` is `node.cluster.subscriber_counts`. `counted` has the clients that have waited for it, each with the number
    of that request and the time. `counts_at_exec` has those whose transaction must wait for it. `reports` has those that
    have waited for `node.proxy.script_info`.

    For `one_at_a_time_ns`, worker threads have run scripts that may touch any key.
    """

    def __init__(self, ScriptCalls runs not None, scripts):
        self.runs, self.scripts, self._by_text, self._by_name = runs, scripts, scripts.by_text, scripts.by_name
        self.resumed, self.counts_at_exec, self.counted, self.reports, self._names = set(), set(), {}, {}, {}
        self.confined = set()

    cdef int eval(self, Call call, bint by_name, bint read_only) except -1:
        cdef int key_count = _key_count(call, b"ERR value is not an integer or out of range")
        cdef bytes given = call.argv[1][:call.sizes[1]]
        if self.debugged and call.client.id in self.debugged:
            if by_name:
                return call.reply_error(b"ERR Please use EVAL instead of EVALSHA for debugging")
            call.locate_keys()
            call.client.slot = max(call.slot, 0)
            arguments = call.client, call.arguments(), key_count, read_only
            return call.reply_bytes((<Dispatcher> call.dispatcher).call_service(self.debugger.begin, arguments))
        script = (self._by_name if by_name else self._by_text).get(given)
        if is_parallel and not (<Dispatcher> call.dispatcher).lock_set.locks.has_token:
            interpreter = self.compile_for_worker(script)
        else:
            if script is None or script.interpreter is None or script.interpreter.broken:
                script = self.compile(given, by_name)
                if not is_parallel and (call.client.proxy is not None or call.client.origin_id):
                    self.exchange.share(script)
            interpreter = script.interpreter
        self._perform(call, script, script.name, script.flags, NO_LIBRARY, interpreter, key_count, read_only)
        if not script.is_kept and script is not self.scripts.last:
            self.scripts.used(script)
        return 0

    cdef int fcall(self, Call call, bint read_only) except -1:
        libraries = self.libraries if self.loaded is None or self.loaded.interpreter.broken else self.loaded
        function = libraries.functions.get(call.argv[1][:call.sizes[1]].lower())
        if function is None:
            return call.reply_error(b"ERR Function not found")
        key_count = _key_count(call, b"ERR Bad number of keys provided")
        library = function.library
        return self._perform(call, library, function.name, function.flags, library.number, libraries.interpreter, key_count, read_only)

    cdef int _perform(self, Call call, source, bytes name, flags, int library, interpreter, int key_count, bint read_only) except -1:
        cdef Run run = Run.__new__(Run, call.client, None, name, flags, library != NO_LIBRARY)
        cdef Bridge bridge = interpreter.bridge
        cdef ScriptCalls runs = <ScriptCalls?> bridge.commands
        cdef size_t start = call.out_bytes
        cdef Job job
        cdef int arg
        cdef bint is_done
        run.caller, run.slot = call, call.locate(3).slot if key_count else call.db.only_slot
        if call.client.proxy is not None or call.client.origin_id:
            run.source, run.scripting = source, None if source.may_use_count is False else self
        elif self.confined and call.client in self.confined:
            run.source = source
        runs.check(run, read_only)
        job.name, job.name_bytes, job.library, job.key_count = name, len(name), library, key_count
        job.count, job.argv, job.sizes, job.args_bytes = call.argc - 3, &call.argv[3], &call.sizes[3], 0
        for arg in range(3, call.argc):
            job.args_bytes += call.sizes[arg]
        if not bridge.fits(3 * job.args_bytes):
            return call.fail(NO_MEMORY)
        runs.begin(run)
        try:
            if is_parallel:
                with nogil:
                    suspend_node_lock()
                    is_done = bridge.perform(&job, call)
                    resume_node_lock()
                self.one_at_a_time_ns += now_ns() - run.started_ns if runs is self.runs else 0
            else:
                is_done = bridge.perform(&job, call)
        finally:
            runs.finish(run)
        if not is_done:
            interpreter.broken = True
        if bridge.failure is not None:
            interpreter.raise_kept()
        if not is_done:
            return call.fail(NO_MEMORY)
        if bridge.heap.used_bytes > COLLECT_BYTES:
            interpreter.collect()
        if call.out[start] == c"-" and not job.is_counted:
            (<Dispatcher> call.dispatcher).stats.count_error(call.out + start + 1, call.out_bytes - start - 3)
        return 0

    def exchange_for(self, Call call not None):
        """The exchange; None for the usual request, which runs a known function or a script that all nodes have, and needs
        no figures of other nodes.
        """
        client = call.client
        if self.counted and client in self.counted and self.counted[client][0] != client.total_commands:
            del self.counted[client]
        if (self.counts_at_exec or self.reports) and (client.transaction == NULL or not client.transaction.has_script):
            self.counts_at_exec.discard(client)
            if client in self.reports and self.reports[client].request != client.total_commands:
                del self.reports[client]
        if call.command.identity != SCRIPTING:
            return self.exchange if client in self.counts_at_exec else None
        if self.resumed or not call.command.runs_script or (source := self._source_of(call)) is None:
            return self.exchange
        if type(source) is Script and not source.is_shared:
            return self.exchange
        return self.exchange if self._needs_counts(call, source) or self._needs_info(call, source) else None

    def await_counts(self, Call call not None):
        """A Block if the request must wait for the other nodes' INFO or subscriber counts. EXEC awaits a queued script's counts."""
        if not call.command.runs_script:
            return None if call.command.identity == SCRIPTING else self.subscribers.refresh(call.client)
        source = self._source_of(call)
        if source is None and call.command.name in (b"EVAL", b"EVAL_RO"):
            text = call.argv[1][:call.sizes[1]]
            unknown = ScriptSource(text)
            if self._names_publish(call, unknown) or self._named_sections(call, unknown):
                with suppress(CommandError):  # the handler reports it
                    source = self.compile(text, False)
                    self.exchange.share(source)
        if source is not None and self._needs_info(call, source):
            if (block := self.runs.deps.cluster_info.refresh(call.client, self._named_sections(call, source))) is not None:
                return block
        if source is None or not self._needs_counts(call, source):
            return None
        if call.client.transaction == NULL:
            return self.subscribers.refresh(call.client)
        self.counts_at_exec.add(call.client)
        return None

    cdef _source_of(self, Call call):
        """The script or the library that a request runs, or None."""
        cdef bytes given = call.argv[1][:call.sizes[1]]
        if call.command.name.startswith(b"FCALL"):
            function = None if self.loaded is None else self.loaded.functions.get(given.lower())
            return None if function is None else function.library
        if call.command.name.startswith(b"EVALSHA"):
            return self._by_name.get(given) or self._by_name.get(given.lower())
        return self._by_text.get(given)

    cdef bint _needs_counts(self, Call call, source) except -1:
        return source.may_use_count is not False and self._names_publish(call, source) and self.may_use_count(source)

    cdef bint _names_publish(self, Call call, source) except -1:
        """Whether the name is a string in the text, or an argument."""
        cdef bytes name = self.name_of(b"PUBLISH")
        cdef int arg
        if source.names_publish is None:
            text = source.text.lower()
            source.names_publish = any([quoted % name in text for quoted in (b"'%b'", b'"%b"', b"[%b]")])
        for arg in range(3, call.argc):
            if call.arg_is(arg, name):
                return True
        return source.names_publish

    cdef bint _needs_info(self, Call call, source) except -1:
        return source.may_call_info is not False and self._named_sections(call, source) and self.may_call_info(source)

    cdef tuple _named_sections(self, Call call, source):
        """The arguments that INFO may get, if its name is a string in the text or an argument."""
        cdef bytes name = self.name_of(b"INFO")
        cdef int arg
        if source.info_sections is None:
            source.info_sections = info_sections(source.text, name)
        for arg in range(3, call.argc):
            if call.arg_is(arg, name):
                return (b"all", *source.info_sections)
        return source.info_sections

    cpdef bytes name_of(self, bytes command):
        """Returns a command's name after rename-command, in lower case."""
        if (name := self._names.get(command)) is None:
            name = self._names[command] = (self.runs.deps.table.current_name(command) or command).lower()
        return name

    def reach_of(self, Call call not None):
        """Which keys a request that runs a script may touch."""
        if self.debugged and call.client.id in self.debugged:
            return UNKNOWN
        if call.command.name.startswith(b"FCALL"):  # a library may keep state in its Lua state, so there is only one
            return UNKNOWN if self.loaded is None else ANY_KEYS
        script = (self._by_name if call.command.name.startswith(b"EVALSHA") else self._by_text).get(call.argv[1][:call.sizes[1]])
        if script is None:
            return UNKNOWN
        if script.is_confined is None:
            script.is_confined = self.is_confined(script)
        return DECLARED_KEYS if script.is_confined else ANY_KEYS

    def flags_of(self, Call call not None):
        """The flags of a request that runs a script.

        Those that the script declares replace the command's for writing, memory and stale data. A script without
        flags may or may not write: a node that serves only reads admits it, and refuses its writes one by one.
        """
        cdef int flags = call.command.flags
        cdef bytes given = call.argv[1][:call.sizes[1]]
        if call.command.name.startswith(b"FCALL"):
            script = None if self.loaded is None else self.loaded.functions.get(given.lower())
        elif call.command.name.startswith(b"EVALSHA"):
            script = self._by_name.get(given) or self._by_name.get(given.lower())
        elif (script := self._by_text.get(given)) is None:
            try:
                return _with_declared(flags, shebang(given)[0])
            except CommandError:
                script = None  # the handler reports it
        return _with_declared(flags, None if script is None else script.flags)


cdef int _with_declared(int flags, script_flags) except -1:
    cdef int declared
    if script_flags is None:
        return flags | READONLY
    declared = script_flags
    flags &= ~(WRITE | MAY_REPLICATE | DENYOOM | STALE)
    flags |= (0 if declared & (ALLOW_OOM | NO_WRITES) else DENYOOM) | (STALE if declared & ALLOW_STALE else 0)
    return flags | (READONLY if declared & NO_WRITES else WRITE)


cdef int _key_count(Call call, bytes not_a_number) except -1:
    cdef int64_t count
    if not parse_integer(call.argv[2], call.sizes[2], &count):
        raise CommandError(not_a_number)
    if count > call.argc - 3:
        raise CommandError(b"ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError(b"ERR Number of keys can't be negative")
    return <int> count
