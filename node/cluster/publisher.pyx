# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sends the messages that are published on this node to the other nodes, with one write per link and turn.

A PUBLISH that came by a proxy port asks for receipts (receipts.pyx). A peer that makes no progress during CHECKS_MAX
checks in a row is no longer waited for, until it has caught up. Checks are counted, not time, because this node may be
the one that was stopped.

Heartbeats and votes queue behind messages. So publishers are slowed down while a link has a long backlog, unless its peer
has stopped reading. They are also slowed down while many replies wait for receipts, since each takes memory.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport UINT32_MAX
from libc.string cimport memcpy

from node.base.borrowed cimport bytes_data, list_item, list_len
from node.base.parallel cimport add_count, is_parallel, this_thread
from node.base.timetable cimport Timetable
from node.client.client cimport ON, Client
from node.client.output cimport append_output, share_output
from node.cluster.frames cimport (
    FLAGS_AT, HEADER_BYTES, LENGTHS_BYTES, LENGTH_AT, LIGHT_HEADER_BYTES, PUBLISH, PUBLISHSHARD, TYPE_AT, WANTS_RECEIPT, put16,
    put32, put_light_header,
)
from node.cluster.receipts cimport abandon_receipts, await_receipts, expect_receipt
from node.engine.core.blob cimport SHARED_BYTES_MIN, Blob, consume, lend_buffer
from node.engine.core.buffer cimport append, close, exempt_buffer, reserve

cdef enum:
    CHECK_MS = 250
    CHECKS_MAX = 4
    BACKLOG_BYTES = 1 << 20
    AWAITED_MAX = 8192

cdef enum:  # recipients, by whether the channel is a shard channel
    ALL
    SHARD


