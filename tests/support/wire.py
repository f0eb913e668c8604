"""A client that keeps replies as bytes, for tests that compare them."""

import socket
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import hiredis

REPLY_DEADLINE_S = 60.0
SETTLED = b"settled"
SETTLED_REPLY = b"$7\r\nsettled\r\n"
"""The reply to `PING settled`, which marks a place in a pipeline."""


def packed(requests: Iterable[list[bytes]]) -> bytes:
    return b"".join([hiredis.pack_command(tuple(request)) for request in requests])


def reply_end(data: bytes, start: int) -> int | None:
    """Where the reply that begins at `start` ends; None when it is not complete."""
    missing = 1
    while missing:
        line_end = data.find(b"\r\n", start)
        if line_end < 0:
            return None
        kind, rest, start = data[start], data[start + 1 : line_end], line_end + 2
        missing -= 1
        if kind in b"$=!" and rest != b"-1":
            start += int(rest) + 2
        elif kind in b"*%~>":
            missing += max(int(rest), 0) * (2 if kind == ord("%") else 1)
    return start if start <= len(data) else None


def replies_in(data: bytes) -> Iterator[bytes]:
    """The replies of which `data` consists."""
    start = 0
    while start < len(data):
        end = reply_end(data, start)
        assert end is not None, data[start:]
        yield data[start:end]
        start = end


class Wire:
    """A connection to a server of 127.0.0.1. If the server closes it, reading raises ConnectionError with the
    end of `log`. `on_request` is called with each request that `send` sends.
    """

    def __init__(self, port: int, log: Path, on_request: Callable[[list[bytes]], None] | None = None) -> None:
        self._port = port
        self._log = log
        self._on_request = on_request
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=REPLY_DEADLINE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._data = bytearray()

    def again(self) -> Wire:
        """Another client of the same server; the caller closes its socket."""
        return Wire(self._port, self._log, self._on_request)

    def send(self, requests: Iterable[list[bytes]]) -> None:
        if self._on_request is not None:
            requests = list(requests)
            for request in requests:
                self._on_request(request)
        self.socket.sendall(packed(requests))

    def receive(self) -> bytes:
        """The next reply."""
        while (end := reply_end(self._data, 0)) is None:
            self._receive_more()
        reply = bytes(self._data[:end])
        del self._data[:end]
        return reply

    def receive_until(self, last: bytes) -> bytes:
        """All replies before `last`, the reply to the request that was sent last."""
        while not self._data.endswith(last):
            self._receive_more()
        replies = bytes(self._data[: -len(last)])
        self._data.clear()
        return replies

    def _receive_more(self) -> None:
        data = self.socket.recv(1 << 17)
        if not data:
            raise ConnectionError(
                f"the server closed the connection after {bytes(self._data[-200:])!r}\n{self.log_end()}"
            )
        self._data += data

    def log_end(self) -> str:
        return self._log.read_text(errors="replace")[-20_000:]

    def call(self, *arguments: bytes) -> bytes:
        self.send([list(arguments)])
        return self.receive()
