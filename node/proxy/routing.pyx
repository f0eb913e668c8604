# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Decides where a request on a proxy port runs: here, at its slot's owner, or by way of `node.proxy.session`.

A client's requests for one slot must run in order. They do while they use one link. So a request stalls (order.pyx) if
the routes have changed since the earlier ones left. So does one without a slot,
which may change what links the client needs, or depend on all that came before.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memset, strlen

from node.base.atomics cimport peek_int
from node.base.borrowed cimport bytes_in, item_at, length_of, size_of, text_of
from node.base.parallel cimport lock_node
from node.client.modes cimport NO_SLOT, Transaction, queued_count
from node.dispatch.call cimport Call, append_bulk, append_length
from node.dispatch.checks cimport ADMITTED, QUEUED, REJECTED, SERVED, TAKEN
from node.engine.core.buffer cimport append
from node.engine.core.crc16 cimport tag_of
from node.engine.core.spliced cimport run_at, spliced_bytes
from node.engine.keyspace.slots cimport SLOTS
from node.proxy.link cimport Link, Sent, give_back, new_sent
from node.proxy.order cimport COUNTS, FIRST, VALUES, Join, Place, ReplyOrder
from node.registry.command cimport (
    ALWAYS_SESSION, ANYWHERE, AT_ONCE, BLOCKING, EXEC, MAY_REPLICATE, READONLY, SESSION, SPLIT_PAIRS, SPLIT_VALUES, WATCH, WRITE,
)

from functools import partial

from node.base.errors import CommandError


cdef enum:
    AWAITED_MAX = 1024  # for one client, like the next
    SENT_BYTES_MAX = 4 << 20
    BITMAP_BYTES = 2048  # a bit for each slot
    PART_BYTES = 512  # about the memory for each key of a request that is split

cdef const char* _BROKEN = b"-EXECABORT Transaction discarded because of previous errors.\r\n"


def slot_tag(int slot):
    """A short key of that slot."""
    return <bytes> tag_of(slot)


cdef class Owners:
    """The number of each slot's owner; 0 if it has none that can be reached. A subclass assigns them."""

    cdef uint16_t[SLOTS] _numbers
    cdef public uint64_t version  # of the routes
    cdef public Py_ssize_t forwarded_count

    def assign(self, int first, int last, uint16_t number):
        for slot in range(first, last + 1):
            self._numbers[slot] = number

    def number_of(self, int slot):
        return self._numbers[slot]


cdef class NumberedLinks:
    """Caches a pool's links by the numbers of `Owners`. A subclass has `ready_for(slot)`."""

    cdef list _numbered
    cdef uint64_t _version

    def __cinit__(self):
        self._numbered = []

    def clear_cache(self):
        self._numbered = []

    cdef PyObject* link_for(self, Owners owners, int slot) except? NULL nogil:
        """NULL if none is ready."""
        cdef int number = owners._numbers[slot]
        cdef PyObject* link = <PyObject*> None
        if self._version == owners.version and number < length_of(self._numbered):
            link = item_at(self._numbered, number)
        return link if link != <PyObject*> None and not (<Link> link).closing else self._look_up(owners, slot)

    cdef PyObject* _look_up(self, Owners owners, int slot) except? NULL with gil:
        link = self.ready_for(slot)
        if self._version != owners.version:
            self._version, self._numbered = owners.version, []
        self._numbered += [None] * (owners._numbers[slot] + 1 - len(self._numbered))
        self._numbered[owners._numbers[slot]] = link
        return NULL if link is None else <PyObject*> link


cdef class WrittenSlots:
    """The base of `node.proxy.waiting.PendingWrites`. Bitmaps are those of `gossip.slots.SlotSet`."""

    cdef uint8_t[BITMAP_BYTES] _bits

    cdef inline void mark(self, int slot) noexcept nogil:
        self._bits[slot >> 3] |= 1 << (slot & 7)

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


