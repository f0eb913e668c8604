# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a primary does for its replicas in every turn: it sends the stream, and takes their acknowledgements.
`Sender` is the base of a class in Python that has the rest.

**Replicas share one buffer,** the stream's `unsent`, which begins where the slowest of them is. Each has a cursor in it,
and its own output holds only what its socket may take next. The rest counts against its output limit as `behind_bytes`.
A *position* counts the bytes that have passed through the buffer. Unlike an offset, it never starts anew.

From its snapshot until it has caught up, a replica `may_spill`: what it needs before `spilled_until` is on disk
(spill.py), and does not stay in memory for it.
"""

from cpython.buffer cimport PyBUF_READ
from cpython.memoryview cimport PyMemoryView_FromMemory
from libc.string cimport strlen

from node.base.borrowed cimport list_item, list_len
from node.client.output cimport Chunk, OutputCursor, copy_output, iovec, move_output, output_as_bytes, prepend_output, view_output
from node.client.queue cimport enqueue

cdef enum:
    OWN_BYTES = 256 << 10  # of a replica's own output, besides what the turn has added
    OWN_BYTES_MAX = 2 << 20  # with that; one flush sends no more
    PINNED_PARTS = 512
    PINNED_BYTES = 16 << 20

cpdef enum:
    SPILL_BYTES = 512 << 10  # less stays in memory

cdef const char* _GETACK = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"
# Asks replicas to fsync first. redis-server ignores the last argument.
cdef const char* _GETACK_SYNCED = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$3\r\nAOF\r\n"


cdef void _move_first_chunk(Output* source, Output* target) noexcept nogil:
    """Unlike with `move_output`, its bytes keep their address."""
    cdef Chunk* chunk = source.first
    cdef size_t size = chunk.end - chunk.start, shared_bytes = 0 if chunk.blob == NULL else size
    source.first, chunk.next = chunk.next, NULL
    if source.first == NULL:
        source.last = NULL
    (&target.first if target.last == NULL else &target.last.next)[0] = chunk
    target.last = chunk
    source.consumed += size
    source.size -= size
    source.shared_bytes -= shared_bytes
    target.size += size
    target.shared_bytes += shared_bytes


cdef class Sender(TurnWriter):
    """Sends the stream to the replicas in every turn.

    See node.replication.primary.Primary. While `offset_held_until_ms` is ahead, nothing is added to the stream: a failover
    compares offsets. `has_too_few` says that writes are refused for lack of replicas.
    """

    def __init__(self, Links replicas not None, Stream stream not None, Clock clock not None, Counters stats not None):
        self.replicas, self.stream, self._clock, self._stats = replicas, stream, clock, stats

    @property
    def offset_held(self):
        return self._clock.steady() < self.offset_held_until_ms

    def start_stream(self, Link link not None):
        """Keeps all that is fed from now on for a replica whose snapshot is being taken."""
        link.cursor = OutputCursor(self.in_memory.stop, NULL, 0)
        link.has_cursor = link.may_spill = True

    def continue_stream(self, Link link not None, int64_t offset):
        """Sends a replica the stream from `offset` on, which must be in the backlog."""
        cdef size_t size = self.stream.offset + 1 - offset
        cdef bytes held
        if size > self.stream.unsent.size:
            held = self.stream.backlog.since(offset)
            prepend_output(&self.stream.unsent, held, size - self.stream.unsent.size)
            for other in self.replicas.all:
                (<Link> other).cursor.chunk = NULL
        link.cursor, link.has_cursor = OutputCursor(self.in_memory.stop - size, NULL, 0), True

    @property
    def in_memory(self):
        """The range of positions in the shared buffer."""
        return range(self.stream.unsent.consumed, self.stream.unsent.consumed + self.stream.unsent.size)

    def pin(self, uint64_t position):
        """Returns views of the next bytes from a position that is `in_memory`. Any thread may read them until `unpin`."""
        cdef iovec[PINNED_PARTS] parts
        cdef int count = view_output(&self.stream.unsent, position - self.stream.unsent.consumed, parts, PINNED_PARTS)
        cdef size_t size, left = PINNED_BYTES
        cdef list views = []
        for part in parts[:count]:
            if size := min(part.iov_len, left):
                views.append(PyMemoryView_FromMemory(<char*> part.iov_base, size, PyBUF_READ))
                left -= size
        self._pinned_from, self._pinned_until = position, position + PINNED_BYTES - left
        return views

    def unpin(self):
        self._pinned_from = self._pinned_until = 0
        move_output(&self._pinned, NULL, self._pinned.size)

    def send_spilled(self, Link link not None, bytes data not None):
        """Sends a replica the bytes at its position, which were read from disk."""
        link.client.write(data, len(data))
        link.cursor = OutputCursor(link.cursor.position + len(data), NULL, 0)
        self._stats.replication_output_bytes += len(data)

    def flush(self, *, bint with_next=False):
        """Sends what was fed to the replicas, as the end of a turn does. With `with_next`, it may wait for more."""
        self._send(with_next)

    cdef int end_turn(self) except -1 nogil:
        return self._send(False)

    cdef int _send(self, bint with_next) except -1 nogil:
        cdef const char* ask = _GETACK_SYNCED if self.replicas.wants_synced_ack else _GETACK
        cdef Output* shared = &self.stream.unsent
        cdef PyObject* link
        cdef Py_ssize_t at
        if self.replicas.wants_ack and self._clock.steady() >= self.offset_held_until_ms:
            if self.stream.is_produced:
                self.stream.put(ask, strlen(ask), NULL)
            self.replicas.wants_ack = self.replicas.wants_synced_ack = False
        cdef uint64_t end = shared.consumed + shared.size, kept_from = end, unspilled_from = end
        cdef uint64_t read_from = end  # the first position at which a syncing replica reads from memory
        for at in range(list_len(self.replicas.all)):
            link = list_item(self.replicas.all, at)
            if not (<Link> link).has_cursor:
                continue
            self._send_to(<Link> link, end - self._flushed_until, with_next)
            if (<Link> link).may_spill:
                unspilled_from = min(unspilled_from, max((<Link> link).cursor.position, self.spilled_until))
                if (<Link> link).cursor.position >= shared.consumed:
                    read_from = min(read_from, (<Link> link).cursor.position)
            else:
                kept_from = min(kept_from, (<Link> link).cursor.position)
        self._flushed_until = end
        self._free_before(min(kept_from, unspilled_from))
        if read_from < shared.consumed or (end - unspilled_from >= SPILL_BYTES and not self.is_spill_due):
            self.is_spill_due = True
            with gil:
                self.spill.start_soon()
        return 0

    cdef void _free_before(self, uint64_t position) noexcept nogil:
        """Pinned chunks are set aside, or a stuck disk would keep all later bytes in memory too."""
        cdef Output* shared = &self.stream.unsent
        cdef uint64_t chunk_end
        while shared.consumed < min(position, self._pinned_until):
            chunk_end = shared.consumed + shared.first.end - shared.first.start
            if chunk_end > position:
                break
            if chunk_end > self._pinned_from:
                _move_first_chunk(shared, &self._pinned)
            else:
                move_output(shared, NULL, chunk_end - shared.consumed)
        if position > shared.consumed:
            move_output(shared, NULL, position - shared.consumed)

    cdef int _send_to(self, Link link, size_t new_bytes, bint with_next) except -1 nogil:
        """Refills a replica's own output."""
        cdef const Output* shared = &self.stream.unsent
        cdef Output* own = &link.client.output
        cdef Output corked = Output(NULL, NULL, 0, 0, 0)
        cdef size_t taken = 0, room = min(OWN_BYTES + new_bytes, <size_t> OWN_BYTES_MAX)
        cdef bint is_ready = link.is_online and not link.starts_on_ack and link.cursor.position >= shared.consumed
        if not link.client.is_connected:
            return 0
        if is_ready:
            room -= min(room, own.size - own.shared_bytes)
            taken = copy_output(shared, &link.cursor, &corked if with_next else own, room)
            self._stats.replication_output_bytes += taken
            if link.has_loaded:
                link.may_spill = False
        link.client.behind_bytes = shared.consumed + shared.size - link.cursor.position
        link.client.needs_refill = is_ready and link.client.behind_bytes
        if corked.size:
            with gil:
                link.client.send_with_next(output_as_bytes(&corked))
            move_output(&corked, NULL, corked.size)
        if (taken or new_bytes) and (own.size or link.client.behind_bytes):  # ahead of the replies that acknowledge these writes
            enqueue(&link.client.main_loop.replicas, <void*> link.client)
        return 0

    cdef PyObject* _link_of(self, Client client) noexcept nogil:
        """NULL if it is not a replica."""
        cdef Py_ssize_t at
        for at in range(list_len(self.replicas.all) if client.is_replica else 0):
            if (<Link> list_item(self.replicas.all, at)).client is client:
                return list_item(self.replicas.all, at)
        return NULL

    cdef bint needs_services(self, Client client) noexcept nogil:
        """Whether more than the waiting replies and clients depend on this client's next acknowledgement."""
        cdef PyObject* link = self._link_of(client)
        return link != NULL and (
            not (<Link> link).has_loaded or (<Link> link).starts_on_ack or list_len(self.replicas.on_ack) or self.has_too_few
            or self.confirmation.is_short
        )

    cdef int acknowledged(self, Dispatcher dispatcher, Client client, int64_t offset, int64_t synced_offset) except -1 nogil:
        """Handles REPLCONF ACK; `synced_offset` is its FACK, what the replica has on disk."""
        cdef PyObject* link = self._link_of(client)
        if link == NULL:
            return 0
        (<Link> link).ack_offset = max((<Link> link).ack_offset, offset)
        (<Link> link).synced_offset = max((<Link> link).synced_offset, synced_offset)
        (<Link> link).ack_ms = self._clock.steady()
        self.replicas.ack_count += 1
        if (<Link> link).is_online:
            (<Link> link).proven_offset = max((<Link> link).proven_offset, offset)
        self.confirmation.advance()
        if self.needs_services(client):
            with gil:
                dispatcher.call_service(self.heard_from, (<Link> link,))
        self.replicas.end_waits()
        return 0
