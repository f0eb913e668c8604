"""A client's connection: bytes in, requests served, bytes out; never waits.

The reactor calls `readable` and `writable`. Replies accumulate in `_out` during the turn and are sent
together at its end (`flush`); what the socket does not accept is sent when it is writable again. While the
session is blocked, the requests after the blocking one wait here, nothing more is read, and only a hang-up is
noticed. An unblocked session resumes when the turn's commands are done (`go_on`), never inside the command
that unblocked it.

Replies to writes may have to wait for replicas (`hold_next`). The turn's output is then held, and later
output queues after it.

The compiled data plane (`node.compiled.serving`) reads and sends for connections that are not `careful`, runs
what it can, and calls `serve`, `hold`, `feed`, `keep_unsent` and `all_sent` for the rest.
"""

from __future__ import annotations

import os
import select
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager
from socket import AF_UNIX, IPPROTO_TCP, MSG_MORE, TCP_NODELAY, socket
from typing import Protocol

from node.tls.openssl import SslHandle
from node.compiled.words import LongWord
from node.config.special import BufferLimit
from node.observe.stats import Stats
from node.resp.encode import error
from node.resp.request import MAX_BULK_BYTES, Request, RequestParser
from node.client.held import HeldReplies
from node.client.session import Session
from node.tls.socket import TlsSocket

READ_BYTES = 64 * 1024
READ_BIG_BYTES = 1024 * 1024
SEND_BYTES = 128 * 1024
JOIN_BYTES = 16 * 1024
PORTION = 64
"""The number of requests run between two checks of the client's output limit."""
LONG_MESSAGE_BYTES = 16 * 1024
_READING = select.EPOLLIN
_NOT_READING = select.EPOLLRDHUP


class Socket(Protocol):
    """What a connection needs of its socket: a plain one, or node.tls.socket's."""

    def fileno(self) -> int: ...
    def recv(self, limit_bytes: int, /) -> bytes: ...
    def send(self, data: bytes, /) -> int: ...
    def close(self) -> None: ...


class Serve(Protocol):
    """The dispatcher's `serve`."""

    def __call__(self, session: Session, requests: list[Request], out: list[bytes], /) -> int: ...


class Host(Protocol):
    """What a connection needs of the reactor."""

    serve: Serve
    stats: Stats

    def at_long_request(self) -> AbstractContextManager[None]: ...
    def has_output(self, connection: Connection, /) -> None: ...
    def hold(self, replies: HeldReplies, /) -> None: ...
    def interested(self, connection: Connection, mask: int) -> None: ...
    def has_pushes(self, connection: Connection) -> None: ...
    def may_go_on(self, connection: Connection) -> None: ...
    def closed(self, connection: Connection, reason: str) -> None: ...
    def query_buffer_limit_bytes(self) -> int: ...
    def query_limit_exceeded(self, session: Session) -> None: ...
    def output_limit(self, session: Session) -> BufferLimit: ...
    def output_limit_exceeded(self, session: Session) -> None: ...
    def protocol_error(self, session: Session, text: str) -> None: ...
    def now_ms(self) -> int: ...


