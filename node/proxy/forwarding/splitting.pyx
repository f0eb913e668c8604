# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Divides a request or a transaction among the owners of its keys, and puts the replies together again.

There is a *piece* for each key. A *part* has the pieces for one link. It gets each request whose keys it has, or for
MGET, MSET, DEL and the like the same command with its share of the keys. Requests without keys go with the first key.
Redis and Valkey serve one slot at a time, so they get a part for each.

The pieces take several times the size of their request, and are exempt from maxmemory.
"""

cimport cython
from libc.string cimport memchr

from node.base.free_memory cimport can_allocate
from node.client.modes cimport NO_SLOT, Cursor, Transaction, queued_command, queued_count, read_queued
from node.dispatch.call cimport append_bulk, append_length
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.blob cimport SHARED_BYTES_MIN
from node.engine.core.buffer cimport append, close, exempt_buffer, reserve
from node.engine.core.numbers cimport parse_integer
from node.engine.core.spliced cimport Run
from node.engine.request cimport LARGE_BYTES
from node.proxy.forwarding.frames cimport REPLY_COPIES, Scanner, scan
from node.registry.command cimport SPLIT_COUNTS, SPLIT_PAIRS, SPLIT_VALUES, WATCH, Command

from node.proxy.forwarding.frames import TOO_LARGE, text

cdef enum:
    WATCHED = -1
    KEPT_ENCODED_BYTES = 4096

cdef Buffer _encoded  # for one function at a time; the GIL guards it


@cython.final
cdef class Pieces:
    def __cinit__(self):
        self._replies, self._any_slot = [], NO_SLOT

    def __dealloc__(self):
        close(&self._text)
        close(&self._wholes)
        close(&self._pieces)

    cdef int add_request(self, Call call) except -1:
        cdef int number, arg, index = self._wholes.size // sizeof(Whole)
        cdef int step = call.command.ranges[0].step if call.command.is_split() or call.command.route == WATCH else 0
        if step and (call.argc - 1) % step:
            step = 0
        cdef size_t start = self._text.size + _line_bytes(call.argc), at = start + _bulk_bytes(call.sizes[0]), end
        cdef Span name = Span(start, at)
        call.locate_keys()
        cdef int key_count = call.key_count
        call.encode(&self._text)
        end = self._text.size
        reserve(&self._pieces, key_count * sizeof(Piece))
        for number in range(key_count):
            arg = call.keys()[number]
            if step:
                key = Span(at, at + _bulk_bytes(call.sizes[arg]))
                at = key.end + (_bulk_bytes(call.sizes[arg + 1]) if step == 2 else 0)
                self._add(index, call.locate(arg).slot, key, at)
            else:
                start = self._text.size
                append_bulk(&self._text, call.argv[arg], call.sizes[arg])
                self._add(index, call.slot, Span(start, self._text.size), start)
        if not key_count:
            self._add(index, NO_SLOT, Span(0, 0), 0)
            step = 0
        whole = Whole(call.command.route, step, call.argc - step * key_count, name, Span(at, end), key_count, 0, Reply(NULL, 0))
        append(&self._wholes, &whole, sizeof(Whole))
        return 0

    cdef int add_transaction(self, Call call) except -1:
        """Adds the requests that the client has queued."""
        cdef const Transaction* transaction = call.client.transaction
        cdef Cursor cursor = Cursor(Run(NULL, 0, NULL), 0)
        cdef Call queued = <Call> (<Dispatcher> call.dispatcher).enter(call.client)
        cdef size_t index
        try:
            for index in range(queued_count(transaction)):
                run = read_queued(transaction, &cursor, queued)
                queued.encoded, queued.request_bytes = run.start, run.size
                if (<Command> queued_command(transaction, index)).route == SPLIT_PAIRS and not queued.argc % 2:
                    name, key = queued.arguments()[:2]
                    queued.use_args([name, key, b"", key])  # lacks a value too, but one node can report that
                queued.prepare(<Command> queued_command(transaction, index))
                self.add_request(queued)
        finally:
            (<Dispatcher> call.dispatcher).leave(queued)
        return 0

    def add_watched(self, bytes key not None, int slot):
        """Adds a key that only has to be reserved."""
        cdef size_t start = self._text.size
        append_bulk(&self._text, key, len(key))
        self._add(WATCHED, slot, Span(start, self._text.size), start)

    cdef void _add(self, int whole, int slot, Span key, size_t end) noexcept:
        piece = Piece(whole, slot, key, end, Reply(NULL, 0), False)
        append(&self._pieces, &piece, sizeof(Piece))
        if self._any_slot == NO_SLOT:
            self._any_slot = slot

    def keys(self):
        """The slot of each key."""
        cdef Part everything = Part.__new__(Part, self, None)
        for index in range(self.count()):
            everything._add(index)
        return everything.keys()

    cdef int begin_division(self) except -1:
        self._parts = {}
        return 0

    cdef int slot_to_assign(self, size_t index) noexcept:
        """NO_SLOT if the piece has been answered."""
        cdef Piece* piece = <Piece*> self._pieces.start + index
        if piece.slot == NO_SLOT:
            piece.slot = max(self._any_slot, 0)
        return NO_SLOT if piece.is_done else piece.slot

    cdef int assign(self, size_t index, Link link) except -1:
        name = link if link.is_native else self.slot_to_assign(index)
        cdef Part part = self._parts.get(name)
        if part is None:
            part = self._parts[name] = Part.__new__(Part, self, link)
        part._add(index)
        return 0

    cdef list end_division(self):
        parts, self._parts = list(self._parts.values()), None
        if self._text.size + self._pieces.size >= SHARED_BYTES_MIN:
            exempt_buffer(&self._text)
            exempt_buffer(&self._wholes)
            exempt_buffer(&self._pieces)
            for part in parts:
                exempt_buffer(&(<Part> part)._indexes)
        return parts

    cdef bytes reply(self, bint is_transaction):
        """Joins the replies, once all pieces have been answered."""
        cdef const Piece* pieces = <Piece*> self._pieces.start
        cdef const Whole* whole
        cdef size_t index, number, size = 0
        for part in self._replies:
            size += len(<bytes> part)
        if size > LARGE_BYTES and not can_allocate(REPLY_COPIES * size):
            return TOO_LARGE
        if is_transaction:
            append_length(&_encoded, c"*", self._wholes.size // sizeof(Whole))
        for index in range(self._wholes.size // sizeof(Whole)):
            whole = <Whole*> self._wholes.start + index
            if whole.reply.size:
                append(&_encoded, whole.reply.start, whole.reply.size)
            elif whole.route == SPLIT_COUNTS:
                append_length(&_encoded, c":", whole.total)
            else:
                append_length(&_encoded, c"*", whole.key_count)
                for number in range(whole.key_count):
                    append(&_encoded, pieces[number].value.start, pieces[number].value.size)
            pieces += whole.key_count or 1
        return _take_encoded()

    cdef void _copy(self, Buffer* into, size_t start, size_t end) noexcept:
        append(into, self._text.start + start, end - start)


@cython.final
cdef class Part:
    def __cinit__(self, Pieces pieces not None, Link link):
        self._all, self.link = pieces, link

    def __dealloc__(self):
        close(&self._indexes)

    cdef void _add(self, size_t index) noexcept:
        cdef int before = self.piece(self.count() - 1).whole if self.count() else WATCHED
        append(&self._indexes, &index, sizeof(size_t))
        self.request_count += self.piece(self.count() - 1).whole not in (before, WATCHED)

    @property
    def slot(self):
        """That of its first piece."""
        return self.piece(0).slot

    def keys(self):
        """The slot of each key."""
        cdef dict slots = {}
        for number in range(self.count()):
            piece = self.piece(number)
            if piece.key.end:
                slots[text(self._all._text.start[piece.key.start:piece.key.end])] = piece.slot
        return slots

    def by_key(self):
        """Splits it into parts of one piece."""
        cdef list parts = [Part.__new__(Part, self._all, self.link) for _ in range(self.count())]
        for number in range(self.count()):
            (<Part> parts[number])._add((<size_t*> self._indexes.start)[number])
        return parts

    cdef size_t _end_of_request(self, size_t first) noexcept:
        cdef size_t end = first + 1
        while end < self.count() and self.piece(end).whole == self.piece(first).whole:
            end += 1
        return end

    cdef bytes encode(self, bytes before, list argv, bytes after):
        """Encodes the part's requests between two others. Unless `argv` is None, `encode_keys` precedes `after`."""
        cdef size_t number, first, end = 0
        append(&_encoded, <const char*> before, len(before))
        for _ in range(self.request_count):
            first, end = end, self._end_of_request(end)
            whole = <Whole*> self._all._wholes.start + self.piece(first).whole
            append_length(&_encoded, c"*", whole.shared_count + whole.step * (end - first))
            self._all._copy(&_encoded, whole.name.start, whole.name.end)
            for number in range(first, end):
                self._all._copy(&_encoded, self.piece(number).key.start, self.piece(number).end)
            self._all._copy(&_encoded, whole.rest.start, whole.rest.end)
        if argv is not None:
            self._append_keys(argv)
        append(&_encoded, <const char*> after, len(after))
        return _take_encoded()

    cdef bytes encode_keys(self, list argv):
        """The request `argv` with its keys as further arguments."""
        self._append_keys(argv)
        return _take_encoded()

    cdef void _append_keys(self, list argv) noexcept:
        cdef size_t number, count = len(argv)
        cdef bytes argument
        for number in range(self.count()):
            count += self.piece(number).key.end != 0
        append_length(&_encoded, c"*", count)
        for argument in argv:
            append_bulk(&_encoded, argument, len(argument))
        for number in range(self.count()):
            self._all._copy(&_encoded, self.piece(number).key.start, self.piece(number).key.end)

    cdef int answer(self, bytes reply, bint is_transaction) except -1:
        """Takes the reply to its only request, or to its EXEC. An error becomes the reply to the whole request."""
        cdef Reply rest = Reply(reply, len(reply)), frame
        cdef size_t number, first, end = 0
        cdef int64_t count
        self._all._replies.append(reply)
        if is_transaction:
            _skip_line(&rest)
        for _ in range(self.request_count):
            first, end = end, self._end_of_request(end)
            whole = <Whole*> self._all._wholes.start + self.piece(first).whole
            if whole.route == SPLIT_VALUES and rest.start[0] == c"*":
                _skip_line(&rest)
                for number in range(first, end):
                    self.piece(number).value = _next_frame(&rest)
                continue
            frame = _next_frame(&rest)
            if whole.route == SPLIT_COUNTS and frame.size > 3 and parse_integer(frame.start + 1, frame.size - 3, &count):
                whole.total += count
            elif not whole.reply.size or frame.start[0] == c"-":
                whole.reply = frame
        for number in range(self.count()):
            self.piece(number).is_done = True
        return 0


cdef inline size_t _line_bytes(size_t number) noexcept:
    """The size of a line of RESP with a length."""
    cdef size_t size = 4
    while number >= 10:
        number, size = number // 10, size + 1
    return size


cdef inline size_t _bulk_bytes(size_t size) noexcept:
    return _line_bytes(size) + size + 2


cdef void _skip_line(Reply* rest) noexcept:
    cdef const char* end = <const char*> memchr(rest.start, c"\n", rest.size)
    if end != NULL:
        rest[0] = Reply(end + 1, rest.size - (end + 1 - rest.start))


cdef inline Reply _next_frame(Reply* rest) except *:
    cdef Scanner scanner = Scanner(0, 0)
    cdef Reply frame = Reply(rest.start, scan(&scanner, rest.start, rest.size))
    if not frame.size:
        raise ValueError("another node has sent too few replies")
    rest[0] = Reply(rest.start + frame.size, rest.size - frame.size)
    return frame


cdef bytes _take_encoded():
    try:
        return _encoded.start[:_encoded.size]
    finally:
        _encoded.size = 0
        if _encoded.capacity > KEPT_ENCODED_BYTES:
            close(&_encoded)
