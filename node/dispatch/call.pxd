"""See call.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.client.client cimport Client
from node.engine.core.buffer cimport Buffer
from node.engine.core.spliced cimport Run, Spliced
from node.engine.request cimport Request
from node.registry.command cimport Command, CommandIndex, ServerHandler

cdef enum:
    PREFETCHED_MAX = 16
    PIPELINE_BYTES = 128  # this much input is taken to be a pipeline
    NOT_LOCATED = -1


cdef class Call(Request):
    cdef PyObject* dispatcher
    cdef Client client  # borrowed, like `command`: assign only with `borrow_client` and `borrow_command`
    cdef Command command  # None between commands
    # The request as it was received
    cdef const char* encoded  # NULL unless it is canonical
    cdef size_t request_bytes  # 0: not known
    cdef size_t queued_bytes  # for EXEC: those of the whole transaction
    cdef int deferral  # not 0: a worker may not run it now; the result of `LockSet.acquire`
    # Its keys
    cdef Buffer _keys
    cdef int key_count  # or NOT_LOCATED
    cdef int slot  # of the first key, or NO_SLOT
    cdef bint is_cross_slot
    # Its reply
    cdef Buffer _shared  # a `Splice` for each long string that it refers to
    cdef size_t _shared_bytes
    # The requests that follow it
    cdef int[PREFETCHED_MAX] _next_slots
    cdef uint64_t[PREFETCHED_MAX] _next_hashes
    cdef int _prefetched_arg, _prefetched, _next
    cdef int _peeked_only_slot  # of the database that was selected when they were located
    cdef bint was_peeked  # this request is number `_next - 1` among them
    cdef bint has_peeked  # at them, but not prefetched their keys: a worker first locks their slots
    # The run of requests that is being timed: see observers.pyx
    cdef PyObject* repeated
    cdef int repeats
    cdef int64_t repeats_since_ns
    cdef int64_t uncounted  # commands that a worker has not added to the statistics yet
    cdef int64_t carried_ns  # not yet counted for a slot

    cdef int read_next(self, CommandIndex commands, const char* data, size_t size) except -1 nogil
    cdef int _peek(self, CommandIndex commands, const char* data, size_t size) except -1 nogil
    cdef void prefetch_next(self) noexcept nogil
    cdef int use_args(self, list arguments) except -1
    cdef void prepare(self, Command command) noexcept nogil
    cdef int locate_keys(self) except -1 nogil
    cdef int _ask_for_keys(self) except -1 with gil
    cdef void _add_key(self, int arg) noexcept nogil
    cdef size_t size_on_wire(self) noexcept nogil
    cdef void encode(self, Buffer* into) noexcept nogil
    cdef void share(self, Spliced* into) noexcept nogil
    cdef int fail(self, bytes error) except -1
    cdef void reply_with_error(self) noexcept nogil
    cdef int reply_bytes(self, bytes reply) except -1
    cdef bytes take_reply(self)
    cdef bint _may_queue(self, size_t size) noexcept nogil
    cdef Run _run(self, size_t index) noexcept nogil
    cdef int commit(self, bint may_send) except -1 nogil

    cdef inline bint will_peek(self, size_t size) noexcept nogil:
        """Whether `read_next` begins a batch of pipelined requests, with this much input."""
        return self._next == self._prefetched and size >= PIPELINE_BYTES and not self.client.parser.scanned

    cdef inline PyObject* addressed_db(self) noexcept nogil:
        """The database in which the client's next request will run: a queued SELECT counts."""
        if self.client.transaction != NULL and self.client.transaction.selected != NULL:
            return self.client.transaction.selected
        return <PyObject*> self.client.db

    cdef inline const int* keys(self) noexcept nogil:
        """After `locate_keys`: the indexes of the arguments that are keys."""
        return <const int*> self._keys.start

    cdef inline size_t reply_end(self) noexcept nogil:
        """The size of all replies that the client has not been given yet."""
        return self.out_bytes + self._shared_bytes


cdef extern from * nogil:
    """
    #define shoal_borrow_client(call, value) ((call)->client = (value))
    #define shoal_borrow_command(call, value) ((call)->command = (value))
    """
    void borrow_client "shoal_borrow_client"(Call call, Client client)
    void borrow_command "shoal_borrow_command"(Call call, Command command)


# Runs a command, and writes its reply or sets its error. One that uses Python is declared `with gil`, and may raise
# CommandError.
ctypedef int (*Serve)(Call call) except -1 nogil

cdef ServerHandler server_handler(Serve run)
cdef void encode_args(Buffer* into, const char** argv, const size_t* sizes, int argc) noexcept nogil
cdef void append_length(Buffer* into, char kind, size_t length) noexcept nogil
cdef void append_bulk(Buffer* into, const char* data, size_t size) noexcept nogil
