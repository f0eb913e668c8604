"""Connections that have no client yet. The event loop serves them, and `node.app.admission` limits them.

A connection to a TLS port starts as a `Handshake`. One that finds the node at `maxclients` is then a
`FirstInput`, since only its first bytes show whether it may use the reserve. Each stage has a deadline, so
that a silent peer cannot hold resources for long.
"""

import socket
import time
from collections.abc import Callable
from typing import NamedTuple

from node.base.parallel import without_node_lock
from node.client.client import Client
from node.net.loop import EventLoop
from node.tls.socket import RECEIVE_BYTES, TlsSocket

HANDSHAKE_TIMEOUT_S = 10.0
FIRST_INPUT_TIMEOUT_S = 1.0


class Arrival(NamedTuple):
    """The two ends of a connection. `adopt` gets the client of a proxy port."""

    address: bytes
    local_address: bytes
    adopt: Callable[[Client], None] | None


class Pending:
    """`deadline_s` is in `time.monotonic()` seconds. While it `is_busy`, no other thread may end it."""

    socket: socket.socket | TlsSocket

    def __init__(self, arrival: Arrival, loop: EventLoop, timeout_s: float) -> None:
        self.arrival = arrival
        self.deadline_s = time.monotonic() + timeout_s
        self.is_busy = False
        self._loop = loop
        self.is_over = False
        loop.add_to_any(self.socket.fileno(), self)

    def readable(self) -> bool:
        """Takes the next step. This leaves no work for the end of the turn."""
        if not self.is_over:  # or the event belongs to the connection that replaced this one
            self._step()
        return True

    def writable(self) -> None:
        self.readable()

    def hung_up(self) -> None:
        self.readable()

    def end(self, failure: str | None) -> None:
        """Removes the socket from the event loop, closes it on failure, and reports the outcome once."""
        if self.is_over:
            return
        self.is_over = True
        self._loop.remove(self.socket.fileno())
        if failure is not None:
            self.socket.close()
        self._report(failure)

    def stop_waiting(self, reason: str) -> None:
        """Its time is up, or a newer connection needs its place."""
        self.end(reason)

    def _step(self) -> None:
        raise NotImplementedError

    def _report(self, failure: str | None) -> None:
        raise NotImplementedError


class Handshake(Pending):
    """A TLS handshake in progress. `ended` gets the reason why it failed, or None on success."""

    socket: TlsSocket

    def __init__(
        self,
        secured: TlsSocket,
        arrival: Arrival,
        loop: EventLoop,
        ended: Callable[[Handshake, str | None], None],
    ) -> None:
        self.socket, self._ended = secured, ended
        super().__init__(arrival, loop, HANDSHAKE_TIMEOUT_S)

    def hung_up(self) -> None:
        self.end("the connection was closed during the TLS handshake")

    def _step(self) -> None:
        self.is_busy = True
        try:
            events = without_node_lock(self.socket.handshake)
        except OSError as error:
            self.end(str(error))
            return
        finally:
            self.is_busy = False
        if events:
            self._loop.modify(self.socket.fileno(), events)
        else:
            self.end(None)

    def _report(self, failure: str | None) -> None:
        self._ended(self, failure)


class FirstInput(Pending):
    """Waits for a connection's first bytes. `received` stays empty if it is silent, closed or broken."""

    def __init__(
        self,
        connection: socket.socket | TlsSocket,
        arrival: Arrival,
        loop: EventLoop,
        ended: Callable[[FirstInput, str | None], None],
    ) -> None:
        self.socket, self._ended = connection, ended
        self.received = b""
        super().__init__(arrival, loop, FIRST_INPUT_TIMEOUT_S)

    def stop_waiting(self, reason: str) -> None:  # noqa: ARG002  silence is no failure
        self.readable()  # the node may have been too busy to read
        self.end(None)

    def _step(self) -> None:
        try:
            self.received = self.socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            self.received = b""
        self.end(None)

    def _report(self, failure: str | None) -> None:
        self._ended(self, failure)
