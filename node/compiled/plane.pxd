"""What the compiled command modules declare to the plane, and the plane's state: see plane.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.counters cimport Counters
from node.dispatch.invalidation cimport Invalidation
from node.net.io_threads cimport IoThreads
from node.observe.key_costs cimport KeyCosts
from node.compiled.request cimport ARGS_MAX, Request
from node.engine.keyspace.use_clock cimport UseClock
from node.engine.request cimport Handler as WholeHandler

cdef enum:
    LOOKUP_POSITIONS = 512
    KEYS_MAX = 3
    LENT_MAX = 16
    READ_BYTES = 65536
    ARG_BYTES_MAX = 524288  # Python assembles longer arguments
    PARTIAL_BYTES_MAX = 65536  # an incomplete request up to this size stays here, however small the reads
    COPIES_MAX = 4  # a longer one stays only if it is at most this many times the bytes just received
    TRANSACTION_BYTES_MAX = 1048576  # limit for buffering a transaction, which runs in one go at its EXEC
    INPUT_BYTES_MAX = TRANSACTION_BYTES_MAX + READ_BYTES
    PIECE_BYTES = 65536  # at this size, buffered replies are sent or moved to the connection's output

    # Results of `parse`
    UNFINISHED = 0
    REQUEST = 1
    ODD = 2  # not in the ordinary form: left to Python's parser


# Runs the current request, which changes no data by itself, and writes its reply. Returns 0 or PASS.
ctypedef int (*Handler)(Plane plane) except -2

cdef struct Keys:  # the positions of a group of keys in a request
    int begin
    int last  # negative: counted from the end of the request
    int step
    int count_at  # index of the argument with the number of keys from `begin` on; 0: use `last`
    bint names_slot  # the argument is not a key: its slot only selects the node to ask
    const char* keyword  # searched from `begin`; the keys are half of the arguments after it; NULL: none
    bint is_target  # instead, one key follows each occurrence of `keyword`


cdef class Native:
    """A compiled command, and the `node.registry.registry.Command` that it implements."""

    cdef Handler run
    cdef WholeHandler whole  # an engine command, which never returns PASS; NULL: call `run`
    cdef Keys[KEYS_MAX] keys
    cdef int keys_count
    cdef list keywords  # keeps the keywords of `keys` alive
    cdef bint has_one_key  # the only key is the first argument
    cdef bint has_only_keys  # all arguments are keys
    cdef object command
    cdef bint has_subcommands  # a container: only its subcommands run here
    cdef int arity
    cdef int short_args  # see Command.short_words
    cdef bint writes
    cdef bint notes_use  # records access to its keys, while access is tracked
    cdef bint reads_keys  # CLIENT TRACKING remembers its keys for the client
    cdef bint lends  # the value in its reply does not move until data changes
    cdef bint always_touches  # even for a client with NO-TOUCH
    cdef bint fits_units  # for commands outside the engine: transactions and scripts may run it here
    cdef bint is_of_session  # affects only the client's session: see sessions.pyx


cdef struct Lent:  # a long string that a reply references instead of copying
    size_t at  # its offset among the copied reply bytes
    const char* start
    size_t size


cdef struct Named:
    uint64_t text[2]  # the name, case-folded
    size_t size
    PyObject* native


cdef class Plane(Request):
    cdef int[ARGS_MAX] key_args  # indexes of the arguments that are keys
    cdef int key_count
    # The session
    cdef bint is_subscribed  # the session has subscriptions, so it may receive its own messages
    cdef uint64_t reader  # the session's id if its reads are tracked, else 0
    cdef bint is_guarded  # all its requests go to Python for now
    cdef bint is_caching  # CLIENT CACHING applies to its next command
    # Its input
    cdef int done  # requests that have run but are not counted yet
    cdef size_t received  # bytes just received
    cdef size_t missing  # bytes missing from the last argument; 0: the input does not end in an argument
    cdef list for_python  # requests that Python must run before any later ones, or None
    # Everything else
    cdef char* _buffer
    cdef IoThreads _io  # None without threads
    cdef bint _may_lend
    cdef Lent[LENT_MAX] _lent
    cdef int _lent_count
    cdef size_t _lent_bytes
    cdef list _from_threads  # connections whose requests came from I/O threads and have been served
    cdef bint _busy
    cdef bint is_unsettled  # the end of this turn has work besides sending replies: see Reactor.settle
    cdef int _load  # average number of ready sockets per turn, in units of 2^-LOAD_BITS
    cdef Counters _stats
    cdef object _now, _changes, _after, _timing, _look, _pushes
    cdef list with_output  # the reactor's connections with pending output
    cdef UseClock _uses
    cdef bint _touches  # whether the session's commands count as key accesses
    cdef dict _encoded  # sink → its function that accepts encoded commands
    cdef size_t _told_from, _told_to  # range of the input with writes that are not propagated yet
    cdef int64_t _slow_ns
    cdef bint _by_run
    cdef size_t _look_above  # with more buffered reply bytes than this, `look_closer` checks the last call
    cdef int64_t _large_request, _large_reply  # bytes
    cdef KeyCosts _costs  # None unless HOTKEYS is tracking
    cdef dict _declared
    cdef list _natives
    cdef Named _lookup[LOOKUP_POSITIONS]
    cdef object _served_owner
    # Transactions
    cdef bint _is_free  # the node's state allows both reads and writes
    cdef object _units  # returns the dispatcher
    cdef object _open_transactions  # node.dispatch.transactions.Transactions
    cdef object _multi, _exec  # the commands; None if renamed
    cdef object entrance  # see accepting.pyx
    cdef object publisher  # see pubsub.pyx
    cdef object info  # node.observe.info.Info
    cdef Plane within  # runs the commands that scripts call: see scripts.pyx
    cdef object scripts  # the script runner
    cdef object queues  # waiting.Queues: clients blocked on keys; None in the replication stream
    cdef dict _waited  # the keys they are blocked on
    cdef dict _watched  # keys under WATCH
    cdef bint _is_only_waited  # only blocked clients, WATCH and tracking see changes: units need no Python
    cdef Invalidation _invalidation
    cdef object _noticed  # the callback of `_invalidation` in the list of watchers
    cdef bint _invalidates  # `_noticed` is in that list now
    cdef bytearray _unit  # commands of the current transaction or script, to be propagated
    cdef int _unit_commands
    # The run of requests being timed
    cdef Native _running
    cdef int64_t _since_ns
    cdef int64_t _took_ns  # duration of the last run
    cdef int _calls
    cdef size_t _first

    cdef int begin_turn(self) except -1


cdef inline bint takes(Native native, int count) noexcept:
    """Whether `count` arguments, including the name, match the command's arity."""
    return count == native.arity or -count <= native.arity < 0


cdef inline bint is_keyless(Native native) noexcept:
    """Whether the command is outside the engine and either has no keys or locates them itself."""
    return native.whole == NULL and not native.keys_count
