"""See client.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.client.blocks cimport Block
from node.client.modes cimport Subscriptions, Tracked, Transaction, Watch
from node.client.output cimport Output, iovec
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.changes cimport Changes
from node.engine.keyspace.database cimport Keyspace
from node.engine.permissions cimport PermissionCache
from node.registry.command cimport Command
from node.resp.request cimport Parser


cpdef enum ReplyMode:  # CLIENT REPLY; SKIP_NEXT becomes SKIP for one command, then ON
    ON
    OFF
    SKIP_NEXT
    SKIP

cdef enum:  # the events of a socket that the loop waits for; hang-ups are always noticed
    READABLE = 1
    WRITABLE = 2


cdef class Client


cdef class HeldReplies:
    cdef public int64_t offset, since_ms
    cdef list clients
    cdef int writes  # replies that are not errors
    cdef bint is_released
    cdef bytes error


cdef class Host:
    cdef Clock clock
    cdef Counters stats
    cdef public object server
    cdef public size_t query_limit_bytes
    cdef list with_output, with_pushes, resumed
    cdef HeldReplies holding  # of this turn, or None
    cdef bint is_parked

    cdef int wake(self) except -1
    cdef int watch(self, Client client, int events) except -1
    cdef size_t send_at_once(self, Client client, iovec* parts, int count, bint with_next) except? 0
    cdef int disconnect(self, Client client, str reason) except -1


cdef struct HeldWrite:  # the reply to a write, in a client's held output
    uint64_t start
    size_t size
    bint is_error
    PyObject* replies  # the HeldReplies of its turn


cdef class Client:
    # Identity
    cdef readonly object id
    cdef public bytes address, local_address, name, lib_name, lib_version, user, password
    cdef public bint over_tls, authenticated
    cdef readonly PermissionCache permissions  # of a restricted user, else None
    cdef public int64_t created_ms, last_seen_ms  # steady time
    cdef public int64_t total_commands
    cdef public Command last_command
    # Its role
    cdef public bint is_replica, from_primary
    cdef public bint moves_slots  # another node's link for a slot migration: client limits do not apply
    cdef public bint is_loader  # replays a file: its commands are not counted, observed or propagated
    cdef public bint monitors
    cdef public object intercept, intercept_many, on_close
    # What it has asked for
    cdef readonly int protocol
    cdef public ReplyMode reply_mode
    cdef public bint readonly, asking, follows_redirects, imports, no_evict, no_touch
    cdef public Transaction transaction
    cdef public Watch watch
    cdef readonly Subscriptions subscriptions  # None rather than empty
    cdef public Tracked tracked
    cdef bint has_state  # a service may know it, and must be notified when it is gone
    # What a handler sees
    cdef readonly list databases
    cdef public Keyspace db
    cdef readonly Changes changes
    cdef public bytearray served
    cdef public int64_t now_ms
    cdef public int slot
    cdef int reply_version
    cdef readonly bint in_unit  # its command runs in a transaction, script or module, and must not block
    cdef bint in_script
    # Its progress
    cdef int depth  # how many of its commands are running, one inside the other
    cdef readonly Block blocked
    cdef list postponed  # the request to run again when it resumes
    cdef bint holds_reply  # the reply that ends the block belongs to a write in the durable mode
    cdef public bint closing  # no further request is run
    # Its connection
    cdef Host host
    cdef readonly bint is_connected
    cdef readonly int fd
    cdef readonly object socket  # None for a plain descriptor
    cdef object tls_owner
    cdef void* tls  # NULL unless OpenSSL is called directly
    cdef bint has_encrypted  # OpenSSL holds output that the socket has not accepted
    cdef int events
    cdef Parser parser
    cdef Buffer input
    cdef Output output, held
    cdef Buffer held_writes
    cdef size_t first_held_write
    cdef list deferred  # pushes that follow the running command's reply, or None
    cdef list on_sent  # or None
    cdef bint is_scheduled  # it is in one of the host's lists of clients to flush
    cdef bint is_paced, has_overflowed
    cdef int64_t soft_limit_since_ms

    cdef int write(self, const char* data, size_t size) except -1
    cdef int schedule(self) except -1
    cdef int push_bytes(self, const char* data, size_t size) except -1
    cpdef push(self, bytes message)
    cdef bint admits_reply(self) noexcept
    cdef int hold_write(self, size_t offset, size_t size, bint is_error) except -1
    cdef int release_held(self) except -1
    cdef void drop_held(self) noexcept
    cpdef int answer(self, bytes reply) except -1
    cpdef resume(self)
    cpdef size_t output_bytes(self) noexcept
    cpdef size_t pending_bytes(self) except? 0
    cdef bint is_over_output_limit(self) except -1
    cpdef bint check_output_limit(self) except -1
    cpdef close(self, str reason=*)
    cpdef close_after_reply(self)
