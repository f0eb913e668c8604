"""See runs.pyx."""

from libc.stdint cimport int64_t

from node.base.state cimport ServerState
from node.client.client cimport Client
from node.dispatch.call cimport Call
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.database cimport Keyspace
from node.scripting.lua.bridge cimport Commands

cdef enum:  # node.scripting.script_flags
    UNDECLARED = -1
    NO_WRITES = 1
    ALLOW_OOM = 2
    ALLOW_STALE = 4
    NO_CLUSTER = 8
    ALLOW_CROSS_SLOT_KEYS = 16


cdef class Run:
    cdef readonly Client client
    cdef readonly bytes name
    cdef readonly bint is_function, read_only, wrote
    cdef public bytes end  # the error to abort it with, or None
    cdef public bint is_slow
    cdef readonly int64_t started_ns
    cdef public int64_t next_poll_ns, next_peers_ns
    cdef list _argv
    cdef frozenset declared  # its keys, once they are needed
    cdef Call caller  # whose request it is, while `_argv` is None
    cdef object source  # None unless it is confined: see node.scripting.confinement
    cdef object scripting  # None unless it may need the whole cluster's count for a PUBLISH
    cdef int flags
    cdef int slot  # of its keys, or NO_SLOT
    cdef bint is_alone  # it began beside other workers, and has stopped them
    cdef bint needed_one_shard
    cdef bint is_full  # memory was full when it started
    # The client's state before it, which it may change
    cdef Keyspace db
    cdef int reply_version
    cdef bint was_in_unit


cdef class ScriptCalls(Commands):
    cdef readonly Run current
    cdef public bint allows_all
    cdef readonly object deps
    cdef Dispatcher _dispatcher
    cdef ServerState _state
    cdef Call _call  # of the running script's commands
    cdef Buffer _numbers

    cpdef int check(self, Run run, bint read_only) except -1
    cdef int _check_state(self, int flags) except -1
    cpdef int begin(self, Run run) except -1
    cpdef int finish(self, Run run) except -1
    cdef int _run_command(self, Run run, Call call) except -1 nogil
    cdef int _acquire_locks(self, Run run, Call call) except -1 nogil
    cdef int _check_call(self, Run run, Call call) except -1 nogil
    cdef int _route(self, Run run, Call call) except -1 nogil
