"""Parses a client's bytes into requests, each a list of bytes: RESP arrays of bulk strings, and inline
commands.

Two readers share the work. The *quick* reader hands a whole chunk to hiredis, whose C code is several times
faster than anything written here. But hiredis was made for replies: it allocates what a header announces,
knows no inline commands, and accepts integers, nulls, maps and nested arrays where a request may hold only
bulk strings. So it gets only chunks that start with `*` at a request boundary and announce nothing large. Its
result is used only if it consists of lists of byte strings and the chunk ends at a request boundary.

Anything unusual goes, from the same boundary, to the *careful* reader, which knows Redis's limits and errors
and can stop and resume at any byte. A large argument that arrives in many chunks is assembled in its final
buffer, because copying hundreds of megabytes would stall all clients.

A sentinel fed after the chunk shows whether hiredis stopped in the middle of a request: it comes out as the
last result only if hiredis did not. It is an unguessable integer, because a value that a client could send
would not distinguish a truncated request from a complete one. A chunk that can hold only one request needs no
sentinel: once the request is out, hiredis has nothing left.

hiredis returns simple strings, verbatim strings and big numbers like bulk strings, and sets, pushes and
attributes like arrays. Distinguishing them would slow down every request, so the quick reader accepts them.
No client sends them in a request, and only that request would be affected.

Source: the RESP specification, "Sending commands to a Redis server" and "Inline commands".
"""

from __future__ import annotations

import re
import secrets
from itertools import chain

import hiredis

from node.base.free_memory import can_allocate
from node.base.integers import parse_integer
from node.base.tokens import split_words
from node.compiled.words import LongWord, take_words

MAX_INLINE_BYTES = 64 * 1024
MAX_BULK_BYTES = 512 * 1024 * 1024
MAX_HEADER_BYTES = 64 * 1024
MAX_ARGUMENT_COUNT = 2**31 - 1
MAX_UNAUTHENTICATED_ARGUMENTS = 10
MAX_UNAUTHENTICATED_BULK_BYTES = 16384
LARGE_BULK_BYTES = 64 * 1024
ALONE_BYTES_MAX = 4096

SPEAKS_TLS = b"this port does not speak TLS"

Request = list[bytes]

_TLS_HANDSHAKE = b"\x16\x03"  # a TLS record's type and first version byte; no command starts like this
_SENTINEL = secrets.randbelow(2**62) + 1
_SENTINEL_BYTES = b":%d\r\n" % _SENTINEL
_announces_much = re.compile(rb"\*\d{6}").search  # only for arrays: hiredis does not preallocate strings
_begins_large = re.compile(  # an early argument is large: the careful reader copies it only once
    rb"\*\d+\r\n(?:\$\d{1,3}\r\n[^\r]*\r\n){0,4}\$\d{5}"
).match
_ONLY_BYTES = {bytes}
_MAP = ord("%")  # `in` is quicker with an integer


