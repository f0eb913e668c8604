"""A sentinel's outgoing connection on the event loop: sends requests, passes replies to callbacks, never
blocks.

A trio task costs as much as ten pings, and a sentinel with a hundred primaries sends hundreds a second.
"""

import errno
import select
import socket
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

import hiredis

from node.base.platform import nonblocking_socket
from node.resp.client import ReplyError
from node.resp.encode import command
from node.resp.stream import RESERVE_CLAIM
from node.tls.socket import TlsSocket

READ_BYTES = 64 * 1024
UNSENT_BYTES_MAX = 1024 * 1024
_GONE = 0  # not a real errno: the peer closed the connection

OnReply = Callable[[Any], None]
"""Gets bytes, an integer, a list, None or a ReplyError."""


class ConnectionLoop(Protocol):
    """What connections need of the event loop."""

    def add(self, fd: int, source: Any) -> None: ...
    def modify(self, fd: int, mask: int) -> None: ...
    def remove(self, fd: int) -> None: ...


class Connection:
    """One connection, which starts connecting on construction. Requests are queued until it is open.

    `on_open` is called when it opens. `on_end` is called once, with an errno, if it ends other than by
    `close`. Unsolicited data (channel messages) goes to `on_message`. `after` calls back after a delay in
    seconds.
    """

    def __init__(
        self,
        poller: ConnectionLoop,
        *,
        address: tuple[str, int],
        source_ip: str,
        secure: Callable[[socket.socket], TlsSocket | None],
        after: Callable[[float, Callable[[], None]], None],
        on_open: Callable[[], None],
        on_end: Callable[[int], None],
        on_message: OnReply | None = None,
    ) -> None:
        self._poller = poller
        self._on_open = on_open
        self._on_end = on_end
        self._on_message = on_message
        self._reader = hiredis.Reader(replyError=ReplyError)
        self._awaited: deque[OnReply] = deque()
        self._out = RESERVE_CLAIM
        self._secure = secure
        self._is_connected = False
        self._is_shaking = False
        self._mask = select.POLLIN
        family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self._socket: socket.socket | TlsSocket | None = None
        self._failure = 0
        self._is_closed = False
        try:
            plain = nonblocking_socket(family)
        except OSError as error:  # no descriptor is left, so no event will report the failure
            after(0, partial(self._end, error.errno or errno.EIO))
            return
        self._socket = self._plain = plain
        try:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if source_ip:
                plain.bind((source_ip, 0))
            failure = plain.connect_ex(address)
        except OSError as error:
            failure = error.errno or errno.EIO
        if failure not in (0, errno.EINPROGRESS):
            self._failure = failure
        poller.add(plain.fileno(), self)
        self._watch(select.POLLIN | select.POLLOUT)  # the next turn reports success or failure

    @property
    def local_ip(self) -> str:
        """Our local address, which the peer sees unless there is address translation."""
        ip: str = self._plain.getsockname()[0] if self._socket is not None else ""
        return ip

    def request(self, args: Sequence[bytes], on_reply: OnReply) -> None:
        """Replies come in order."""
        self.send(command(args), on_reply)

    def send(self, request: bytes, on_reply: OnReply) -> None:
        """Like `request`, for an already encoded request."""
        self._awaited.append(on_reply)
        self._out += request
        if self._is_connected:
            self._send()

    def close(self) -> None:
        """Closes the connection from our side; nothing more is reported."""
        self._is_closed = True
        if self._socket is not None:
            self._poller.remove(self._plain.fileno())
            self._socket.close()
            self._socket = None
            self._awaited.clear()

    # The event loop's side

    def readable(self) -> None:
        if not self._is_connected:
            self._go_on()
        if self._is_connected:
            self._receive()

    def writable(self) -> None:
        if not self._is_connected:
            self._go_on()
        elif self._out:
            self._send()

    def hung_up(self) -> None:
        self.readable()

    def _go_on(self) -> None:
        """Advances the connection attempt, and then the TLS handshake."""
        if self._socket is None:
            return
        if not self._is_shaking:
            failure = self._failure or self._plain.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if failure:
                self._end(failure)
                return
            secured = self._secure(self._plain)
            if secured is not None:
                self._socket, self._is_shaking = secured, True
        if self._is_shaking:
            assert isinstance(self._socket, TlsSocket)
            try:
                wanted = self._socket.handshake()
            except OSError:
                self._end(errno.EPROTO)
                return
            if wanted:
                self._watch(wanted)
                return
        self._is_connected = True
        self._watch(select.POLLIN)
        self._on_open()
        self._send()

    def _receive(self) -> None:
        if self._socket is None:
            return
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError as broken:
            self._end(broken.errno or errno.EIO)
            return
        if not data:
            self._end(_GONE)
            return
        reader = self._reader
        reader.feed(data)
        try:
            while self._socket is not None and (reply := reader.gets()) is not False:
                if self._awaited:
                    self._awaited.popleft()(reply)
                elif self._on_message is not None:
                    self._on_message(reply)
        except hiredis.ProtocolError:
            self._end(errno.EPROTO)

    def _send(self) -> None:
        if self._socket is None or not self._out:
            return
        try:
            self._out = self._out[self._socket.send(self._out) :]
        except BlockingIOError:
            pass
        except OSError:
            return  # reading meets the same error, and reports it
        if len(self._out) > UNSENT_BYTES_MAX:
            self._end(errno.ENOBUFS)
            return
        self._watch(select.POLLIN | select.POLLOUT if self._out else select.POLLIN)

    def _watch(self, mask: int) -> None:
        if mask != self._mask:
            self._mask = mask
            self._poller.modify(self._plain.fileno(), mask)

    def _end(self, failure: int) -> None:
        if not self._is_closed:
            self.close()
            self._on_end(failure)
