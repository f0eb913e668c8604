"""A connection with or without TLS. Replies stay bytes until `parsed`, and pushes are kept apart."""

import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Self

import hiredis

from wire import REPLY_DEADLINE_S, packed, reply_end

Request = Sequence[bytes | str | int | float]


def parsed(reply: bytes) -> Any:
    """An error is returned, not raised."""
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def checked(request: Request, reply: bytes) -> Any:
    assert not reply.startswith(b"-"), f"{request!r:.200} gets {reply!r}"
    return parsed(reply)


class Connection:
    """`names` has the new names of renamed commands. All methods may raise OSError."""

    def __init__(
        self,
        port: int,
        tls: ssl.SSLContext | None,
        names: Mapping[bytes, bytes],
        timeout_s: float,
        host: str = "127.0.0.1",
    ) -> None:
        self.port = port
        self.nodes = frozenset({port})  # the one at the other end; none if that is unknown
        self.open_s = time.monotonic()  # when it was last known to be open
        self.pushes: list[Any] = []
        self._names = names
        self._data = bytearray()
        self._owed = 0
        self.socket = socket.create_connection((host, port), timeout=timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            with self.socket as plain:
                self.socket = tls.wrap_socket(plain, server_hostname="127.0.0.1")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.socket.close()

    def send(self, *requests: Request) -> None:
        self._owed += len(requests)
        self.socket.sendall(packed(map(self.renamed, requests)))

    def replies(self) -> list[bytes]:
        """The replies to all requests that have been sent."""
        replies = []
        while self._owed:
            frame = self._frame()
            if frame.startswith(b">"):
                self.pushes.append(parsed(frame))
            else:
                self._owed -= 1
                replies.append(frame)
        return replies

    def exchange(self, *requests: Request) -> list[bytes]:
        self.send(*requests)
        return self.replies()

    def ask(self, requests: Sequence[Request]) -> list[Any]:
        """The parsed replies to a pipeline, none of which may be an error."""
        return list(map(checked, requests, self.exchange(*requests), strict=False))

    def call(self, *request: bytes | str | int | float) -> Any:
        return self.ask([request])[0]

    def next_message(self) -> Any:
        """For a subscriber, to which everything is a message."""
        return parsed(self._frame())

    def poll(self) -> bool:
        """Adds whatever has arrived to `pushes`, and returns whether the connection is still open."""
        timeout_s, now_s = self.socket.gettimeout(), time.monotonic()
        self.socket.setblocking(False)
        try:
            while True:
                self.pushes.append(self.next_message())
        except BlockingIOError, ssl.SSLWantReadError:
            self.open_s = now_s
            return True
        except OSError:
            return False
        finally:
            self.socket.settimeout(timeout_s)

    def drain(self) -> None:
        """Waits for the replies that a client has given up on, after which no request can take effect."""
        self.socket.settimeout(REPLY_DEADLINE_S)
        with self, suppress(ConnectionError, ssl.SSLError):
            self.replies()

    def renamed(self, request: Request) -> Request:
        name, *arguments = request
        return [self._names.get(name.encode() if isinstance(name, str) else name, name), *arguments]

    def _frame(self) -> bytes:
        while (end := reply_end(self._data, 0)) is None:
            if not (data := self.socket.recv(1 << 17)):
                raise ConnectionError(f"port {self.port} has closed the connection")
            self._data += data
        frame = bytes(self._data[:end])
        del self._data[:end]
        return frame
