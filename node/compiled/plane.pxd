"""What the modules of compiled commands tell the plane, and have of it beside the request: see plane.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.compiled.counters cimport Counters
from node.compiled.invalidation cimport Invalidation
from node.compiled.io_threads cimport IoThreads
from node.compiled.key_costs cimport KeyCosts
from node.compiled.request cimport WORDS_MAX, Request
from node.compiled.use_clock cimport UseClock
from node.engine.request cimport Handler as WholeHandler

cdef enum:
    LOOKUP_PLACES = 512
    KEYS_MAX = 3
    LENT_MAX = 16
    READ_BYTES = 65536
    WORD_BYTES_MAX = 524288  # a longer one is put together where Python has it
    PARTIAL_BYTES_MAX = 65536  # of an unfinished request that is kept here, however little comes at a time
    COPIES_MAX = 4  # what is kept of a longer one is at most so many times what came
    TRANSACTION_BYTES_MAX = 1048576  # of an unfinished transaction: it runs at one go when its end has come
    INPUT_BYTES_MAX = TRANSACTION_BYTES_MAX + READ_BYTES
    PIECE_BYTES = 65536  # replies that have gathered to so much are sent, or become a piece of output

    # What `parse` finds
    UNFINISHED = 0
    REQUEST = 1
    ODD = 2  # not in the ordinary form: the careful reader's


# Runs the request at hand, which changes no data by itself, and writes its reply: 0, or PASS.
ctypedef int (*Handler)(Plane plane) except -2

cdef struct Keys:  # where some of a request's keys are
    int begin
    int last  # negative: from the request's end
    int step
    int count_at  # the word that says how many there are from `begin` on; 0: `last` says it
    bint names_slot  # it is not a key, but a word with the slot of a node that is to be asked
    const char* keyword  # they stand behind this word, which comes at `begin` or later, and are half of the rest; NULL: no such
    bint is_target  # in place of that, one stands behind each such word


cdef class Native:
    """A command that is compiled, and the `node.registry.registry.Command` that it stands for."""

    cdef Handler run
    cdef WholeHandler whole  # a command of the engine, which never passes; NULL: `run` is to be called
    cdef Keys[KEYS_MAX] keys
    cdef int keys_count
    cdef list keywords  # those of `keys`
    cdef bint has_one_key  # which is the first word behind the name
    cdef bint has_only_keys  # behind the name
    cdef object command
    cdef bint has_subcommands  # which run here, and nothing else of it
    cdef int arity
    cdef int short_words  # see Command.short_words
    cdef bint writes
    cdef bint notes_use  # of its keys, while that is observed
    cdef bint reads_keys  # which clients that track are remembered with
    cdef bint lends  # what it replies with stays where it is until something changes
    cdef bint always_touches  # even for a client that has asked for NO-TOUCH
    cdef bint fits_units  # of those that are not the engine's: transactions and scripts may run it here
    cdef bint is_of_session  # it concerns the client's session alone: see sessions.pyx


cdef struct Lent:  # a long string that stands in a reply without having been copied into it
    size_t at  # before this byte of what was
    const char* start
    size_t size


cdef struct Named:
    uint64_t text[2]  # the name, its letters in one case
    size_t size
    PyObject* native


cdef class Plane(Request):
    cdef int[WORDS_MAX] key_words  # where the keys of the request are
    cdef int key_count
    # The session
    cdef PyObject* session  # while requests of it are served
    cdef bint is_subscribed  # the session, which so hears what it publishes
    cdef uint64_t reader  # its number if it is remembered with the keys it reads, else 0
    cdef bint is_guarded  # its requests are all Python's now
    cdef bint is_caching  # CLIENT CACHING holds for its next command
    # Its input
    cdef int done  # requests that were run, and are not counted yet
    cdef size_t received  # of it now
    cdef size_t missing  # of the word in which it ends, 0: it ends elsewhere
    cdef list for_python  # requests that Python is to run, before all that follow; None: there are none
    # All else
    cdef char* _buffer
    cdef IoThreads _io  # None without threads
    cdef bint _may_lend
    cdef Lent[LENT_MAX] _lent
    cdef int _lent_count
    cdef size_t _lent_bytes
    cdef list _from_threads  # connections whose requests came from threads, and are done
    cdef bint _busy
    cdef bint is_unsettled  # more than replies is due at the end of this turn: see Reactor.settle
    cdef int _load  # sockets that are ready in a turn, on average, in 2^-LOAD_BITS
    cdef Counters _stats
    cdef object _now, _changes, _after, _timing, _look, _pushes
    cdef list with_output  # the reactor's connections that have something to send
    cdef UseClock _uses
    cdef bint _touches  # whether the session's commands count as use
    cdef dict _encoded  # sinks to what takes their commands as bytes
    cdef size_t _told_from, _told_to  # changes of this turn in the input that are still to be told
    cdef int64_t _slow_ns
    cdef bint _by_run
    cdef size_t _look_above  # bytes of replies that have gathered, above which the last call is looked at closer
    cdef int64_t _large_request, _large_reply  # bytes
    cdef KeyCosts _costs  # None while nobody tracks keys
    cdef dict _declared
    cdef list _natives
    cdef Named _lookup[LOOKUP_PLACES]
    cdef object _served_owner
    # Transactions
    cdef bint _is_free  # no condition of the node holds anything up
    cdef object _units  # gives the dispatcher
    cdef object _open_transactions  # node.clients.transactions.Transactions
    cdef object _multi, _exec  # the commands, None where they have other names
    cdef object entrance  # see accepting.pyx
    cdef object publisher  # see pubsub.pyx
    cdef object info  # node.observe.info.Info
    cdef Plane within  # runs what scripts call: see scripts.pyx
    cdef object scripts  # what runs them
    cdef object queues  # waiting.Queues: clients that wait for keys; None in the stream of a primary
    cdef dict _waited  # their keys
    cdef dict _watched  # those of WATCH
    cdef bint _is_only_waited  # nobody else looks at changes, but those who track: a unit needs no Python then
    cdef Invalidation _invalidation
    cdef object _noticed  # what it is among those who watch changes
    cdef bint _invalidates  # it is among them
    cdef bytearray _unit  # what is to be propagated of it
    cdef int _unit_commands
    # The run of requests that is being timed
    cdef Native _running
    cdef int64_t _since_ns
    cdef int64_t _took_ns  # the last run
    cdef int _calls
    cdef size_t _first

    cdef int begin_turn(self) except -1


cdef inline bint takes(Native native, int count) noexcept:
    """Whether a request of so many words may be one of this command."""
    return count == native.arity or -count <= native.arity < 0


cdef inline bint is_keyless(Native native) noexcept:
    """Whether it is not the engine's, and has no keys or places them itself."""
    return native.whole == NULL and not native.keys_count