@cython.final
cdef class Publisher(TurnWriter):
    """Sends published messages to the other nodes.

    `find_recipients` is called before the next message once `is_stale` has been set. It returns the links to all members, each
    with whether it takes light frames; those of them to our shard; and a frame with our full header, if any needs one.
    """

    def __init__(self, Traffic traffic not None, Timetable timers not None, find_recipients):
        self._traffic, self._timer, self._find_recipients = traffic, timers.new_timer(self._check_peers), find_recipients
        self._all, self._shard, self.is_stale = [], [], True

    def __dealloc__(self):
        close(&self._body)

    cdef bint publish(self, Call call, Py_ssize_t count, bint is_sharded) except -1 nogil:
        """Queues the call's message, which `count` subscribers got here, and replies. True if the client should slow down."""
        cdef size_t start = call.reply_end()
        cdef int asked = 0
        if call.sizes[1] + call.sizes[2] + HEADER_BYTES + LENGTHS_BYTES > UINT32_MAX:
            call.reply_error(b"ERR the message is too long for the cluster bus, and was delivered only on this node")
            return False
        if self.is_stale:
            self._refresh()
        call.reply_integer(count)
        if is_sharded:
            return self._queue(self._shard, call, True, NULL)
        cdef bint is_backed_up = self._queue(self._all, call, False, &asked if _needs_receipts(call.client) else NULL)
        if asked:
            await_receipts(&self._traffic.receipts, call, start, count, asked)
            self._check_later()
            self._traffic.loop.publishes_first = True
        return is_backed_up

    cdef bint _queue(self, list links, Call call, bint is_sharded, int* asked) noexcept nogil:
        """Returns whether a link is backed up. `asked` counts the peers that are asked for a receipt; NULL: none is."""
        cdef bint wants_receipt, is_backed_up = False
        cdef PyObject* link
        cdef Py_ssize_t at
        if not list_len(links):
            return False
        if call.sizes[2] >= SHARED_BYTES_MIN:
            exempt_buffer(&self._body)
        _encode_body(&self._body, call)
        cdef Blob* blob = lend_buffer(&self._body) if self._body.size >= SHARED_BYTES_MIN else NULL
        for at in range(list_len(links)):
            link = list_item(links, at)
            wants_receipt = asked != NULL and _may_ask(<BusLink> link)
            wants_receipt = wants_receipt and expect_receipt(&self._traffic.receipts, &(<BusLink> link).outstanding)
            if wants_receipt:
                asked[0] += 1
                is_backed_up |= (<BusLink> link).outstanding.awaited > AWAITED_MAX
            if (<BusLink> link).output.size > BACKLOG_BYTES:
                is_backed_up |= self._traffic.loop.clock.steady() - (<BusLink> link).drained_ms < CHECK_MS
            self._queue_header(<BusLink> link, is_sharded, wants_receipt)
            share_output(&(<BusLink> link).output, self._body.start, self._body.size, blob)
        consume(&self._body, self._body.size, blob)
        add_count(&self._traffic.sent[<int> is_sharded], list_len(links))
        self._has_unsent[<int> is_sharded] = True
        if is_parallel:
            this_thread().has_pushed = True  # another worker must not send it before its transaction or script has ended
        return is_backed_up

    cdef void _queue_header(self, BusLink link, bint is_sharded, bint wants_receipt) noexcept nogil:
        cdef int kind = PUBLISHSHARD if is_sharded else PUBLISH
        cdef char[HEADER_BYTES] header
        if link.takes_light or link.gives_receipts:
            put_light_header(header, kind, LIGHT_HEADER_BYTES + self._body.size)
            put16(&header[FLAGS_AT], WANTS_RECEIPT if wants_receipt else 0)
            append_output(&link.output, header, LIGHT_HEADER_BYTES)
        else:
            memcpy(header, bytes_data(self._full_header), HEADER_BYTES)
            put32(&header[LENGTH_AT], HEADER_BYTES + self._body.size)
            put16(&header[TYPE_AT], kind)
            append_output(&link.output, header, HEADER_BYTES)

    cdef int end_turn(self) except -1 nogil:
        if self._has_unsent[ALL]:
            _flush(self._all)
        elif self._has_unsent[SHARD]:
            _flush(self._shard)
        self._has_unsent[ALL] = self._has_unsent[SHARD] = self._traffic.loop.publishes_first = False
        return 0

    cdef int _refresh(self) except -1 with gil:
        cdef BusLink link
        recipients, self._shard, self._full_header = self._find_recipients()
        for link in self._all:
            if link not in recipients:
                abandon_receipts(&self._traffic.receipts, &link.outstanding)
        self._all, self.is_stale = list(recipients), False
        for link in self._all:
            link.takes_light = recipients[link]
        self._has_unsent[ALL] |= self._has_unsent[SHARD]  # the shard may be another now
        return 0

    cdef void _check_later(self) noexcept nogil:
        if not self._is_checking:
            self._is_checking = True
            self._timer.start(self._traffic.loop.clock.after(CHECK_MS))

    def _check_peers(self):
        cdef BusLink link
        self._is_checking = False
        for link in self._all:
            link.outstanding.silent_checks += link.outstanding.awaited != 0
            if link.outstanding.silent_checks >= CHECKS_MAX:
                abandon_receipts(&self._traffic.receipts, &link.outstanding)
            if link.outstanding.awaited:
                self._check_later()


cdef inline bint _needs_receipts(Client client) noexcept nogil:
    return (client.proxy is not None or client.origin_id != 0) and client.is_connected and client.reply_mode == ON


cdef inline bint _may_ask(BusLink link) noexcept nogil:
    return link.gives_receipts and link.is_open


cdef void _encode_body(Buffer* body, Call call) noexcept nogil:
    cdef char* lengths = reserve(body, LENGTHS_BYTES)
    put32(lengths, call.sizes[1])
    put32(lengths + 4, call.sizes[2])
    body.size = LENGTHS_BYTES
    append(body, call.argv[1], call.sizes[1])
    append(body, call.argv[2], call.sizes[2])


cdef int _flush(list links) except -1 nogil:
    cdef Py_ssize_t at
    for at in range(list_len(links)):
        (<BusLink> list_item(links, at)).flush()
    return 0