class Connection:
    """One client socket, non-blocking. Implements the session's Transport."""

    __slots__ = (
        "_closing",
        "_held",
        "_host",
        "_mask",
        "_on_sent",
        "_out",
        "_overflowed",
        "_paced",
        "_queued",
        "_read_bytes",
        "_socket",
        "_soft_since_ms",
        "_stats",
        "_unsent",
        "_unsent_bytes",
        "_waiting",
        "_writes",
        "careful",
        "fd",
        "parser",
        "partial",
        "session",
        "ssl_handle",
    )

    session: Session

    def __init__(self, sock: Socket | None, host: Host, parser: RequestParser) -> None:
        """Without a socket, this is the template that node.compiled.accepting copies for each descriptor."""
        self._socket = sock
        self.fd = -1 if sock is None else sock.fileno()
        self.parser = parser
        self._host = host
        self._stats = host.stats
        self._mask = _READING
        self._read_bytes = READ_BYTES
        self._out: list[bytes] = []
        self._unsent: deque[bytes] = deque()  # output that the socket has not accepted; precedes _out
        self._unsent_bytes = 0
        self._paced = False  # whether _unsent leaves one piece a turn
        self._on_sent: list[Callable[[], None]] = []
        self._writes: list[int] = []  # indexes in _out of replies that wait for replicas
        self._held: deque[HeldReplies] = deque()  # held output of earlier turns; precedes _out
        self._queued = False  # whether the reactor knows that there is output
        self._waiting: list[Request] = []
        self._closing = False  # close once the output is sent
        self._overflowed = False  # a message exceeded the output limit: see `push`
        self._soft_since_ms = 0
        # An incomplete request, or a long transaction, buffered by the compiled data plane.
        self.partial: bytes | bytearray | None = None
        self.careful = False  # the parser is in the middle of a request
        # The handle of a TLS socket, for the compiled data plane.
        self.ssl_handle = SslHandle(sock.ssl) if isinstance(sock, TlsSocket) else None

    @property
    def socket(self) -> Socket:
        """The socket object, created from the descriptor when Python first needs it."""
        if self._socket is None:
            self._socket = socket(fileno=self.fd)
            self._socket.setblocking(False)
        return self._socket

    # The reactor's side

    def readable(self) -> None:
        if self.session.blocked is not None:  # few blocked clients send anything, so only they pay for this
            self._watch(_NOT_READING)
            return
        if self.parser.large is not None and self.ssl_handle is None:
            self._receive_large(self.parser.large)
            return
        try:
            data = self.socket.recv(self._read_bytes)
        except BlockingIOError:
            if self.partial is not None:  # it may contain complete requests
                data, self.partial = bytes(self.partial), None
                self.feed(data)
            return
        except OSError as broken:
            self.fail(str(broken))
            return
        if not data:
            self.fail("the client closed the connection")
            return
        self.received(data)

    def _receive_large(self, word: LongWord) -> None:
        """Reads the available bytes of a long argument, and nothing after it."""
        try:
            size = word.receive(self.fd)
        except BlockingIOError:
            return
        except OSError as broken:
            self.fail(str(broken))
            return
        if not size:
            self.fail("the client closed the connection")
            return
        self._stats.reads_processed += 1
        self._stats.input_bytes += size
        self.feed(b"")

    def received(self, data: bytes) -> None:
        """Handles bytes read from the socket."""
        stats = self._stats
        stats.reads_processed += 1
        stats.input_bytes += len(data)
        if self.partial is not None:
            data, self.partial = bytes(self.partial) + data, None
        self.feed(data)

    def feed(self, data: bytes) -> None:
        """Parses the client's bytes and serves the complete requests."""
        parser = self.parser
        requests = parser.feed(data)
        if requests:
            self._stats.batches += 1
            self._stats.requests += len(requests)
            if self._read_bytes == READ_BYTES:
                self.serve(requests)
            else:  # the first request arrived in several pieces
                self._read_bytes = READ_BYTES
                with self._host.at_long_request():
                    self.serve(requests)
        else:
            self.session.last_seen_ms = self._host.now_ms()  # a loading replica sends empty lines
            self._read_bytes = READ_BIG_BYTES  # only for a long request: so many short ones would stall us
            # The rest after a complete request is less than a chunk, and so below any limit.
            limited = parser.is_waiting and not self.session.moves_slots
            if limited and parser.pending_bytes() > self._host.query_buffer_limit_bytes():
                self._host.query_limit_exceeded(self.session)
                self.fail("the query buffer limit was exceeded")
        if parser.error is not None:
            self._protocol_error()
        self._follow_parser()

    def _follow_parser(self) -> None:
        """Keeps the data plane away while the parser holds input or replies are held."""
        self.careful = self.parser.is_waiting or bool(self._writes or self._held)

    def hold(self, data: bytes) -> None:
        """Keeps the input that follows a request for which `serve` returned False."""
        if self.session.blocked is not None:
            self._waiting += self.parser.feed(data)
            self._follow_parser()

    def serve(self, requests: list[Request]) -> bool:
        """Runs requests; False if the session is now blocked or closing."""
        session = self.session
        session.is_plain = False
        if len(requests) <= PORTION:
            done = self._host.serve(session, requests, self._out)
        else:
            done = self._serve_in_portions(requests)
        if self._out and not self._queued:
            self._queued = True
            self._host.has_output(self)
        if session.blocked is not None:
            self._waiting = requests[done:]
            self._watch(_NOT_READING)
            return False
        return not session.closing

    def _serve_in_portions(self, requests: list[Request]) -> int:
        """Runs many requests in portions, while the output stays within the limit; returns how many ran."""
        done = 0
        while done < len(requests) and self.is_within_output_limit():
            portion = requests[done : done + PORTION]
            ran = self._host.serve(self.session, portion, self._out)
            done += ran
            if ran < len(portion) or self.session.blocked is not None:
                break
        return done

    def _protocol_error(self) -> None:
        if self.session.blocked is not None or self._closing or self.fd < 0:
            return  # earlier requests come first; the error is checked again when they are done
        text = self.parser.error or b""
        self._host.protocol_error(self.session, text.decode("utf-8", "backslashreplace"))
        self.send(error(b"ERR " + text))
        self.close(after_output=True)

    def hung_up(self) -> bool:
        """Closes after the client hung up. True if nobody else needs to be notified."""
        session = self.session
        is_quiet = not session.peculiar and session.tracked is None and session.subscriptions is None
        self.fail("the client closed the connection")
        return is_quiet

    def writable(self) -> None:
        """Flushes, unless this turn has queued output: that must wait until the AOF is written."""
        if not self._queued:
            self.flush()

    def flush(self) -> None:
        """Sends as much pending output as the socket accepts."""
        self._queued = False
        out = self._out
        if self._writes or self._held:
            self._hold()
            if not out and self._held:
                return
        if self._unsent:
            self._keep(b"".join(out))
            out.clear()
            self._send_unsent()
            return
        if not out or self.fd < 0:
            if self._closing:
                self.fail("closed after the last reply")
            return
        data = out[0] if len(out) == 1 else b"".join(out)
        sent = self._send(data)
        if sent == len(data):
            out.clear()
            if self._mask != _READING or self._closing or self._on_sent or self._soft_since_ms:
                self.all_sent()
        elif sent >= 0:
            out.clear()
            self.keep_unsent(data, sent)

    def _hold(self) -> None:
        """Holds back the output that must wait for replicas, and all output after it."""
        held, out = self._held, self._out
        if out:
            count = len(out)
            replies = HeldReplies(out.copy(), [at for at in self._writes if at < count], self._let_go)
            self._writes = [at - count for at in self._writes if at >= count]  # a blocked client's reply
            out.clear()
            held.append(replies)
            if replies.writes:
                self._host.hold(replies)
            else:
                replies.settled = True
        while held and held[0].settled:
            out += held.popleft().pieces
        self._follow_parser()

    def _let_go(self) -> None:
        """Schedules a flush, because held output was released."""
        if not self._queued and self.fd >= 0:
            self._queued = True
            self._host.has_output(self)

    def keep_unsent(self, data: bytes, start: int, begun_bytes: int = 0) -> None:
        """Keeps `data` from `start` on, which the socket did not accept, and waits until it is writable.

        With TLS, the first `begun_bytes` of that rest are already encrypted.
        """
        if begun_bytes:
            assert isinstance(self.socket, TlsSocket)
            self.socket.has_encrypted(begun_bytes)
        self._keep(data, start)
        self._set_mask(self._mask | select.EPOLLOUT)
        self.check_output_limit()

    def _send(self, data: bytes, *flags: int) -> int:
        """How many bytes the socket accepted; -1 if the connection is gone."""
        try:
            sent = self.socket.send(data, *flags)
        except BlockingIOError:
            return 0
        except OSError as broken:
            self.fail(str(broken))
            return -1
        self._stats.writes_processed += 1
        self._stats.output_bytes += sent
        return sent

    def _keep(self, data: bytes, start: int = 0) -> None:
        """Queues `data` from `start` on for the socket, in pieces that are neither tiny nor huge.

        Otherwise each small read by a slow client would cost a copy of all pending output.
        """
        unsent = self._unsent
        size = len(data) - start
        self._unsent_bytes += size
        if unsent and len(unsent[-1]) + size <= JOIN_BYTES:
            unsent[-1] += data[start:]
        else:
            unsent.extend([data[at : at + SEND_BYTES] for at in range(start, len(data), SEND_BYTES)])

    def _send_unsent(self) -> None:
        unsent = self._unsent
        while unsent:
            piece = unsent[0]
            sent = self._send(piece)
            if sent < 0:
                return
            self._unsent_bytes -= sent
            if sent < len(piece):
                unsent[0] = piece[sent:]
                self.check_output_limit()
                return
            unsent.popleft()
            if self._paced and unsent:
                return
        self._paced = False
        self.all_sent()

    def all_sent(self) -> None:
        """Called when the socket has accepted all pending output."""
        self._soft_since_ms = 0
        if self._closing and not self._held:
            self.fail("closed after the last reply")
        elif self._mask & select.EPOLLOUT:
            self._set_mask(self._mask & ~select.EPOLLOUT)
        if self._on_sent and not self._held:
            callbacks, self._on_sent = self._on_sent, []
            for callback in callbacks:
                callback()

    def check_output_limit(self) -> None:
        """Also called by the cron, because a client that never reads causes no event."""
        if self._is_over_output_limit():
            self._over_output_limit()

    def _is_over_output_limit(self) -> bool:
        size = self.output_bytes()
        if not size:
            self._soft_since_ms = 0
            return False
        limit = self._host.output_limit(self.session)
        if limit.hard_bytes and size > limit.hard_bytes:
            return True
        if not limit.soft_bytes or size <= limit.soft_bytes:
            self._soft_since_ms = 0
            return False
        now_ms = self._host.now_ms()
        self._soft_since_ms = self._soft_since_ms or now_ms
        return now_ms - self._soft_since_ms > limit.soft_seconds * 1000

    def is_within_output_limit(self) -> bool:
        """Whether the client may continue. A slow reader is closed before its replies fill memory."""
        if self.fd >= 0:
            self.check_output_limit()
        return self.fd >= 0 and not self.session.closing

    def _over_output_limit(self) -> None:
        self._host.output_limit_exceeded(self.session)
        self.fail("the output buffer limit was exceeded")

    def _watch(self, reading: int) -> None:
        self._set_mask(reading | (self._mask & select.EPOLLOUT))

    def _set_mask(self, mask: int) -> None:
        if mask != self._mask and self.fd >= 0:
            self._mask = mask
            self._host.interested(self, mask)

    def fail(self, reason: str) -> None:
        """Ends the connection at once."""
        if self.fd < 0:
            return
        self._host.closed(self, reason)
        if self._socket is None:
            os.close(self.fd)
        else:
            self._socket.close()
        self.fd = -1
        self._out.clear()
        self._writes.clear()
        self._held.clear()
        self._unsent.clear()
        self._unsent_bytes = 0
        self._on_sent.clear()
        self._waiting.clear()
        self.session.end()

    # The session's side (Transport)

    def send(self, data: bytes) -> None:
        if self.fd < 0:
            return
        self._out.append(data)
        if not self._queued:
            self._queued = True
            self._host.has_output(self)

    def send_paced(self, chunks: list[bytes]) -> None:
        if self.fd < 0 or self._out or self._held:  # earlier output has to leave first
            self.send(b"".join(chunks))
            return
        self._paced = True
        for chunk in chunks:
            self._keep(chunk)
        self._set_mask(self._mask | select.EPOLLOUT)
        self.check_output_limit()

    def send_with_next(self, data: bytes) -> None:
        if self.fd < 0 or self._out or self._unsent or self._held or not isinstance(self.socket, socket):
            self.send(data)
            return
        sent = self._send(data, MSG_MORE)
        if 0 <= sent < len(data):
            self.keep_unsent(data, sent)

    def send_now(self) -> None:
        if self.fd >= 0 and isinstance(self.socket, socket) and self.socket.family != AF_UNIX:
            self.socket.setsockopt(IPPROTO_TCP, TCP_NODELAY, 1)  # setting it again flushes pending output

    def hold_next(self) -> None:
        self._writes.append(len(self._out))
        self.careful = True

    def push(self, data: bytes) -> None:
        """Never closes the connection, because the caller is looping over clients: `go_on` does it."""
        if self.fd < 0 or self._overflowed:
            return
        if self._writes and self._writes[-1] == len(self._out):
            self._writes[-1] += 1  # the reply is still to come
        self._out.append(data)
        if not self._queued:
            self._queued = True
            self._host.has_pushes(self)
        if len(data) > LONG_MESSAGE_BYTES and self._is_over_output_limit():
            self._overflowed = True
            self._host.may_go_on(self)

    def close(self, after_output: bool) -> None:
        self.session.closing = True
        if not after_output:
            self.fail("closed by the server")
            return
        self._closing = True
        self._waiting.clear()
        self._watch(_NOT_READING)
        if not self._queued:
            self._queued = True
            self._host.has_output(self)

    def resume(self) -> None:
        self._host.may_go_on(self)

    def go_on(self) -> None:
        """Serves the input that waited while the session was blocked. Called when no command is running."""
        if self._overflowed and self.fd >= 0:
            self._over_output_limit()
        if self.fd < 0 or self._closing or self.session.blocked is not None:
            return
        waiting, self._waiting = self._waiting, []
        self._watch(_READING)
        self._follow_parser()
        if waiting:
            self.serve(waiting)
        if self.partial is not None and self.session.blocked is None and not self._closing and self.fd >= 0:
            # It may contain complete requests, and no further event will announce them.
            data, self.partial = bytes(self.partial), None
            self.feed(data)
        if self.parser.error is not None:
            self._protocol_error()

    def trust(self) -> None:
        self.parser.authenticated = True
        if self.session.moves_slots:
            self.parser.max_bulk_bytes = max(self.parser.max_bulk_bytes, MAX_BULK_BYTES)

    def when_sent(self, callback: Callable[[], None]) -> None:
        if self._out or self._unsent or self._held:
            self._on_sent.append(callback)
        else:
            callback()

    def may_queue(self, size_bytes: int) -> bool:
        hard_bytes = self._host.output_limit(self.session).hard_bytes
        if not 0 < hard_bytes < size_bytes:
            return True
        if not self._closing:
            self._host.output_limit_exceeded(self.session)
            self.close(after_output=True)  # not at once, in the middle of a command
        return False

    def output_bytes(self) -> int:
        if not (self._out or self._unsent or self._held):
            return 0  # the usual case, and every client is checked each second
        held = sum(len(piece) for replies in self._held for piece in replies.pieces)
        return self._unsent_bytes + held + sum(map(len, self._out))

    def output_parts(self) -> int:
        return len(self._unsent) + sum(len(replies.pieces) for replies in self._held) + len(self._out)

    def pending_bytes(self) -> int:
        if not self.careful and self.partial is None and not self._waiting:
            return 0
        return (
            self.parser.pending_bytes()
            + len(self.partial or b"")
            + sum(len(a) for request in self._waiting for a in request)
        )

    def descriptor(self) -> int:
        return self.fd

    def waits_for(self) -> str:
        return ("r" if self._mask & _READING else "") + ("w" if self._mask & select.EPOLLOUT else "")
