"""See client.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.clock cimport Clock
from node.base.counters cimport Counters
from node.client.blocks cimport Block
from node.client.guard cimport DataAccess, ReplyGuard
from node.client.held cimport HeldOutput, ReplyBatch
from node.client.modes cimport Tracked, Transaction
from node.client.output cimport Output, iovec
from node.client.queue cimport Queue
from node.client.topics cimport Interests, drop_interests
from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.changes cimport Changes
from node.engine.keyspace.database cimport Keyspace
from node.engine.permissions cimport PermissionCache
from node.resp.request cimport Parser


cpdef enum ReplyMode:  # CLIENT REPLY; SKIP_NEXT becomes SKIP for one command, then ON
    ON
    OFF
    SKIP_NEXT
    SKIP

cdef enum:  # the events of a socket that the loop waits for; hang-ups are noticed too
    READABLE = 1
    WRITABLE = 2
    MUTED = 4  # no event is reported for now, not even a hang-up


cdef struct ClientLoad:  # of a client on its worker, in one round of balancing: see node.net.worker_loops
    int64_t round
    int64_t busy_ns, waited_ns
    int rival  # the worker that it last waited for
    int64_t stays_until_ns, stay_ns


cdef class Client


cdef class ClientLoop:
    cdef Clock clock
    cdef Counters stats
    cdef public object server
    cdef public size_t query_limit_bytes
    cdef Queue replicas, with_output, with_pushes  # the clients to flush at the end of the turn, in this order
    cdef Queue resumed
    cdef Queue with_input  # the clients whose streams have events
    cdef Queue deferred  # what the workers have left to the main thread
    cdef ReplyBatch* holding  # of this turn, or NULL
    cdef ReplyBatch* held_reads  # likewise; a list, with the latest first
    cdef ReplyGuard guard
    cdef bint is_parked
    cdef readonly int number  # of its thread

    cdef void wake(self) noexcept nogil
    cdef void alert(self) noexcept nogil
    cdef int watch(self, Client client, int events) except -1 nogil
    cdef size_t send_at_once(self, Client client, iovec* parts, int count, bint with_next) except? 0 nogil
    cdef int disconnect(self, Client client, str reason) except -1 with gil


cdef class Client:
    # The fields are grouped by what guards them: see node/workers/README.md.

    # No lock: set before its first request, or by a thread that runs alone
    cdef readonly int64_t id
    cdef readonly list databases
    cdef readonly Changes changes
    cdef ClientLoop main_loop
    cdef ClientLoop worker  # the loop that polls its socket and has it in its queues
    cdef public bint is_replica, from_primary
    cdef public bint moves_slots  # another node's link for a slot migration: client limits do not apply
    cdef public bint is_loader  # replays a file: its commands are not counted, observed or propagated
    cdef public bint monitors
    cdef readonly bint is_link  # this node forwards requests on it, and its input is replies: see node.proxy.forwarding.link
    cdef public int64_t origin_id  # for the far end of a link: the ID of the client whose requests it runs; else 0
    cdef public object proxy  # its `Forwarder` (node.dispatch.checks) if it came by a proxy port; else None
    cdef public object intercept, intercept_many, on_close
    cdef bint has_stream  # as its `socket`, and no descriptor: see node.net.streams
    cdef object tls_owner

    # No lock: only the thread that serves it uses these. While it is blocked, that is whoever holds the node's lock.
    cdef public Keyspace db
    cdef public bytearray served
    cdef public int64_t now_ms
    cdef public int slot
    cdef int reply_version
    cdef readonly bint in_unit  # its command runs in a transaction, script or module, and must not block
    cdef bint in_script
    cdef readonly bint has_admitted_keys  # the call being routed names only keys that were routed here with its script
    cdef bint in_reserved_unit  # which passed its checks when it was reserved: see node.dispatch.reservations
    cdef bint has_restored_in_script  # so its scripts wait for memory as RESTORE does
    cdef PyObject* command  # its last, or NULL
    cdef public int64_t total_commands
    cdef public ReplyMode reply_mode
    cdef public bint readonly, asking, follows_redirects, imports, no_evict, no_touch
    cdef Transaction* transaction  # or NULL
    cdef bint has_written  # since its output was last empty: see node.client.pacing
    cdef bint holds_reply  # the reply that ends the block belongs to a write in the durable mode
    cdef DataAccess blocked_access  # this and the next three: see node.dispatch.holding
    cdef int blocked_slot
    cdef int64_t shown_offset
    cdef int64_t received_ms  # a time after the requests that are being served arrived; 0: not read yet
    cdef Parser parser
    cdef Buffer input
    cdef ClientLoad load

    # The node's lock to write. The thread that serves it reads them without, since no other writes them meanwhile.
    cdef public bytes address, local_address, name, lib_name, lib_version, user, password_hash
    cdef public bint over_tls, authenticated
    cdef public bytes plain_password  # in a cluster, to log in at other nodes on its behalf; or None
    cdef readonly PermissionCache permissions  # of a restricted user, else None
    cdef readonly int protocol
    cdef readonly bint is_subscribed
    cdef public Tracked tracked
    cdef int depth  # how many of its commands are running, one inside the other
    cdef PyObject* block  # while it is blocked, one of the next three; else NULL
    cdef Block python_block, key_block, replica_block
    cdef list postponed  # the request to run again when it resumes
    cdef bint is_postponed_by_snapshot
    cdef public bint closing  # no further request is run
    cdef readonly bint is_connected
    cdef readonly int fd
    cdef readonly object socket  # None for a plain descriptor
    cdef void* tls  # NULL unless OpenSSL is called directly

    # The node's lock: any worker may push to a client, touch its watched keys or resume it
    cdef public int64_t created_ms, last_seen_ms  # steady time
    cdef public bint watches_remotely, blocks_remotely  # at another node
    cdef Interests watched  # keys
    cdef bint is_touched  # one of them has changed; it then watches none
    cdef int touched_slot  # of that key
    cdef Interests[3] subscriptions  # by Kind
    cdef Interests interests  # all others
    cdef bint has_state  # a service may know it, and must be notified when it is gone
    cdef int deferral  # why the main thread has to serve it next (`ExclusiveReason`); 0: it does not
    cdef bint is_stopped  # its worker has to resume it before it serves its events
    cdef str close_reason  # not None: the main thread has to close it
    cdef bint has_unread  # TLS holds input of which the socket knows nothing
    cdef bint has_encrypted  # OpenSSL holds output that the socket has not accepted
    cdef int events
    cdef Output output
    cdef readonly size_t behind_bytes  # wait for a replica in the buffer that all share: see node.replication.sender
    cdef bint needs_refill  # the next of them are ready to follow its output
    cdef HeldOutput held
    cdef Buffer pending_pushes  # they follow the running command's reply
    cdef list on_sent  # or None
    cdef list paused_links  # that wait for it to read its replies (node.client.pacing); or None
    cdef bint is_scheduled  # it is in one of its worker's queues of clients to flush
    cdef bint is_paced, has_overflowed
    cdef int64_t soft_limit_since_ms
    cdef uint64_t checked_bytes  # had been sent when its output limit was last checked

    cdef void write(self, const char* data, size_t size) noexcept nogil
    cdef size_t take_replies(self, const char* data, size_t size) except? 0 nogil
    cdef void schedule(self) noexcept nogil
    cdef void push_bytes(self, const char* data, size_t size) noexcept nogil
    cdef void refuse_reply(self, const char* reply, size_t size) noexcept with gil
    cdef bint admits_reply(self) noexcept nogil
    cdef bint admits_answer(self, size_t size, bint is_error) noexcept nogil
    cdef void answer(self, const char* reply, size_t size) noexcept nogil
    cdef void hold_write(self, size_t offset, size_t size, bint is_error) noexcept nogil
    cdef void hold_read(self, size_t offset, size_t size, int64_t shown_offset) noexcept nogil
    cdef void end_transaction(self) noexcept nogil
    cdef void leave_topics(self) noexcept nogil
    cdef void alert_worker(self) noexcept nogil
    cdef void defer(self, int reason) noexcept nogil
    cdef void proceed(self) noexcept nogil
    cpdef size_t pending_bytes(self) except? 0
    cdef bint is_over_output_limit(self) except -1 with gil
    cdef int enforce_output_limit(self) except -1 nogil
    cpdef close(self, str reason=*)
    cpdef close_after_reply(self)

    cdef inline size_t unsent_bytes(self) noexcept nogil:
        return self.output.size + self.held.output.size + self.has_encrypted

    cdef inline bint is_proxied(self) noexcept nogil:
        """Whether the proxy must be told when it is gone."""
        return self.is_link or self.proxy is not None

    cdef inline bint is_holding(self) noexcept nogil:
        return self.held.writes.size != 0

    cdef inline void review_writes(self) noexcept nogil:
        """Call between requests. Forgets its writes if all replies have left."""
        self.has_written = self.has_written and (self.unsent_bytes() or self.is_holding())

    cdef inline Output* open_output(self) noexcept nogil:
        """Where the replies of a client that is connected are appended."""
        self.schedule()
        return &self.held.output if self.is_holding() else &self.output

    cdef inline void unwatch(self) noexcept nogil:
        self.is_touched = self.watches_remotely = False
        if self.watched.count:
            drop_interests(&self.watched)
