# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""One connection of the cluster bus: its buffers, and the delivery of the published messages that it carries.

The input is split in two. Well-formed messages and receipts (frames.pxd) are handled here. All other bytes are kept for
`gossip.wire.FrameReader`, which decodes them or says what is wrong with them.

At first `node.cluster.bus` reads the link, and asks the gossip core about each message, after the frames before it. Once
one has been admitted, the link is *direct*: the event loop reads it, and messages reach their subscribers without the
GIL. A worker thread may do that, and keeps the node's lock meanwhile. The link *flags* itself when it needs the bus.
"""

cimport cython
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport SIZE_MAX
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy

from node.base.borrowed cimport list_len
from node.base.parallel cimport add_count
from node.client.output cimport append_output, iovec, move_output, view_output
from node.cluster.frames cimport (
    COUNTS_AT, COUNT_BYTES, FLAGS_AT, FRAME_BYTES_MAX, HEADER_BYTES, LENGTHS_BYTES, LENGTH_AT, LIGHT, LIGHT_HEADER_BYTES, MODULE,
    MODULE_ID_AT, MODULE_LENGTH_AT, PUBLISH, PUBLISHSHARD, TYPE_AT, VERSION, VERSION_AT, WANTS_RECEIPT, get16, get32, put32,
    put_light_header,
)
from node.cluster.receipts cimport abandon_receipts, add_receipt
from node.dispatch.channels cimport Message
from node.engine.core.blob cimport consume
from node.engine.core.buffer cimport append, close, exempt_buffer, reserve
from node.net.system cimport EPOLLOUT, receive_bytes, send_parts
from node.tls.openssl cimport CAPACITY_BYTES_MIN, SslHandle, receive as receive_tls, send_all as send_tls, send_encrypted

from socket import socket

from node.observe.python_heap import exempted

cdef enum:
    SCRATCH_BYTES = 65536  # the most that one turn reads from a link
    DELIVERIES_MAX = 100_000  # from one reading; the bus delivers the rest in its time slices
    PARTS_MAX = 32
    BROKEN = -1

cdef enum Verdict:  # on the frame at the start of some input
    INCOMPLETE
    HANDLED_HERE
    FOR_GOSSIP
    MALFORMED

cdef const char* _RECEIPTS_ID = b"ShoalAck"


@cython.final
cdef class Traffic:
    """What all links of a node share. The links in `flagged` need the bus; those in `heard` have delivered messages."""

    def __init__(self, Turns loop not None, Channels channels not None):
        self.loop, self.channels, self.flagged, self.heard = loop, channels, set(), set()

    def __cinit__(self):
        self._scratch = <char*> malloc(SCRATCH_BYTES)  # not counted as data
        if self._scratch == NULL:
            raise MemoryError

    def __dealloc__(self):
        free(self._scratch)
        close(&self._counts)
        close(&self.receipts.messages)


@cython.final
cdef class BusLink(CompiledSource):
    """A connection of the cluster bus. It `is_open` once frames may pass. The bus polls it for `events` (0: not at all)."""

    def __init__(self, Traffic traffic not None, link_id, peer, address, reader):
        self._traffic, self.id, self.socket, self.address, self.reader = traffic, link_id, peer, address, reader
        self._received = []

    def __dealloc__(self):
        close(&self._input)
        move_output(&self.output, NULL, self.output.size)

    def begin(self, bytes received not None):
        """Opens the link after its handshakes, which have `received` the first bytes of its frames."""
        cdef SslHandle handle
        if received:
            exempt_buffer(&self._input)
            append(&self._input, <const char*> received, len(received))
        if hasattr(self.socket, "ssl"):
            self._tls_owner = handle = SslHandle(self.socket.ssl)
            self._tls = handle.ssl
        self._fd = self.socket.fileno() if self._tls != NULL or isinstance(self.socket, socket) else -1
        self.is_open = True

    def close(self):
        """Sends what the socket accepts, and closes it."""
        self._write()
        self.is_open = False
        move_output(&self.output, NULL, self.output.size)
        close(&self._input)
        abandon_receipts(&self._traffic.receipts, &self.outstanding)
        self.socket.close()

    cdef int _flag(self) except -1 with gil:
        """Has the main thread run its hooks for the end of a turn."""
        self._traffic.flagged.add(self)
        self._traffic.loop.request_hooks()
        return 0

    # Input

    cdef int read(self) except -1 nogil:
        if self.is_direct:
            self._read()
            if list_len(self._received) or not self.is_direct:
                self._flag()
        return 0

    def hung_up(self):
        self.read()

    def receive(self):
        """Reads the socket. Returns what is left to the bus, in order: each frame for `deliver` after its type, and
        bytes for `reader` after 0.
        """
        if self.is_open and not self.has_ended:
            self._read()
        received, self._received = self._received, []
        return received

    def deliver(self, bytes frame not None, bint is_admitted):
        """Handles a frame from `receive`. A message that is not admitted reaches no subscriber."""
        self.undelivered -= 1
        self._take(frame, is_admitted)
        if self._traffic._counts.size:
            self._queue_receipts()

    def take_heard_ms(self):
        """The steady time of the last message, for a link that was removed from `Traffic.heard`."""
        heard_ms, self._heard_ms = self._heard_ms, 0
        return heard_ms

    cdef int _read(self) except -1 nogil:
        cdef Buffer* input = &self._input
        cdef char* data = reserve(input, SCRATCH_BYTES) if input.size else self._traffic._scratch
        cdef ssize_t got = self._receive(data)
        cdef size_t used
        if got == BROKEN:
            self.has_ended, self.is_direct = True, False
            return self._keep(0, input.start, input.size) if input.size else 0
        if input.size:
            input.size += got
            consume(input, self._split(input.start, input.size), NULL)
            if not input.size:
                close(input)
        elif (used := self._split(data, got)) < <size_t> got:
            exempt_buffer(input)
            append(input, data + used, got - used)
        if self._traffic._counts.size:
            self._queue_receipts()
            self.flush()
        return 0

    cdef ssize_t _receive(self, char* data) except -2 nogil:
        """Returns how many bytes it read, or BROKEN, also at the end of the stream."""
        cdef ssize_t got
        if self._fd < 0:
            return _receive_from_object(self.socket, data)
        if self._tls == NULL:
            got = receive_bytes(self._fd, data, SCRATCH_BYTES)
        else:
            got = receive_tls(self._tls, self._fd, data, SCRATCH_BYTES)
        return _count_or_broken(got) if got else <ssize_t> BROKEN

    cdef size_t _split(self, const char* data, size_t size) except? 0 nogil:
        """Handles or keeps each frame; returns the bytes consumed."""
        cdef size_t at = 0, length
        cdef Py_ssize_t deliveries = 0
        cdef Verdict verdict
        while at < size:
            if self._passing_bytes:
                length = min(self._passing_bytes, size - at)
                self._passing_bytes -= length
                self._keep(0, data + at, length)
                at += length
                continue
            verdict = _examine(data + at, size - at)
            if verdict == INCOMPLETE:
                break
            length = SIZE_MAX if verdict == MALFORMED else get32(data + at + LENGTH_AT)
            if verdict != HANDLED_HERE:
                self._passing_bytes = length
                continue
            if length == COUNTS_AT and _type_of(data + at) == MODULE:
                self.gives_receipts = True
            elif self.is_direct:
                deliveries += self._take(data + at, True)
                self.is_direct = deliveries < DELIVERIES_MAX
            else:
                self.undelivered += 1
                self._keep(_type_of(data + at), data + at, length)
            at += length
        return at

    cdef int _keep(self, int kind, const char* data, size_t size) except -1 with gil:
        self._received.append((kind, exempted(data[:size])))
        return 0

    cdef Py_ssize_t _take(self, const char* frame, bint is_admitted) except -1 nogil:
        """Handles a frame that `_examine` has passed; returns how many subscribers got it."""
        cdef const char* body = frame + _header_bytes(frame)
        cdef const char* channel = body + LENGTHS_BYTES
        cdef bint is_sharded = _type_of(frame) == PUBLISHSHARD
        cdef Py_ssize_t count = 0
        cdef size_t at
        if _type_of(frame) == MODULE:
            for at in range(get32(frame + MODULE_LENGTH_AT) // COUNT_BYTES):
                add_receipt(&self._traffic.receipts, &self.outstanding, get32(frame + COUNTS_AT + at * COUNT_BYTES))
            return 0
        if is_admitted:
            count = self._traffic.channels.deliver(Message(channel, get32(body), channel + get32(body), get32(body + 4)), is_sharded)
            add_count(&self._traffic.received[<int> is_sharded], 1)
            if not self._heard_ms:
                with gil:
                    self._traffic.heard.add(self)
            self._heard_ms = self._traffic.loop.clock.steady()
        if get16(frame + TYPE_AT) & LIGHT and get16(frame + FLAGS_AT) & WANTS_RECEIPT:
            put32(reserve(&self._traffic._counts, COUNT_BYTES), count)
            self._traffic._counts.size += COUNT_BYTES
        return count

    # Output

    @property
    def unsent_bytes(self):
        return self.output.size

    def queue(self, bytes frame not None):
        append_output(&self.output, frame, len(frame))

    def offer_receipts(self):
        """Tells the peer that it may ask for receipts."""
        self.may_offer_receipts = False
        self._queue_receipts()

    cdef void _queue_receipts(self) noexcept nogil:
        cdef Buffer* counts = &self._traffic._counts
        cdef char[COUNTS_AT] head
        put_light_header(head, MODULE, COUNTS_AT + counts.size)
        memcpy(&head[MODULE_ID_AT], _RECEIPTS_ID, 8)
        put32(&head[MODULE_LENGTH_AT], counts.size)
        head[COUNTS_AT - 1] = 0
        append_output(&self.output, head, COUNTS_AT)
        append_output(&self.output, counts.start, counts.size)
        counts.size = 0

    def write(self):
        """Sends what the socket accepts."""
        self._write()

    cdef int flush(self) except -1 nogil:
        """Like `write`, and leaves the rest to the bus."""
        self._write()
        if self.output.size and (not self.events & EPOLLOUT or 0 < self._traffic.send_limit_bytes < self.output.size):
            self._flag()
        return 0

    cdef int _write(self) except -1 nogil:
        cdef ssize_t sent
        while self.is_open and self.output.size and (sent := self._send()):
            move_output(&self.output, NULL, self.output.size if sent == BROKEN else <size_t> sent)  # reading reports the error
            if self._is_full:
                self.drained_ms, self.outstanding.silent_checks = self._traffic.loop.clock.steady(), 0
        self._is_full = self.output.size != 0
        return 0

    cdef ssize_t _send(self) except -2 nogil:
        """Returns how many of the first bytes were sent, or BROKEN."""
        cdef iovec[PARTS_MAX] parts
        cdef int number, count = view_output(&self.output, 0, parts, PARTS_MAX)
        cdef size_t portion, size = 0
        cdef ssize_t sent
        if self._fd >= 0 and self._tls == NULL:
            return _count_or_broken(send_parts(self._fd, parts, count, False))
        if self._encrypted_bytes:
            sent = <ssize_t> self._encrypted_bytes if send_encrypted(self._tls, self._fd) else _count_or_broken(-1)
            if sent:
                self._encrypted_bytes = 0
            return sent
        for number in range(count):  # each part would cost a TLS record and a system call
            portion = min(parts[number].iov_len, SCRATCH_BYTES - size)
            memcpy(self._traffic._scratch + size, parts[number].iov_base, portion)
            size += portion
        if self._tls == NULL:
            return _send_to_object(self.socket, self._traffic._scratch, size)
        return _count_or_broken(send_tls(self._tls, self._fd, self._traffic._scratch, size, &self._encrypted_bytes))


cdef inline int _type_of(const char* frame) noexcept nogil:
    return get16(frame + TYPE_AT) & ~LIGHT


cdef inline size_t _header_bytes(const char* frame) noexcept nogil:
    return LIGHT_HEADER_BYTES if get16(frame + TYPE_AT) & LIGHT else HEADER_BYTES


cdef Verdict _examine(const char* frame, size_t size) noexcept nogil:
    """Checks every length that `_take` relies on. `gossip.wire` rejects whatever is MALFORMED here."""
    if memcmp(frame, b"RCmb", min(size, <size_t> LENGTH_AT)):
        return MALFORMED
    if size < LIGHT_HEADER_BYTES:
        return INCOMPLETE
    cdef size_t length = get32(frame + LENGTH_AT), header = _header_bytes(frame)
    if get16(frame + VERSION_AT) != VERSION or length < header or length > FRAME_BYTES_MAX:
        return MALFORMED
    if get16(frame + TYPE_AT) == <unsigned> (MODULE | LIGHT):
        if size < length:
            return INCOMPLETE
        if length < COUNTS_AT or get32(frame + MODULE_LENGTH_AT) != length - COUNTS_AT:
            return MALFORMED
        return FOR_GOSSIP if memcmp(frame + MODULE_ID_AT, _RECEIPTS_ID, 8) else HANDLED_HERE
    if _type_of(frame) != PUBLISH and _type_of(frame) != PUBLISHSHARD:
        return FOR_GOSSIP
    if size < length:
        return INCOMPLETE
    if length < header + LENGTHS_BYTES or length != header + LENGTHS_BYTES + get32(frame + header) + get32(frame + header + 4):
        return MALFORMED
    return HANDLED_HERE


cdef inline ssize_t _count_or_broken(ssize_t result) noexcept nogil:
    return 0 if result < 0 and (errno == EAGAIN or errno == EINTR) else result


# TLS where OpenSSL cannot be called directly


cdef ssize_t _receive_from_object(peer, char* data) except -2 with gil:
    cdef bytes received
    try:
        received = peer.recv(SCRATCH_BYTES - <int> CAPACITY_BYTES_MIN)
    except OSError as failed:
        return 0 if isinstance(failed, BlockingIOError) else BROKEN
    memcpy(data, <const char*> received, len(received))
    return len(received) or BROKEN


cdef ssize_t _send_to_object(peer, const char* data, size_t size) except -2 with gil:
    try:
        return peer.send(data[:size])
    except OSError as failed:
        return 0 if isinstance(failed, BlockingIOError) else BROKEN
