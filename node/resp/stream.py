"""A buffered byte stream over trio: the layer below RESP on a replica link.

A PSYNC handshake mixes lines (`+FULLRESYNC …`), a bulk of announced length with no trailing CRLF, a bulk that
ends at a random marker, and then an endless command stream. Each needs a different way of reading the same
bytes, so the buffer is a separate class that knows nothing of replies; `node.resp.client` adds the reply
parser.

There are three failures: ConnectError (never connected), ConnectionLost (closed or broken) and TimedOut (no
answer in time). All are LinkErrors and name the peer.
"""

import errno
import os
import select
import socket
import ssl
import sys
from contextlib import suppress
from typing import Any, NamedTuple

import trio

RECEIVE_BYTES = 64 * 1024
LINE_BYTES_MAX = 64 * 1024
RESERVE_CLAIM = b"\r\n"
"""Precedes the first request of a node or of ctl, and admits it beyond `maxclients` (node.app.admission).

Every server ignores an empty line, since `redis-cli --pipe` sends one. No client library begins with it.
"""


class LinkError(Exception):
    """A connection failed. `peer` is `host:port` or the path of a socket, `reason` a phrase."""

    def __init__(self, peer: str, reason: str) -> None:
        super().__init__(f"{peer}: {reason}")
        self.peer = peer
        self.reason = reason


class ConnectError(LinkError):
    """No connection could be made."""


class TlsFailed(ConnectError):  # noqa: N818
    """The peer was reached, but the TLS handshake failed."""


class ConnectionLost(LinkError):  # noqa: N818  the name says what happened, like trio's Cancelled
    """The connection ended, broke, or carried something other than RESP; it is closed."""


class TimedOut(LinkError):  # noqa: N818
    """No answer in time. The connection is closed, since a late answer could be mistaken for the next."""


def reason_of(error: OSError) -> str:
    """Returns the system's message in lower case and without its number, such as `connection refused`."""
    if isinstance(error, socket.gaierror):
        return "no such host"
    is_special = type(error) is not OSError  # ctl imports ssl late, which fails without a free descriptor
    if is_special and isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    if is_special and isinstance(error, ssl.SSLError):
        return (error.reason or error.strerror or type(error).__name__).replace("_", " ").lower()
    if error.errno is None:
        return str(error) or type(error).__name__
    phrase = os.strerror(error.errno)
    return phrase[0].lower() + phrase[1:]


def decrypt_received(stream: trio.SSLStream[Any], limit_bytes: int = sys.maxsize) -> bytes:
    """The data of the TLS records that trio has already received. Its own reads return one record each."""
    data = bytearray()
    with suppress(ssl.SSLError):  # OpenSSL raises a real error again on the next read
        while more := stream._ssl_object.read(min(RECEIVE_BYTES, limit_bytes - len(data))):
            data += more
    return bytes(data)