cdef class Routing(ReplyOrder):
    """The base of `Session`, which has the methods that are called with the GIL.

    `pool` has the client's links, unless `is_stale`.
    """

    cdef Owners _owners
    cdef bytes _multi, _exec  # encoded
    cdef uint64_t _version  # of the routes by which the awaited requests left
    cdef public NumberedLinks pool
    cdef readonly WrittenSlots written
    cdef public bint is_stale
    cdef public bint has_hung_up  # the event loop has seen the end of the client's input
    cdef bint _has_opened  # links for the request that is to be split
    cdef public int watched_slot

    def __init__(self, client, clients, Owners owners not None, WrittenSlots written not None, requests):
        super().__init__(client, clients)
        self._multi, self._exec = requests.multi, requests.exec
        self._owners, self.written, self.is_stale, self.client.has_state = owners, written, True, True

    @property
    def is_watching(self):
        return self._watches_here() or self.client.watches_remotely

    @property
    def is_in_watched_slot(self):
        """Whether the open transaction keeps to it."""
        cdef const Transaction* transaction = self.client.transaction
        return not transaction.is_cross_slot and transaction.slot in (NO_SLOT, self.watched_slot)

    cdef int admit(self, Call call) except -1 nogil:
        cdef int slot, route = call.command.route
        if self.client.transaction != NULL:
            return self._admit_in_transaction(call)
        if route == AT_ONCE:
            return ADMITTED
        call.locate_keys()
        slot = _slot_of(call)
        if slot != NO_SLOT and not call.is_cross_slot and route < ALWAYS_SESSION:
            return self._route(call, slot)
        lock_node()
        if call.is_cross_slot and SPLIT_VALUES <= route <= SPLIT_PAIRS:
            return self._split(call, route)
        if self.awaited:
            return self.stall(call)
        if route == WATCH and not call.is_cross_slot and self._may_watch_here(slot):
            self.watched_slot = slot
            return ADMITTED
        self.is_stale = True
        return self._serve_in_session(call) if call.is_cross_slot or route >= SESSION else ADMITTED

    cdef inline bint _is_served(self, int slot) noexcept nogil:
        return bytes_in(self.client.served)[slot] == SERVED

    cdef inline bint _watches_here(self) noexcept nogil:
        return self.client.watched.count or self.client.is_touched

    cdef bint _may_watch_here(self, int slot) noexcept nogil:
        return self._is_served(slot) and not self.client.watches_remotely and (slot == self.watched_slot or not self._watches_here())

    cdef int _admit_in_transaction(self, Call call) except -1 nogil:
        cdef const Transaction* transaction = self.client.transaction
        cdef int route = call.command.route, slot
        if call.command.is_queued:
            call.locate_keys()
            if route == AT_ONCE or route == ANYWHERE or (_slot_of(call) != NO_SLOT and not call.is_cross_slot and route <= SESSION):
                return QUEUED
        lock_node()
        if not call.command.is_queued and self.awaited and (self.is_exclusive or self.client.watches_remotely):
            return self.stall(call)  # the transaction's end must not overtake WATCH, and may close its link
        if not call.command.is_queued and call.command.identity != EXEC:
            if self.awaited and route >= SESSION:
                return self.stall(call)
            return self._serve_in_session(call) if route == SESSION else ADMITTED
        if call.command.is_queued:
            return self._serve_in_session(call)
        if transaction.is_broken:
            call.reply(_BROKEN, strlen(_BROKEN))
            self.client.end_transaction()
            return TAKEN
        cdef bint watches = self._watches_here() or self.client.watches_remotely
        slot = transaction.slot if transaction.slot != NO_SLOT else self.watched_slot if watches else 0
        if self._watches_here() and slot == self.watched_slot and (self.client.watches_remotely or not self._is_served(slot)):
            call.reply_null_array()  # the slot has moved, and its keys are no longer watched
            self.client.end_transaction()
            return TAKEN
        if transaction.is_cross_slot or self.client.watches_remotely or (watches and slot != self.watched_slot):
            return self.stall(call) if self.awaited else self._serve_in_session(call)
        return self._route(call, slot)

    cdef int _route(self, Call call, int slot) except -1 nogil:
        cdef bint is_served = self._is_served(slot), blocks = call.command.flags & BLOCKING
        if blocks and self.has_hung_up and call.command.flags & WRITE:
            return self._drop_rest()
        if is_served and not peek_int(&self.awaited):
            return self._run_here(call, slot)
        lock_node()
        if self._must_wait() or (blocks and self.awaited):  # a hang-up ends a blocked client at once
            return self.stall(call)
        if is_served:
            return self._run_here(call, slot)
        cdef PyObject* link = self._link_for(slot)
        if self.awaited and (link == NULL or self._is_full()):
            return self.stall(call)
        self.is_exclusive = self.client.blocks_remotely = blocks
        self.on_links += 1
        return self._send(self._take(call), slot, link)

    cdef inline int _run_here(self, Call call, int slot) noexcept nogil:
        if _is_write(call):
            self.written.mark(slot)
        return ADMITTED

    cdef int _drop_rest(self) except -1 nogil:
        """A blocking pop that begins late could take an element that was pushed after its client had gone."""
        lock_node()
        with gil:
            self.client.close_after_reply()
        return TAKEN

    cdef inline bint _must_wait(self) noexcept nogil:
        return self.awaited and (self.is_exclusive or self._version != self._owners.version)

    cdef inline bint _is_full(self) noexcept nogil:
        return self.awaited >= AWAITED_MAX or self.sent_bytes >= SENT_BYTES_MAX

    cdef PyObject* _link_for(self, int slot) except? NULL nogil:
        """NULL if none is ready."""
        if self.is_stale:
            with gil:
                self.choose_pool()
        return self.pool.link_for(self._owners, slot)

    cdef int _send(self, Sent* sent, int slot, PyObject* link) except -1 nogil:
        """The caller has counted it among those `on_links`."""
        sent.slot, sent.number, self._version = slot, self.sent_count, self._owners.version
        self.sent_count += 1
        self.sent_bytes += sent.request.size
        self._owners.forwarded_count += 1
        if link != NULL:
            if sent.is_write:
                self.written.mark(slot)
            (<Link> link).forward(sent)
            return TAKEN
        with gil:
            give_back(sent, [])
        return TAKEN

    cdef int _split(self, Call call, int route) except -1 nogil:
        """This node's own keys go by a link too, which no later request for them may overtake."""
        cdef int number, arg, slot, step = 2 if route == SPLIT_PAIRS else 1
        cdef int shared = 1 + step * call.key_count  # the arguments from here on go with each key: JSON.MGET's path
        cdef Sent* sent
        if (call.argc - 1) % step:
            call.reply_error(b"ERR wrong number of arguments for 'mset' command")
            return REJECTED
        if self._must_wait() or (self.awaited and self._is_full()):
            return self.stall(call)
        if not call.has_memory(<size_t> call.key_count * (PART_BYTES + (call.sizes[shared] if shared < call.argc else 0))):
            return REJECTED
        if not self._has_opened and self._lacks_link(call):
            return self.stall(call) if self.awaited else self._open_links(call)
        cdef Join* join = self.reserve_join(call, VALUES if route == SPLIT_VALUES else FIRST if step == 2 else COUNTS, call.key_count)
        self._has_opened, self.on_links = False, self.on_links + call.key_count
        for number in range(call.key_count):
            sent, slot = new_sent(), call.locate(call.keys()[number]).slot
            append_length(&sent.request, c"*", 1 + step + call.argc - shared)
            append_bulk(&sent.request, call.argv[0], call.sizes[0])
            for arg in range(call.keys()[number], call.keys()[number] + step):
                append_bulk(&sent.request, call.argv[arg], call.sizes[arg])
            for arg in range(shared, call.argc):
                append_bulk(&sent.request, call.argv[arg], call.sizes[arg])
            sent.place, sent.key = self.reserve_part(join, number), call.locate(call.keys()[number]).hashed
            sent.reply_count, sent.is_write = 1, call.command.flags & WRITE
            self.is_exclusive |= self._is_served(slot)
            self._send(sent, slot, self._link_for(slot))
        return TAKEN

    cdef bint _lacks_link(self, Call call) except -1 nogil:
        cdef int number
        for number in range(call.key_count):
            if self._link_for(call.locate(call.keys()[number]).slot) == NULL:
                return True
        return False

    cdef int _open_links(self, Call call) except -1 with gil:
        """Parts without a link would be sent one at a time."""
        cdef int number
        slots = {call.locate(call.keys()[number]).slot for number in range(call.key_count)}
        self._has_opened = True
        self._begin(call, partial(self.open_links, slots))
        return self.stall(call)

    cdef Sent* _take(self, Call call) noexcept nogil:
        """Encodes the request, or for EXEC the transaction, which it ends."""
        cdef const Transaction* transaction = self.client.transaction
        cdef Sent* sent = new_sent()
        cdef size_t run = 0
        sent.is_write, sent.blocks = _is_write(call), call.command.flags & BLOCKING
        if transaction == NULL:
            call.encode(&sent.request)
            sent.reply_count = 1
            sent.key = call.locate(call.keys()[0]).hashed if call.key_count == 1 and not call.command.uses_database else 0
        else:
            append(&sent.request, text_of(self._multi), size_of(self._multi))
            while sent.request.size < size_of(self._multi) + spliced_bytes(&transaction.encoded):
                queued = run_at(&transaction.encoded, run)
                if queued.size:
                    append(&sent.request, queued.start, queued.size)
                run += 1
            append(&sent.request, text_of(self._exec), size_of(self._exec))
            sent.reply_count = queued_count(transaction) + 2
            self.client.end_transaction()
        sent.place = self.reserve(call)
        return sent

    cdef int _serve_in_session(self, Call call) except -1 with gil:
        try:
            work, runs_here = self.serve(call.command, call.arguments())
        except CommandError as refused:
            call.fail(refused.text)
            return REJECTED
        if work is not None:
            self._begin(call, work)
        return ADMITTED if runs_here else TAKEN

    cdef int _begin(self, Call call, work) except -1:
        cdef Place place = Place.__new__(Place)
        place.batch, self.is_exclusive = self.reserve(call), True
        self.start(work, place)
        return 0


cdef inline bint _is_write(Call call) noexcept nogil:
    """For EXEC, whether its transaction may write."""
    cdef const Transaction* transaction = call.client.transaction
    if transaction != NULL:
        return transaction.has_script or transaction.any_flags & (WRITE | MAY_REPLICATE)
    return call.command.flags & (WRITE | MAY_REPLICATE) or (call.command.runs_script and not call.command.flags & READONLY)


cdef inline int _slot_of(Call call) noexcept nogil:
    """After `locate_keys`. Scripts without keys all run at one primary, as a single server has one cache of scripts.

    So does a write that is too malformed to have keys, which a replica would answer with READONLY.
    """
    if call.slot == NO_SLOT and (call.command.runs_script or (call.command.has_keys and call.command.flags & WRITE)):
        return 0
    return call.slot
