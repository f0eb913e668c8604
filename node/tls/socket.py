"""A non-blocking TLS socket with the four methods of a plain socket that its users need.

OpenSSL never sees the socket. Incoming bytes go into a memory buffer in one piece, and all records in it are
decrypted and returned together. So no readable data stays hidden from epoll, a record costs one system call
instead of two, and callers need not know which kind of socket they have.

Sending follows OpenSSL's rule that encrypted bytes must be sent unchanged. If the socket takes only a part,
`send` raises BlockingIOError like a plain socket, and must be called again with data that starts with the
same bytes. It reports them as sent once their last encrypted byte has been sent.

The event loop bypasses this class to read and write: see `node.tls.openssl`.

Errors caused by the peer raise ConnectionAbortedError with OpenSSL's reason as text.
"""

import os
import select
import socket
import ssl
from contextlib import suppress
from typing import Any

import trio

from node.resp.stream import BufferedStream, decrypt_received, reason_of

RECEIVE_BYTES = 64 * 1024
HANDSHAKE_BYTES = 16 * 1024  # data that arrives with the handshake must fit into the first read
ENCRYPT_BYTES = 128 * 1024  # the most that one `send` encrypts and buffers


class TlsSocket:
    """One connection; call `handshake` until it returns 0, then use it like a socket."""

    __slots__ = ("_begun_bytes", "_incoming", "_outgoing", "_socket", "ssl")

    def __init__(
        self, plain: socket.socket, session: ssl.SSLObject, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO
    ) -> None:
        self._socket = plain
        self._incoming = incoming
        self._outgoing = outgoing
        self.ssl = session
        self._begun_bytes = 0  # bytes of the caller's data that are encrypted but not fully sent

    @classmethod
    def over(cls, plain: socket.socket, context: ssl.SSLContext, *, server_side: bool) -> TlsSocket:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        return cls(plain, context.wrap_bio(incoming, outgoing, server_side=server_side), incoming, outgoing)

    @property
    def plain(self) -> socket.socket:
        """For its options only."""
        return self._socket

    def fileno(self) -> int:
        return self._socket.fileno()

    def handshake(self) -> int:
        """Advances the handshake; returns the poll events to wait for, or 0 when it is done.

        Raises OSError on failure, after sending the peer the reason if the socket accepts it.
        """
        with suppress(BlockingIOError):
            if not self._fill(HANDSHAKE_BYTES):
                raise ConnectionAbortedError("the connection was closed during the TLS handshake")
        done = True
        try:
            self.ssl.do_handshake()
        except ssl.SSLWantReadError:
            done = False
        except ssl.SSLError as error:
            with suppress(OSError):
                self._push()
            raise ConnectionAbortedError(handshake_failure(error)) from None
        if not self._push():
            return select.POLLOUT
        return 0 if done else select.POLLIN

    def peer(self) -> dict[str, Any]:
        """The peer's certificate in the ssl module's form; empty if none was requested."""
        return self.ssl.getpeercert() or {}

    @property
    def holds_data(self) -> bool:
        """Whether data arrived right after the handshake; `recv` returns it without waiting."""
        return self._incoming.pending > 0

    def recv(self, limit_bytes: int) -> bytes:
        """The decrypted input; empty at end of stream. Raises BlockingIOError if there is none yet."""
        if not self._fill(limit_bytes):
            return b""
        plain = self._decrypt(limit_bytes)
        if self._outgoing.pending:
            self._push()
        return plain

    def _fill(self, limit_bytes: int) -> bool:
        """Reads the socket unless input is buffered; False at end of stream. Raises BlockingIOError."""
        return bool(self._incoming.pending or self._incoming.write(self._socket.recv(limit_bytes)))

    def _decrypt(self, limit_bytes: int) -> bytes:
        """Decrypts the whole buffer. Plain text is never longer than its record, so it fits `limit_bytes`."""
        incoming, read = self._incoming, self.ssl.read
        pieces: list[bytes] = []
        try:
            pieces.append(read(limit_bytes))
            while incoming.pending and pieces[-1]:
                pieces.append(read(limit_bytes))
        except ssl.SSLWantReadError:
            if not pieces:
                raise BlockingIOError from None
        except ssl.SSLError as broken:
            if not any(pieces):
                raise ConnectionAbortedError(reason_of(broken)) from None
            # Return the data before the error; OpenSSL raises it again on the next read.
        if not pieces[-1]:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RD)  # makes epoll report the end of the stream
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def send(self, data: bytes | bytearray) -> int:
        """How many bytes of `data` were sent. After BlockingIOError, call again with the same bytes first."""
        if self._begun_bytes:
            if not self._push():
                raise BlockingIOError
            sent, self._begun_bytes = self._begun_bytes, 0
            return sent
        size = len(data)
        if size > ENCRYPT_BYTES:
            size = ENCRYPT_BYTES
            data = data[:size]
        try:
            self.ssl.write(data)
        except ssl.SSLError as broken:
            raise ConnectionAbortedError(reason_of(broken)) from None
        if not self._push():
            self._begun_bytes = size
            raise BlockingIOError
        return size

    def _push(self) -> bool:
        """Sends the encrypted bytes; returns whether all were sent."""
        unsent = self._outgoing.read()
        if not unsent:
            return True
        try:
            sent = self._socket.send(unsent)
        except BlockingIOError:
            sent = 0
        if sent == len(unsent):
            return True
        self._outgoing.write(unsent[sent:])
        return False

    def close(self) -> None:
        """Sends close_notify if the socket accepts it, and closes."""
        if not self._outgoing.pending:
            with suppress(OSError, ValueError):
                self.ssl.unwrap()
            with suppress(OSError):
                self._push()
        self._socket.close()


def take_over(connection: BufferedStream) -> tuple[socket.socket | TlsSocket, bytes]:
    """A non-blocking socket that continues a connection of trio's, and the bytes that were not read yet.

    Both must be closed. Trio has no public way to hand over a TLS session.
    """
    stream, unread = connection.detach()
    under = stream.transport_stream if isinstance(stream, trio.SSLStream) else stream
    assert isinstance(under, trio.SocketStream)
    plain = socket.socket(fileno=os.dup(under.socket.fileno()))
    plain.setblocking(False)
    if not isinstance(stream, trio.SSLStream):
        return plain, unread
    unread += decrypt_received(stream)
    return TlsSocket(plain, stream._ssl_object, stream._incoming, stream._outgoing), unread


def handshake_failure(error: ssl.SSLError) -> str:
    """Why the handshake failed, with a hint if the peer seems to speak plain text."""
    said = reason_of(error)
    plain = error.reason in ("HTTP_REQUEST", "WRONG_VERSION_NUMBER", "UNEXPECTED_MESSAGE")
    return f"{said} (the other side does not speak TLS here?)" if plain else said
