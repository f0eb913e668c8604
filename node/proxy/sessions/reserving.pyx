# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Gets a reservation (`node.dispatch.reservations`) for each part of a request, or none.

All owners are asked at once. One that has to wait says so by a signal on the link (`node.net.streams`), whatever it waits for.
From then on the order of node IDs applies: **a part keeps its reservation only while no earlier part waits.** So
nobody waits in a circle. Nobody starves either, since the first part that waits keeps its place in the owner's queue, and
those before it are never released.

An owner whose signal cannot be relied on is assumed to wait, so those after it are asked only once it has answered. So are
all owners for a while if a client's parts have to be released again and again, as with hot keys. A client that connects for each
request would never find that out, so new clients ask in order for a second after any release at their node.

A request keeps reservations only for a while, its *patience*, as long as another part waits. Then it releases them, so an owner that
hangs holds up no slots of others. The owners' leases last a little longer. If one runs out, the request begins again.

The part of a split request is sent as a `_PART`, if its owner knows that. Any other part is framed as a transaction. So is a long
one, which the owner then queues without a copy, and a read in two phases.
"""

from cpython.object cimport PyObject
from libc.string cimport memcmp, strlen

from node.base.borrowed cimport bytes_data, bytes_len
from node.base.clock cimport now_ns
from node.base.timetable cimport Timetable
from node.client.queue cimport has_items
from node.dispatch.call cimport append_bulk, append_length
from node.engine.core.blob cimport SHARED_BYTES_MIN
from node.engine.core.buffer cimport append, close
from node.engine.core.numbers cimport write_integer
from node.net.streams cimport Stream
from node.proxy.forwarding.link cimport FOR_DISCARD
from node.proxy.forwarding.splitting cimport ANSWERED, ASKED, UNASKED, Span

cdef enum:
    CONFLICTS_MAX = 3  # in a row
    ORDERED_ATTEMPTS = 50  # that follow them
    NEW_ATTEMPTS = 20  # after which a client is no longer new
    ORDERED_NS = 1000000000
    MARGIN_MS = 500

cdef const char** _MODES = [b"READ", b"WRITE", b"KEEP"]  # by `Mode`


cdef class Reserving(Pieces):
    """The base of `Scatter`. A message is put together in `encoded`, and `ask` sends it."""

    def __init__(self, Routing session not None):
        self._session, self._requests, self._links = session, session.requests, []
        self._timer = (<Timetable?> session.deps.timers).new_timer(self._end_patience)

    cdef int adopt(self, Link link) except -1 with gil:
        """Call before a link gets its first part. The two then keep each other alive, so parts need no reference counts."""
        self._links = [each for each in self._links if not (<Link> each).closing]
        self._links.append(link)
        link.receiver, self._ranked_version = self, 0
        if link.has_stream:
            (<Stream> link.socket).on_signal = self._note_wait
        return 0

    cdef int _rank_links(self) except -1 with gil:
        cdef dict node_ids = self._session._owners.node_ids()
        cdef list ordered = sorted([(node_ids.get((<Link> link).node, ""), at) for at, link in enumerate(self._links)])
        for rank, (_, at) in enumerate(ordered):
            (<Link> self._links[at]).rank = rank
        self._ranked_version = self._session._owners.version
        return 0

    # Messages

    cdef void add(self, bytes request) noexcept nogil:
        append(&self.buffers.encoded, bytes_data(request), bytes_len(request))

    cdef int add_prefix(self) noexcept nogil:
        """Adds the request that precedes each part, if any. Returns the number of replies, as does the next."""
        if self.asks:
            self.add(self._requests.asking)
        elif self._is_untracked:
            self.add(self._requests.untracked)
        return self.asks or self._is_untracked

    cdef int add_opened(self, const Part* part) noexcept nogil:
        """Adds the part as a transaction that has yet to be ended."""
        cdef int count = self.add_prefix()
        if self._is_transaction:
            self.add(self._requests.multi)
        else:
            self.add(self._requests.multi_beside_watch)
        self.encode_requests(part)
        return count + 1 + part.request_count

    cdef void add_reserve(self, const Part* part) noexcept nogil:
        cdef char[20] digits
        append_length(&self.buffers.encoded, c"*", 3 + part.key_count)
        append_bulk(&self.buffers.encoded, bytes_data(self._requests.reserve), bytes_len(self._requests.reserve))
        append_bulk(&self.buffers.encoded, _MODES[<int> self._mode], strlen(_MODES[<int> self._mode]))
        append_bulk(&self.buffers.encoded, digits, write_integer(digits, self._lease_ms))
        self.encode_keys(part)

    cdef void ask(self, Part* part, int reply_count) noexcept nogil:
        """A part whose link has been lost is ANSWERED at once."""
        part.progress, part.replies = ANSWERED, Span(0, 0)
        if not (<Link> part.link).closing:
            part.progress = ASKED
            self._missing += 1
            (<Link> part.link).submit(self.buffers.encoded.start, self.buffers.encoded.size, reply_count, part - self.part(0))
        self.buffers.encoded.size = 0
        if self.buffers.encoded.capacity > SHARED_BYTES_MIN:
            close(&self.buffers.encoded)

    cdef void store(self, int number, const char* frames, size_t size, size_t last_at) noexcept nogil:
        if number < self.part_count():  # else a bug has ended the request
            self.keep_replies(self.part(number), frames, size, last_at)
            self.part(number).progress = ANSWERED
            self._missing -= 1

    def _note_wait(self, link):
        cdef int number
        for number in range(self.part_count()):
            if self.part(number).link == <PyObject*> link and self.part(number).progress == ASKED:
                self.part(number).may_wait = True
                self.advance()
                return

    # Reservations

    def _end_patience(self):
        cdef int number
        for number in range(self.part_count()):
            self._is_late |= self.part(number).progress == ANSWERED
        if self._is_late:
            self.advance()
        else:
            self._timer.start(self._session._clients.clock.steady() + self._patience_ms)

    cdef int begin_reserving(self, Mode mode, int64_t patience_ms, bint is_in_order) except -1 nogil:
        """`is_in_order`: no part may be asked twice."""
        cdef char[20] digits
        if self._ranked_version != self._session._owners.version:
            self._rank_links()
        self.sort_parts()
        self._mode, self._failed, self._has_conflict, self._is_late = mode, NULL, False, False
        self._patience_ms = self._lease_ms = patience_ms
        self._prepares = mode == WRITE and self.part_count() > 1
        if mode != KEEP:  # else an expired lease only makes the read begin again
            self._lease_ms += MARGIN_MS
            self._timer.start(self._session._clients.clock.steady() + patience_ms)
        self.buffers.envelope.size = 0
        if not (self._is_transaction or mode == READ or self._requests.part is None) and self.buffers.text.size < SHARED_BYTES_MIN:
            append_bulk(&self.buffers.envelope, bytes_data(self._requests.part), bytes_len(self._requests.part))
            append_bulk(&self.buffers.envelope, digits, write_integer(digits, self._lease_ms))
        self._is_in_order = is_in_order or self._ordered_attempts
        if self._attempts < NEW_ATTEMPTS:
            self._attempts += 1
            self._is_in_order |= now_ns() < self._session._owners.ordered_until_ns
        return 0

    cdef bint has_reserved(self) except -1 nogil:
        """Asks and releases parts. True once all are reserved, or else all are released because one has `_failed` or is late."""
        cdef int number
        cdef Part* part
        for number in range(self.part_count()):
            if self._failed == NULL and self.part(number).progress == ANSWERED and not self._has_succeeded(self.part(number)):
                self._failed = self.part(number)
        cdef bint is_behind = self._failed != NULL or self._is_late
        for number in range(self.part_count()):
            part = self.part(number)
            if is_behind and part.progress == ANSWERED:
                self._release(part)
                self._has_conflict, self._session.gathered_bytes = True, 0  # its replies will come again
                self._session._owners.ordered_until_ns = now_ns() + ORDERED_NS
            elif not is_behind and part.progress == UNASKED:
                self._ask_to_reserve(part)
                if part.progress != ASKED:
                    return self.has_reserved()
            is_behind |= part.progress == ASKED and part.may_wait
        if not self._missing:
            self._timer.stop()
            self._count_conflict()
        return not self._missing

    cdef void _ask_to_reserve(self, Part* part) noexcept nogil:
        """Its wait might not be signalled if an earlier request on the link waits already."""
        part.may_wait = self._is_in_order or has_items(&(<Link> part.link)._sent)
        part.is_short = self.buffers.envelope.size > 0
        (<Link> part.link).is_in_transaction = self._mode != KEEP
        cdef int reply_count = (self.add_prefix() if part.is_short else self.add_opened(part)) + 1
        if part.is_short:
            self.encode_requests(part)
            self.ask(part, reply_count)
            return
        self.add_reserve(part)
        if self._mode == KEEP:
            self.add(self._requests.exec)
        self.ask(part, reply_count + (self._mode == KEEP))

    cdef bint _has_succeeded(self, const Part* part) noexcept nogil:
        if self._mode != KEEP:
            return self.reply_kind(part) == c"+"
        if part.is_short:
            return self.reply_kind(part) in b"*:"
        if self.reply_kind(part) != c"*" or part.last_reply < part.replies.start + 7:
            return False
        return memcmp(self.buffers.replies.start + part.last_reply - 7, b"+KEPT\r\n", 7) == 0

    cdef void _count_conflict(self) noexcept nogil:
        if self._ordered_attempts:
            self._ordered_attempts -= 1
        elif not self._has_conflict:
            self._conflicts = 0
        elif self._conflicts < CONFLICTS_MAX - 1:
            self._conflicts += 1
        else:
            self._ordered_attempts = ORDERED_ATTEMPTS

    cdef int _release(self, Part* part) except -1 nogil:
        part.progress = UNASKED
        if self._mode == KEEP:
            return (<Link> part.link).signal()
        if not ((<Link> part.link).closing or (part.is_short and self.reply_kind(part) == c"-")):  # a refused `_PART` leaves nothing
            (<Link> part.link).submit(bytes_data(self._requests.discard), bytes_len(self._requests.discard), 1, FOR_DISCARD)
        (<Link> part.link).is_in_transaction = False
        return 0

    cdef int release_all(self) except -1 nogil:
        """Releases the reservations that are left."""
        cdef int number
        for number in range(self.part_count()):
            if self.part(number).progress == ANSWERED:
                self._release(self.part(number))
        return 0
