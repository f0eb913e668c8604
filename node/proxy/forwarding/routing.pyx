# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Decides where a request on a proxy port runs: here, at its slot's owner, or by way of `node.proxy.sessions.session`.

A client's requests must take effect in order. So one runs here at once only if no reply is awaited. Otherwise it is queued for a
link, even to this node, and request_order.pyx decides when it leaves. A request without a slot stalls (reply_order.pyx): it
may change what links the client needs, or depend on all that came before.
"""

from libc.string cimport memset, strcmp, strlen

from node.base.atomics cimport peek_int
from node.base.borrowed cimport bytearray_data, bytes_data, bytes_len
from node.base.parallel cimport ensure_node_lock
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT, Transaction, queued_count
from node.client.pacing cimport wait_for_reader, wait_if_paused
from node.client.table cimport ClientTable
from node.dispatch.checks cimport ADMITTED, BLOCKED, QUEUED, REJECTED, SERVED, TAKEN, needs_one_shard
from node.engine.core.buffer cimport append
from node.engine.core.blob cimport SHARED_BYTES_MIN
from node.engine.core.crc16 cimport tag_of
from node.engine.core.spliced cimport run_at, spliced_bytes
from node.engine.request cimport LARGE_BYTES
from node.net.streams cimport Stream
from node.proxy.forwarding.link cimport Link, add_sent, give_back, has_backlog, new_sent
from node.proxy.forwarding.reply_order cimport Place
from node.registry.command cimport (
    ANYWHERE, AT_ONCE, BLOCKING, EXEC, MAY_REPLICATE, ONE_NODE, READONLY, SESSION, SPLIT_PAIRS, SUBSCRIPTION, WATCH, WRITE,
)

from node.base.errors import CommandError


cdef enum:
    AWAITED_BYTES = 256  # about what is kept for each awaited reply
    SENT_BYTES_MAX = 4 << 20  # for one client
    KEY_BYTES = 128  # about the memory for each key of a request that is split
    OBJECT_BYTES = 48  # that an argument takes more in Python
    PATIENCES_PER_TIMEOUT = 10
    PATIENCE_MS_MIN = 500
    COPIES = 3  # of a request that is split or waits for a link, at most

cdef const char* _BROKEN = b"-EXECABORT Transaction discarded because of previous errors.\r\n"


def slot_tag(int slot):
    """A short key of that slot."""
    return <bytes> tag_of(slot)


cdef class WrittenSlots:
    """The base of `node.proxy.sessions.pending_writes.PendingWrites`. Bitmaps are those of `gossip.slots.SlotSet`."""

    def add(self, int slot):
        self.mark(slot)

    def add_all(self):
        memset(self._bits, 255, BITMAP_BYTES)

    def clear(self):
        memset(self._bits, 0, BITMAP_BYTES)

    def bitmap(self):
        return (<char*> self._bits)[:BITMAP_BYTES]

    def has_any(self, const uint8_t* bitmap):
        cdef uint8_t common = 0
        cdef int at
        for at in range(BITMAP_BYTES):
            common |= self._bits[at] & bitmap[at]
        return common != 0


cdef class EncodedRequests:
    """The base of `node.proxy.peers.requests.InternalRequests`, with what is read without the GIL."""

    cdef int64_t patience_ms(self, int64_t wanted_ms) noexcept nogil:
        """How long a request may keep its reservations or fences while it waits for another node."""
        return max(self.timeout_ms // PATIENCES_PER_TIMEOUT, min(wanted_ms, self.timeout_ms), <int64_t> PATIENCE_MS_MIN)

    def usual_patience_ms(self):
        return self.patience_ms(0)


cdef class Routing(ReplyOrder):
    """The base of `Session`, which has the methods that are called with the GIL.

    `pool` has the client's links, unless `is_stale`.
    """

    def __init__(
        self, Client client not None, ClientTable clients not None, Owners owners not None, EncodedRequests requests not None
    ):
        self.client, self._clients, self._owners, self.requests, self.is_stale = client, clients, owners, requests, True

    @property
    def written(self):
        return <object> self._written_slots()

    def transit_bytes(self):
        """The memory of requests on links, and of their replies so far. `Client.output_bytes` has the frames of paused links."""
        cdef Link link
        cdef size_t size = self.awaited * AWAITED_BYTES + self.sent_bytes + self._kept_bytes
        size += 0 if self._scatter is None else self._scatter.buffers.replies.size
        for link in () if self.pool is None else self.pool.links.values():
            size += 0 if link._is_paused else link.pending_bytes()
            size += (<Stream> link.socket)._inbox.size if link.has_stream else 0
        return size

    cdef PyObject* _written_slots(self) except NULL nogil:
        """A client that only reads needs none."""
        if self._written is None:
            ensure_node_lock()
            with gil:
                self._written = self.new_written()
        return <PyObject*> self._written

    cdef bint skips_tracking(self) noexcept nogil:
        return _skips_tracking(self.client)

    def spans_slots(self):
        """Whether the client's transactions may span slots."""
        return self.requests.may_span_slots

    cdef int admit(self, Call call) except -1 nogil:
        cdef int slot, route = call.command.route
        if self.client.tracked is not None and (call.command.has_keys or call.command.identity == EXEC):
            ensure_node_lock()
            self.tracked_requests += 1
        if self.client.transaction != NULL:
            return self._admit_in_transaction(call)
        if route == AT_ONCE:
            return ADMITTED
        call.locate_keys()
        slot = _slot_of(call)
        if slot != NO_SLOT and not call.is_cross_slot and route < SUBSCRIPTION:
            return self._route(call, slot)
        if route < SUBSCRIPTION and (call.db.policy.is_one_shard if call.is_cross_slot else needs_one_shard(call)):
            return _route_whole(self, call, max(slot, 0), call.is_cross_slot and not call.command.is_split())
        ensure_node_lock()
        if route == SUBSCRIPTION:
            return self.stall(call) if self.awaited and not self._is_subscribing() else ADMITTED
        if self.awaited:
            return self.stall(call)
        if route == WATCH or call.command.is_split():
            return self._coordinate(call)
        self.is_stale = True
        return self._serve_in_session(call) if call.is_cross_slot or route >= SESSION else ADMITTED

    cdef bint _is_subscribing(self) except -1 with gil:
        return self.relays.are_changing()

    cdef inline bint _is_served(self, int slot) noexcept nogil:
        return bytearray_data(self.client.served)[slot] == SERVED

    cdef int _admit_in_transaction(self, Call call) except -1 nogil:
        cdef const Transaction* transaction = self.client.transaction
        cdef int route = call.command.route
        if call.command.is_queued:
            call.locate_keys()
            if route == AT_ONCE or route == ANYWHERE:
                return QUEUED
            if (call.command.has_keys or _slot_of(call) != NO_SLOT) and not call.is_cross_slot and route <= SESSION:  # or malformed
                return QUEUED
            if route <= SESSION and (call.db.policy.is_one_shard if call.is_cross_slot else needs_one_shard(call)):
                if not call.command.is_split():  # else EXEC counts
                    call.db.policy.add_one_shard_request()
                return QUEUED
        ensure_node_lock()
        if not call.command.is_queued and self.awaited and self.is_exclusive:  # the transaction's end must not overtake WATCH
            return self.stall(call)
        if not call.command.is_queued and call.command.identity != EXEC:
            if self.awaited and route >= SESSION:
                return self.stall(call)
            return self._serve_in_session(call) if route in (SESSION, ONE_NODE) else ADMITTED
        if call.command.is_queued:
            return QUEUED if call.command.is_split() and self.requests.may_span_slots else self._serve_in_session(call)
        if transaction.is_broken:
            call.reply(_BROKEN, strlen(_BROKEN))
            self.client.end_transaction()
            return TAKEN
        if (transaction.is_cross_slot and not call.db.policy.is_one_shard) or self.client.watches_remotely:
            return self.stall(call) if self.awaited else self._coordinate(call)
        self._end_watch()
        if transaction.is_cross_slot:
            return _route_whole(self, call, transaction.slot, not self.requests.may_span_slots)
        return self._route(call, transaction.slot if transaction.slot != NO_SLOT else max(self.client.db.only_slot, 0))

    cdef int _end_watch(self) except -1 nogil:
        """UNWATCH and DISCARD run here, and the links learn of them only when it matters."""
        if self.watch is not None and not self.client.watches_remotely:
            with gil:
                self.watch.end()
                self.watch = None
        return 0

    cdef int _route(self, Call call, int slot) except -1 nogil:
        cdef bint blocks = _may_block(call)
        if blocks and self.has_hung_up and call.command.flags & WRITE:
            return self._drop_rest()
        if self._is_served(slot) and not peek_int(&self.awaited):
            return self._run_here(call, slot)
        ensure_node_lock()
        if self.awaited and (self.is_exclusive or self._is_full() or blocks):  # a hang-up ends a blocked client at once
            return self.stall(call)
        if _is_write(call) and wait_if_paused(self._clients, self.client):
            return BLOCKED
        cdef size_t size = call.request_bytes if self.client.transaction == NULL else spliced_bytes(&self.client.transaction.encoded)
        if size > LARGE_BYTES and not call.has_memory(COPIES * size if self._link_for(slot) == NULL else size + size // 2):
            return REJECTED
        self.is_exclusive = self.client.blocks_remotely = blocks
        cdef Sent* sent = self._take(call)
        sent.slot = slot
        self.sent_bytes += sent.request.size
        add_sent(&self.unsent, sent)
        return TAKEN

    cdef inline int _run_here(self, Call call, int slot) except -1 nogil:
        if _is_write(call):
            (<WrittenSlots> self._written_slots()).mark(slot)
        return ADMITTED

    cdef int _drop_rest(self) except -1 nogil:
        """A blocking pop that begins late could take an element that was pushed after its client had gone."""
        ensure_node_lock()
        with gil:
            self.client.close_after_reply()
        return TAKEN

    cdef inline bint _is_full(self) noexcept nogil:
        return self.awaited >= AWAITED_MAX or self.sent_bytes >= SENT_BYTES_MAX

    cdef PyObject* _link_for(self, int slot) except? NULL nogil:
        """NULL if none is ready."""
        if self.is_stale:
            with gil:
                self.choose_pool()
        return self.pool.link_for(slot)

    cdef int _send(self, Sent* sent, PyObject* link) except -1 nogil:
        """Sends a request on a link. Without one, the session has to find the owner."""
        sent.number = self.sent_count
        self.sent_count += 1
        self.on_links += 1
        self._owners.forwarded_count += 1
        if link == NULL:
            with gil:
                return give_back(sent, [])
        if sent.is_write:
            (<WrittenSlots> self._written_slots()).mark(sent.slot)
        (<Link> link).forward(sent)
        return 0

    cdef int _coordinate(self, Call call) except -1 nogil:
        """Passes WATCH, EXEC or a command that is split to `node.proxy.sessions.scatter`. No reply may be awaited."""
        cdef const Transaction* transaction = self.client.transaction
        if transaction == NULL and call.command.route == SPLIT_PAIRS and not call.argc % 2:
            with gil:
                call.fail(b"ERR wrong number of arguments for '%b' command" % call.command.title)
            return REJECTED
        if has_backlog(self.client):
            self.stall(call)
            with gil:
                wait_for_reader(self.client, self)
            return BLOCKED
        cdef bint is_write = _is_write(call)
        if is_write and wait_if_paused(self._clients, self.client):
            return BLOCKED
        if not call.has_memory(
            <size_t> call.key_count * KEY_BYTES + COPIES * call.size_on_wire() if transaction == NULL
            else queued_count(transaction) * KEY_BYTES + COPIES * transaction.size_bytes
        ):
            return REJECTED
        self._end_watch()
        if self._scatter is None:
            with gil:
                self._scatter = self.new_scatter()
        self._scatter.open()
        if transaction == NULL:
            self._scatter.add_request(call)
        if (transaction != NULL or call.command.route == WATCH) and self._plan(call) == REJECTED:
            return REJECTED
        self.writes_in_rounds, self.is_exclusive = is_write, True
        self._scatter.begin(self.reserve(call), is_write)
        return TAKEN

    cdef int _plan(self, Call call) except -1 with gil:
        """For WATCH and EXEC: see `node.proxy.sessions.transactions`."""
        cdef const Transaction* transaction = self.client.transaction
        try:
            if transaction == NULL:
                self.plan_watch(self._scatter)
            else:
                self._scatter.add_transaction(call)
                self.plan_exec(self._scatter, None if transaction.is_cross_slot else transaction.slot)
                self.client.end_transaction()
        except CommandError as refused:
            self._scatter.clear()
            call.fail(refused.text)
            return REJECTED
        return ADMITTED

    def try_resume(self):
        """Ends the wait for the client to read, as for a paused link."""
        if has_backlog(self.client):
            return False
        self.end_stall()
        return True

    def pending_bytes(self):
        return 0

    cdef Sent* _take(self, Call call) noexcept nogil:
        """Encodes the request, or for EXEC the transaction, which it ends."""
        cdef const Transaction* transaction = self.client.transaction
        cdef Sent* sent = new_sent()
        cdef size_t end, run = 0
        sent.is_write, sent.blocks = _is_write(call), _may_block(call)
        if _skips_tracking(self.client) and not call.command.flags & WRITE:
            append(&sent.request, bytes_data(self.requests.untracked), bytes_len(self.requests.untracked))
            sent.reply_count = 1
        if transaction == NULL:
            call.encode(&sent.request)
            sent.reply_count += 1
            sent.key = call.locate(call.keys()[0]).hashed if call.key_count == 1 and not call.command.uses_database else 0
        else:
            append(&sent.request, bytes_data(self.requests.multi), bytes_len(self.requests.multi))
            end = sent.request.size + spliced_bytes(&transaction.encoded)
            while sent.request.size < end:
                queued = run_at(&transaction.encoded, run)
                if queued.size:
                    append(&sent.request, queued.start, queued.size)
                run += 1
            append(&sent.request, bytes_data(self.requests.exec), bytes_len(self.requests.exec))
            sent.reply_count += queued_count(transaction) + 2
            self.client.end_transaction()
        sent.place = self.reserve(call)
        return sent

    cdef int _serve_in_session(self, Call call) except -1 with gil:
        self.client.has_state = True  # a handler may run the command by itself
        try:
            work, runs_here = self.serve(call.command, call.arguments())
        except CommandError as refused:
            call.fail(refused.text)
            return REJECTED
        if work is not None:
            if call.request_bytes > SHARED_BYTES_MIN:
                self.keep(call.request_bytes + call.argc * OBJECT_BYTES)
            self.start(work, self.exclusive_place(call))
        return ADMITTED if runs_here else TAKEN

    cpdef exclusive_place(self, Call call):
        cdef Place place = Place.__new__(Place)
        place.batch, self.is_exclusive = self.reserve(call), True
        return place


cdef int _route_whole(Routing session, Call call, int slot, bint is_counted) except -1 nogil:
    """With `cluster-one-shard`, routes a request by any slot. `is_counted`: a cluster of shards would refuse it."""
    cdef int verdict = session._route(call, slot)
    if is_counted and call.client.block == NULL:  # else it has stalled, and begins again
        call.db.policy.add_one_shard_request()
    return verdict


cdef inline bint _skips_tracking(Client client) noexcept nogil:
    """Whether CLIENT CACHING NO must precede the current request on a link: see `node.proxy.sessions.tracking`."""
    return client.tracked is not None and not client.tracked.broadcasts and not client.tracked.tracks_reads()


cdef inline bint _is_write(Call call) noexcept nogil:
    """For EXEC, whether its transaction may write."""
    cdef const Transaction* transaction = call.client.transaction
    if transaction != NULL:
        return transaction.has_script or transaction.any_flags & (WRITE | MAY_REPLICATE)
    return call.command.flags & (WRITE | MAY_REPLICATE) or (call.command.runs_script and not call.command.flags & READONLY)


cdef inline bint _may_block(Call call) noexcept nogil:
    """Reads of streams and time series block only if they are asked to."""
    cdef const char* name = bytes_data(call.command.name)
    cdef int arg
    if not call.command.flags & BLOCKING:
        return False
    if strcmp(name, b"XREAD") and strcmp(name, b"XREADGROUP") and strcmp(name, b"TS.READ"):
        return True
    for arg in range(1, call.argc):
        if call.arg_is(arg, b"block"):
            return True
    return False


cdef inline int _slot_of(Call call) noexcept nogil:
    """Returns the slot to route a request by, after `locate_keys`.

    Scripts without keys all run at one primary, as a single server has one cache of scripts.

    So does a write that is too malformed to have keys, or a module's that has none: a replica would answer READONLY.
    """
    if call.slot != NO_SLOT:
        return call.slot
    if call.command.flags & WRITE and (call.command.has_keys or (call.command.uses_database and call.command.route == ANYWHERE)):
        return 0
    return 0 if call.command.runs_script else NO_SLOT