class RequestParser:
    """Parses chunks as they arrive from the socket; one per connection.

    After a protocol error, `error` holds its text (without the leading `-ERR `). The requests returned by
    that call are still valid, but the rest of the input is not, and nothing more may be fed. While `large` is
    set, the caller may pass that argument's bytes to it directly, and only the later bytes to `feed`.
    """

    __slots__ = (
        "_args",
        "_args_bytes",
        "_args_left",
        "_bulk_bytes",
        "_needed_bytes",
        "_pending",
        "_reader",
        "authenticated",
        "error",
        "large",
        "max_bulk_bytes",
    )

    def __init__(self, max_bulk_bytes: int = MAX_BULK_BYTES) -> None:
        self.max_bulk_bytes = max_bulk_bytes
        self.authenticated = True
        self.error: bytes | None = None
        self._reader: hiredis.Reader | None = None  # rarely needed, since compiled code parses most input
        self._pending = bytearray()  # what the careful reader has not consumed
        self._needed_bytes = 0  # how long _pending must be before it is parsed again
        self._args: Request = []
        self._args_bytes = 0
        self._args_left = 0  # arguments the request in progress still lacks
        self._bulk_bytes = -1  # announced length of the argument in progress, -1 before its header
        self.large: LongWord | None = None  # that argument when it is large

    @property
    def is_waiting(self) -> bool:
        """Whether an incomplete request is buffered."""
        return bool(self._pending or self._args_left)

    def pending_bytes(self) -> int:
        """The buffered bytes of an incomplete request."""
        large_bytes = 0 if self.large is None else self.large.taken_bytes
        return len(self._pending) + large_bytes + self._args_bytes

    def feed(self, data: bytes) -> list[Request]:
        """The requests that `data` completes, in order. May set `error`."""
        # The usual chunk without pipelining: no second array header, and a short count in the first.
        is_short = 3 < len(data) < ALONE_BYTES_MAX
        is_alone = is_short and data[0] == 42 and 42 not in data[1:] and 13 in data[2:4]
        # An unauthenticated client's count must have one digit, which keeps it within the limits.
        if is_alone and not (self._pending or self._args_left) and (self.authenticated or data[2] == 13):
            reader = self._reader = self._reader or hiredis.Reader()
            reader.feed(data)
            try:
                request = reader.gets()
                if request and not reader.has_data():
                    for word in request:
                        if type(word) is not bytes:
                            break
                    else:
                        return [request]
            except (hiredis.ProtocolError, TypeError):
                pass  # read again below, where the error is found
            self._reader = None
        return self._feed_any(data)

    def _feed_any(self, data: bytes) -> list[Request]:
        requests: list[Request] = []
        if self.large is not None:
            data = data[self.large.take(data, 0) :]
            word = self.large.whole()
            if word is None:
                return requests
            self._take_large(word)
            if not self._args_left:
                requests.append(self._args)
                self._args, self._args_bytes = [], 0
        if self._pending or self._args_left:
            self._pending += data
            if len(self._pending) < self._needed_bytes:
                return requests
            self._needed_bytes = 0
            data = bytes(self._pending)
            self._pending.clear()
            data = self._careful(data, requests, one=True)
        while data and self.error is None:
            if data[0] != 42 or not self.authenticated or _begins_large(data) or _announces_much(data):
                data = self._careful(data, requests, one=False)
            else:
                data = self._quick(data, requests)
        return requests

    def _quick(self, data: bytes, requests: list[Request]) -> bytes:
        """Parses `data` with hiredis; returns the rest, which hiredis cannot handle."""
        reader = self._reader = self._reader or hiredis.Reader()
        reader.feed(data + _SENTINEL_BYTES)
        try:
            found = list(iter(reader.gets, False))
            if found and found[-1] == _SENTINEL:
                found.pop()
                words = found[0] if len(found) == 1 else chain.from_iterable(found)
                strings = set(map(type, words)) == _ONLY_BYTES
                if strings and all(found) and not (_MAP in data and dict in map(type, found)):
                    requests += found
                    return b""
        except (hiredis.ProtocolError, TypeError):
            found = []
        self._reader = None
        boundary = wire_length(found)
        if 0 < boundary < len(data) and data[boundary] == 42:
            requests += found
            data = data[boundary:]
        return self._careful(data, requests, one=False)

    def _careful(self, data: bytes, requests: list[Request], one: bool) -> bytes:
        """Parses requests from `data`, only the first with `one`; keeps an incomplete one for the next call.

        Returns the bytes left for the quick reader: with `one`, everything after the request.
        """
        pos, end = 0, len(data)
        while pos < end:
            if self._args_left:
                pos = self._arguments(data, pos)
            elif data[pos] == 42:
                pos = self._count(data, pos)
            else:
                pos = self._inline(data, pos, requests)
            if self.error is not None:
                return b""
            if pos < 0:
                return b""
            if self._args and not self._args_left:
                requests.append(self._args)
                self._args, self._args_bytes = [], 0
                if one:
                    return data[pos:]
        return b""

    def _wait(self, data: bytes, pos: int, needed_bytes: int = 0) -> int:
        """Buffers data[pos:] until at least `needed_bytes` have arrived."""
        self._pending += data[pos:]
        self._needed_bytes = needed_bytes
        return -1

    def _fail(self, text: bytes) -> int:
        self.error = b"Protocol error: " + text
        return -1

    def _count(self, data: bytes, pos: int) -> int:
        """Reads `*<count>\\r\\n` at `pos`; returns the offset after it, or -1 if incomplete or invalid."""
        line_end = data.find(b"\r\n", pos)
        if line_end < 0:
            if len(data) - pos > MAX_HEADER_BYTES:
                return self._fail(b"too big mbulk count string")
            return self._wait(data, pos)
        count = parse_integer(data[pos + 1 : line_end])
        if count is None or count > MAX_ARGUMENT_COUNT:
            return self._fail(b"invalid multibulk length")
        if count > MAX_UNAUTHENTICATED_ARGUMENTS and not self.authenticated:
            return self._fail(b"unauthenticated multibulk length")
        self._args_left = max(count, 0)
        return line_end + 2

    def _arguments(self, data: bytes, pos: int) -> int:
        """Reads arguments of the request in progress; returns the offset after them, or -1 if incomplete."""
        end = len(data)
        while self._args_left:
            if self._bulk_bytes < 0 and self.authenticated:
                pos = self._short_words(data, pos)
                if not self._args_left:
                    break
            if self._bulk_bytes < 0:
                pos = self._length(data, pos)
                if pos < 0:
                    return -1
            after = pos + self._bulk_bytes
            if after + 2 > end:
                if self._bulk_bytes >= LARGE_BULK_BYTES:
                    self.large = LongWord(self._bulk_bytes)
                    self.large.take(data, pos)
                    return -1
                return self._wait(data, pos, self._bulk_bytes + 2)
            self._args.append(data[pos:after])
            self._args_bytes += self._bulk_bytes
            self._bulk_bytes = -1
            self._args_left -= 1
            pos = after + 2
        return pos

    def _short_words(self, data: bytes, pos: int) -> int:
        """Reads the complete short arguments from `pos` on; returns the offset after them."""
        args = self._args
        held = len(args)
        pos = take_words(data, pos, self._args_left, args)
        self._args_left -= len(args) - held
        self._args_bytes += sum(map(len, args[held:]))
        return pos

    def _take_large(self, word: bytes) -> None:
        """Appends the large argument, which is now complete."""
        self._args.append(word)
        self._args_bytes += self._bulk_bytes
        self._args_left -= 1
        self._bulk_bytes = -1
        self.large = None

    def _length(self, data: bytes, pos: int) -> int:
        """Reads `$<length>\\r\\n` at `pos`."""
        line_end = data.find(b"\r\n", pos)
        if line_end < 0:
            if len(data) - pos > MAX_HEADER_BYTES:
                return self._fail(b"too big bulk count string")
            return self._wait(data, pos)
        if data[pos] != 36:
            return self._fail(b"expected '$', got '%c'" % data[pos])
        length = parse_integer(data[pos + 1 : line_end])
        if length is None or not 0 <= length <= self.max_bulk_bytes:
            return self._fail(b"invalid bulk length")
        if length > MAX_UNAUTHENTICATED_BULK_BYTES and not self.authenticated:
            return self._fail(b"unauthenticated bulk length")
        if length >= LARGE_BULK_BYTES and not can_allocate(2 * length):  # it is copied when it is stored
            return self._fail(b"not enough memory for an argument of this length")
        self._bulk_bytes = length
        return line_end + 2

    def _inline(self, data: bytes, pos: int, requests: list[Request]) -> int:
        if data.startswith(_TLS_HANDSHAKE, pos):
            return self._fail(SPEAKS_TLS)
        line_end = data.find(b"\n", pos)
        if line_end < 0:
            if len(data) - pos > MAX_INLINE_BYTES:
                return self._fail(b"too big inline request")
            return self._wait(data, pos)
        if line_end - pos > MAX_INLINE_BYTES:
            return self._fail(b"too big inline request")
        line = data[pos:line_end]
        args = split_words(line[:-1] if line.endswith(b"\r") else line)
        if args is None:
            return self._fail(b"unbalanced quotes in request")
        if args:
            requests.append(args)
        return line_end + 1


def wire_length(requests: list[Request]) -> int:
    """The size of these requests on the wire with canonical headers; 0 if any is not a valid request."""
    length = 0
    for request in requests:
        if type(request) is not list or not request or set(map(type, request)) != _ONLY_BYTES:
            return 0
        length += 3 + len(str(len(request)))
        for argument in request:
            size = len(argument)
            length += size + 6 if size < 10 else size + 5 + len(str(size))
    return length
