"""See modes.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.spliced cimport Run, Spliced
from node.engine.request cimport Request


cdef enum:
    NO_SLOT = -1


cpdef enum Kind:  # of a subscription
    CHANNEL
    PATTERN
    SHARD_CHANNEL


cdef struct Transaction:  # the requests queued since MULTI
    Spliced encoded
    Buffer commands  # the address of each request's Command
    bint is_broken  # a request was rejected: EXEC will run nothing
    PyObject* selected  # the database of the last queued SELECT, or NULL
    size_t size_bytes  # of all arguments
    int any_flags, all_flags  # that at least one request has; that all have
    bint has_script
    bint has_undeclared_script  # one that may write, but has no flags to say so
    int slot  # of the first key, in a cluster; NO_SLOT: none
    bint is_cross_slot
    bint ignores_watch  # it only frames one command of a proxy's client, whose WATCH goes on
    bint was_reserved  # see node.dispatch.reservations
    # With worker threads: see node.dispatch.lock_set
    Buffer slots
    bint runs_alone


cdef struct Cursor:  # in a transaction's requests; all zeros: before the first
    Run rest
    size_t runs  # that have been begun


cdef inline size_t queued_count(const Transaction* transaction) noexcept nogil:
    return transaction.commands.size // sizeof(PyObject*)


cdef inline PyObject* queued_command(const Transaction* transaction, size_t index) noexcept nogil:
    return (<PyObject**> transaction.commands.start)[index]


cdef Transaction* new_transaction() noexcept nogil
cdef void free_transaction(Transaction* transaction) noexcept nogil
cdef Run read_queued(const Transaction* transaction, Cursor* cursor, Request request) noexcept nogil
cdef list requests_of(const Transaction* transaction)


cdef class Tracked:
    cdef public int64_t redirect_id
    cdef public bint broadcasts, opts_in, opts_out, no_loop, caching, is_broken
    cdef public list prefixes

    cdef inline bint tracks_reads(self) noexcept nogil:
        """Whether the keys that the client reads now are remembered."""
        return not self.broadcasts and (self.caching if self.opts_in else not (self.opts_out and self.caching))