class BufferedStream:
    """Reads lines or available bytes from one trio stream. One task reads at a time.

    `preamble` goes out with the first data that is sent.
    """

    def __init__(self, stream: trio.abc.Stream, peer: str, preamble: bytes = b"") -> None:
        self._stream = stream
        self._preamble = preamble
        self._buffer = bytearray()
        self.peer = peer

    async def send(self, data: bytes | bytearray) -> None:
        """Sends all of `data`. Raises ConnectionLost."""
        if self._preamble:
            data, self._preamble = self._preamble + data, b""
        try:
            await self._stream.send_all(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise self._lost(error) from error

    async def read_line(self, limit_bytes: int = LINE_BYTES_MAX) -> bytes:
        """The next line without its CRLF (or bare LF).

        Raises ConnectionLost, also for a line longer than `limit_bytes`.
        """
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if searched > limit_bytes:
                raise ConnectionLost(self.peer, f"sent a line of more than {limit_bytes} bytes")
            await self._fill()
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line.removesuffix(b"\r")

    async def read_some(self, limit_bytes: int = RECEIVE_BYTES) -> bytes:
        """Reads 1 to `limit_bytes` bytes: those buffered, or else the next to arrive.

        Raises ConnectionLost at the end of the stream.
        """
        if not self._buffer:
            return await self._receive(limit_bytes)
        return self._take(min(limit_bytes, len(self._buffer)))

    def unread(self, data: bytes) -> None:
        """Puts bytes back, so that they are read next."""
        self._buffer[:0] = data

    def detach(self) -> tuple[trio.abc.Stream, bytes]:
        """The underlying stream, and what was received from it but not read."""
        return self._stream, self._take(len(self._buffer))

    def cut(self) -> None:
        """Cuts the connection from outside: all current and later reads and sends get ConnectionLost."""
        if isinstance(under := self._transport, trio.SocketStream):
            with suppress(OSError):
                under.socket.shutdown(socket.SHUT_RDWR)

    def has_hung_up(self) -> bool:
        """Whether the peer has closed the connection, as far as the system can tell without a read."""
        if not isinstance(under := self._transport, trio.SocketStream) or under.socket.fileno() < 0:
            return False
        poll = select.poll()
        poll.register(under.socket, getattr(select, "POLLRDHUP", select.POLLHUP))
        return bool(poll.poll(0))

    @property
    def peer_certificate(self) -> bytes:
        """In DER form; empty without TLS."""
        stream = self._stream
        return (stream.getpeercert(binary_form=True) or b"") if isinstance(stream, trio.SSLStream) else b""

    @property
    def _transport(self) -> trio.abc.Stream:
        return self._stream.transport_stream if isinstance(self._stream, trio.SSLStream) else self._stream

    async def aclose(self) -> None:
        await trio.aclose_forcefully(self._stream)

    def _take(self, count: int) -> bytes:
        taken = bytes(self._buffer[:count])
        del self._buffer[:count]
        return taken

    async def _fill(self) -> None:
        self._buffer += await self._receive(RECEIVE_BYTES)

    async def _receive(self, limit_bytes: int) -> bytes:
        try:
            received = await self._stream.receive_some(limit_bytes)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise self._lost(error) from error
        if not received:
            raise ConnectionLost(self.peer, "closed the connection")
        if isinstance(self._stream, trio.SSLStream):
            return bytes(received) + decrypt_received(self._stream, limit_bytes - len(received))
        return bytes(received)

    def _lost(self, error: Exception) -> ConnectionLost:
        cause = error.__cause__
        return ConnectionLost(
            self.peer, reason_of(cause) if isinstance(cause, OSError) else "connection is closed"
        )


class TlsClient(NamedTuple):
    """TLS client settings.

    `server_name` is sent as SNI, and the certificate must match it if the context checks names. None means
    the host being connected to.
    """

    context: "ssl.SSLContext"  # noqa: UP037  NamedTuple would evaluate it, and so make ctl import ssl
    server_name: str | None = None


async def connect(
    host: str,
    port: int,
    *,
    timeout_s: float,
    local_host: str | None = None,
    tls: TlsClient | None = None,
) -> BufferedStream:
    """Opens a TCP connection without Nagle's delay; over TLS with `tls`. It begins with `RESERVE_CLAIM`.

    A `host` with a slash is the path of a unix socket, which is never over TLS.

    `local_host` is the address to connect from. Raises ConnectError.
    """
    peer = host if "/" in host else f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    try:
        with trio.fail_after(timeout_s):
            if "/" in host:
                return BufferedStream(await trio.open_unix_socket(host), peer, RESERVE_CLAIM)
            stream = await _opened(host, port, local_host)
            secured = stream if tls is None else await _secured(stream, host, tls)
            return BufferedStream(secured, peer, RESERVE_CLAIM)
    except trio.TooSlowError:
        raise ConnectError(peer, f"no answer within {timeout_s:g} s") from None
    except OSError as error:
        raise ConnectError(peer, reason_of(_root(error))) from error
    except trio.BrokenResourceError as error:
        said = reason_of(error.__cause__) if isinstance(error.__cause__, OSError) else "connection was closed"
        raise TlsFailed(peer, f"TLS handshake failed: {said}") from error
    except ValueError as error:
        raise ConnectError(peer, str(error)) from error


async def _opened(host: str, port: int, local_host: str | None) -> trio.SocketStream:
    """Opens a TCP stream. An IP address skips trio's name resolution, which more than halves the time."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    if local_host is not None or not _is_address(family, host):
        return await trio.open_tcp_stream(host, port, local_address=local_host)
    plain = socket.socket(family, socket.SOCK_STREAM)
    try:
        plain.setblocking(False)
        failure = plain.connect_ex((host, port))
        if failure == errno.EINPROGRESS:
            await trio.lowlevel.wait_writable(plain)
            failure = plain.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if failure:
            raise OSError(failure, os.strerror(failure))
    except BaseException:
        plain.close()
        raise
    return trio.SocketStream(trio.socket.from_stdlib_socket(plain))


def _is_address(family: int, host: str) -> bool:
    try:
        socket.inet_pton(family, host)
    except OSError:
        return False
    return True


async def _secured(plain: trio.SocketStream, host: str, tls: TlsClient) -> trio.abc.Stream:
    """Performs the TLS handshake. Raises trio.BrokenResourceError."""
    stream = trio.SSLStream(
        plain, tls.context, server_hostname=tls.server_name or host, https_compatible=True
    )
    try:
        await stream.do_handshake()
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return stream


def _root(error: OSError) -> OSError:
    """The underlying system error, when trio wraps the errors of several addresses.

    The first error other than "no such host or route" is the most informative: a name often resolves to an
    address family that the machine does not have.
    """
    cause = error.__cause__
    causes = cause.exceptions if isinstance(cause, BaseExceptionGroup) else [cause]
    errors = [each for each in causes if isinstance(each, OSError)]
    informative = [
        each
        for each in errors
        if each.errno not in (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EADDRNOTAVAIL)
    ]
    return (informative or errors or [error])[0]
