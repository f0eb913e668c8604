# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Divides requests among the owners of their keys, and puts the replies together again.

A *piece* is what one owner runs of a request: all of it, or for MGET, MSET, DEL and the like the same command with
some of the keys. A *part* has the pieces for one link. Redis and Valkey serve one slot at a time, so they get a part for each.
"""

cimport cython

from node.dispatch.call cimport append_bulk, append_length
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.keyspace.database cimport Keyspace
from node.proxy.frames cimport split
from node.registry.command cimport SPLIT_COUNTS, SPLIT_PAIRS, SPLIT_VALUES, WATCH, Command


@cython.final
cdef class Request:
    """A client's request, whose `reply` is complete once all its pieces have been answered."""

    cdef readonly list keys, slots
    cdef list _argv
    cdef int _route
    cdef int _step  # the arguments that go with each key; 0 if it cannot be split
    cdef list _values
    cdef Py_ssize_t _count
    cdef bytes _reply

    def __cinit__(self, Command command not None, list argv not None, Keyspace db not None):
        cdef bytes key
        self._argv, self._route = argv, command.route
        if self._route == SPLIT_PAIRS and not len(argv) % 2:
            self.keys = []  # any node can report that
        elif command.is_split() or self._route == WATCH:
            self._step = command.ranges[0].step
            self.keys = argv[1:len(argv) + 1 + command.ranges[0].last:self._step]
        else:
            self.keys = argv[1:2] if command.has_one_key else keys_of(command, argv)
        if not command.names_keys:  # a shard channel belongs to no database
            db = db.databases[0]
        self.slots = [db.slot_for(key, len(key)) for key in self.keys]
        if self._route == SPLIT_VALUES:
            self._values = [None] * len(self.keys)

    def whole(self):
        """The piece that has all its keys."""
        return _new_piece(self, list(range(len(self.keys))))

    def reply(self):
        if self._reply is not None:
            return self._reply
        return b":%d\r\n" % self._count if self._values is None else b"*%d\r\n%b" % (len(self._values), b"".join(self._values))


@cython.final
cdef class Piece:
    cdef Request _request
    cdef list _numbers  # among the request's keys

    def by_key(self):
        """Splits it further: the slot, the encoded request and the piece of each key."""
        cdef list found = []
        for number in self._numbers:
            piece = _new_piece(self._request, [number])
            found.append((self._request.slots[number], _encoded(b"", [piece]), piece))
        return found

    cpdef answer(self, bytes reply):
        """Takes its reply. An error becomes the reply to the whole request."""
        cdef Request request = self._request
        if reply[0] == c"*" and request._route == SPLIT_VALUES:
            for number, value in zip(self._numbers, split(reply[reply.index(b"\n") + 1:]), strict=True):
                request._values[number] = value
        elif reply[0] == c":" and request._route == SPLIT_COUNTS:
            request._count += int(reply[1:])
        elif request._reply is None or reply[0] == c"-":
            request._reply = reply

    cdef int encode(self, Buffer* into) except -1:
        cdef list argv = self._request._argv
        cdef Py_ssize_t number, arg, step = self._request._step
        cdef Py_ssize_t rest = 1 + step * len(self._request.keys)  # the arguments from here on go with every piece
        append_length(into, c"*", 1 + step * len(self._numbers) + len(argv) - rest)
        _append_argument(into, argv[0])
        for number in self._numbers:
            for arg in range(1 + step * number, 1 + step * (number + 1)):
                _append_argument(into, argv[arg])
        for arg in range(rest, len(argv)):
            _append_argument(into, argv[arg])
        return 0


@cython.final
cdef class Part:
    """`keys` and `slots` run in parallel. They include the watched keys."""

    cdef readonly object link
    cdef readonly list pieces, keys, slots

    def __cinit__(self, link):
        self.link, self.pieces, self.keys, self.slots = link, [], [], []

    def encode(self, bytes prefix not None):
        """Its requests, after `prefix`."""
        return _encoded(prefix, self.pieces)

    def encode_keys(self, list argv not None):
        """The request `argv` with its keys as further arguments."""
        cdef Buffer encoded = Buffer(NULL, 0, 0)
        try:
            append_length(&encoded, c"*", len(argv) + len(self.keys))
            for argument in argv + self.keys:
                _append_argument(&encoded, argument)
            return encoded.start[:encoded.size]
        finally:
            close(&encoded)

    def answer(self, bytes reply not None):
        """Takes the reply to its EXEC."""
        for piece, frame in zip(self.pieces, split(reply[reply.index(b"\n") + 1:]), strict=True):
            (<Piece> piece).answer(frame)


def keys_of(Command command not None, list argv not None):
    """A malformed request has none: its handler reports it."""
    try:
        return [argv[position] for position, _ in command.keys_of(argv)]
    except ValueError:
        return []


def slots_of(list pieces not None):
    """The slot of each of their keys."""
    cdef Piece piece
    return [piece._request.slots[number] for piece in pieces for number in piece._numbers]


def divide(list pieces not None, dict watched not None, list links not None):
    """Returns the parts. `watched` has the slots of further keys. `links` has the link for each key, first of the pieces.

    Requests without keys all go to the first part.
    """
    cdef dict parts = {}
    cdef Py_ssize_t at = 0
    cdef Piece piece, last
    cdef Request request
    cdef Part part
    for piece in pieces:
        request = piece._request
        if not piece._numbers:
            part = next(iter(parts.values())) if parts else _part_for(parts, links[0], [*slots_of(pieces), *watched.values()][0])
            part.pieces.append(piece)
        for number in piece._numbers:
            part = _part_for(parts, links[at], request.slots[number])
            last = part.pieces[len(part.pieces) - 1] if part.pieces else None
            if last is None or last._request is not request:
                part.pieces.append(last := _new_piece(request, []))
            last._numbers.append(number)
            part.keys.append(request.keys[number])
            part.slots.append(request.slots[number])
            at += 1
    for key, slot in watched.items():
        part = _part_for(parts, links[at], slot)
        part.keys.append(key)
        part.slots.append(slot)
        at += 1
    return list(parts.values())


cdef Part _part_for(dict parts, link, slot):
    cdef Part part = parts.get(link)
    return parts.setdefault(link if link.is_native else (link, slot), Part(link)) if part is None else part


cdef Piece _new_piece(Request request, list numbers):
    cdef Piece piece = Piece.__new__(Piece)
    piece._request, piece._numbers = request, numbers
    return piece


cdef bytes _encoded(bytes prefix, list pieces):
    cdef Buffer encoded = Buffer(NULL, 0, 0)
    try:
        if prefix:
            append(&encoded, <const char*> prefix, len(prefix))
        for piece in pieces:
            (<Piece> piece).encode(&encoded)
        return encoded.start[:encoded.size]
    finally:
        close(&encoded)


cdef inline int _append_argument(Buffer* into, bytes argument) except -1:
    append_bulk(into, argument, len(argument))
    return 0
