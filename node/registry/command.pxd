"""See command.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t

from node.engine.request cimport Handler, Request
from node.registry.call_counts cimport CallCounts

cdef enum:  # as in node.registry.spec.Flag
    WRITE = 1 << 0
    READONLY = 1 << 1
    DENYOOM = 1 << 2
    ADMIN = 1 << 4
    PUBSUB = 1 << 5
    NOSCRIPT = 1 << 6
    BLOCKING = 1 << 8
    LOADING = 1 << 9
    STALE = 1 << 10
    NO_AUTH = 1 << 15
    MAY_REPLICATE = 1 << 16
    NO_ASYNC_LOADING = 1 << 23
    NO_MULTI = 1 << 24
    ALLOW_BUSY = 1 << 26

cdef enum:  # as in node.registry.spec.Route
    HERE
    FANOUT
    AT_ONCE
    ANYWHERE
    SPLIT_VALUES
    SPLIT_COUNTS
    SPLIT_PAIRS
    SESSION
    SUBSCRIPTION
    WATCH
    ONE_NODE
    CLUSTER_ONLY

cdef enum Identity:  # the commands that the dispatcher treats specially
    OTHER
    PING
    MULTI
    EXEC
    RESERVE
    SELECT
    CLIENT  # any subcommand
    MOVE_OR_COPY
    SCAN
    DBSIZE
    MIGRATE
    RESTORE_ASKING
    KEYS_IN_SLOT  # counts or lists them
    SCRIPTING  # any command of that group


cdef struct KeyRange:  # a key specification: see node.registry.keyspec
    int begin  # the first argument, or the one from which `keyword` is searched
    const char* keyword  # in lower case, or NULL
    int count_at  # relative to the beginning: the argument with the number of keys; -1: use `last` and `limit`
    int first, last, step, limit
    int count_min


cdef class ServerHandler:
    cdef void* run


cdef struct IndexEntry:
    uint64_t name[2]  # its first 16 bytes, in lower case
    size_t size
    const char* text
    PyObject* command


cdef class CommandIndex:
    cdef IndexEntry* _entries
    cdef size_t _mask
    cdef dict _commands

    cdef PyObject* find(self, const char* name, size_t size) noexcept nogil


cdef class Command:
    cdef readonly object spec
    cdef readonly bytes name, title
    cdef readonly int arity, short_args, first_key
    cdef public int flags
    cdef public bint has_keys
    cdef readonly bint has_one_key, runs_script, reads_keys, touches_keys, is_quiet, is_queued, serves_subscribers, always_touches
    cdef readonly bint runs_in_parallel  # a worker can lock all that it touches
    cdef readonly bint names_keys  # not just arguments that are routed like keys, such as shard channels
    cdef readonly bint uses_database  # it may touch keys of the selected database without naming any
    cdef readonly int route  # for clients of a proxy port
    cdef readonly bint has_fixed_keys  # their positions depend on nothing but the number of arguments
    cdef public object run, service
    cdef public dict subcommands
    cdef public CommandIndex subcommand_index
    cdef readonly CallCounts counts
    cdef Identity identity
    cdef int number  # from 1, once a dispatcher knows it
    cdef bint has_secrets  # among its arguments; set with `number`
    cdef bytes waits_for  # see `takes` in node.registry.spec
    cdef Handler engine_handler
    cdef void* server_handler
    cdef KeyRange* ranges
    cdef int range_count  # -1: the declaration has a function that finds the keys
    cdef list _specs, _keywords

    cdef inline bint is_split(self) noexcept nogil:
        """Whether a proxy port divides its keys among their owners."""
        return SPLIT_VALUES <= self.route <= SPLIT_PAIRS

    cdef inline bint takes(self, int argc) noexcept nogil:
        """Whether this many arguments, including the name, match the arity."""
        return argc == self.arity or -argc <= self.arity < 0


cdef bint find_key_range(const KeyRange* keys, Request request, int* first, int* last) noexcept nogil
