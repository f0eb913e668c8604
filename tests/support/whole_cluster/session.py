"""A client library: it follows redirections, reconnects, and repeats what was refused.

Every request passes through here, so this is where two properties are checked: clients see no error that
the round's effects do not allow, and requests are served soon after a fault has ended.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from gossip.slots import database_slot, key_slot
from waiting import PAUSE_MAX_S
from whole_cluster.connection import Connection, Request, checked
from whole_cluster.deployment import GLANCE_S, Deployment
from whole_cluster.effects import Effects
from wire import REPLY_DEADLINE_S

RESUME_S = 25.0
"""The longest that a request may take, not counting the time of a fault."""

_NOT_EXECUTED = re.compile(
    rb"-(?:EXECABORT Transaction discarded because of: )?"
    rb"(MOVED|ASK|TRYAGAIN|CLUSTERDOWN|NOREPLICAS|READONLY|LOADING|MASTERDOWN|UNBLOCKED) .*"
)


class UnknownOutcomeError(Exception):
    """The request may or may not take effect, at any time until the end of the round."""


class NotExecutedError(Exception):
    """The request was refused or redirected, or could not be sent."""


class Session:
    """One thread's connections."""

    def __init__(
        self, deployment: Deployment, rng: Random, user: str, is_proxied: bool, database: int, protocol: int
    ) -> None:
        self.greeting: list[Request] = [("HELLO", protocol), ("SELECT", database)]
        self.is_impatient = False  # it abandons a node that is silent during a fault
        self.sends_keyless = False  # for such a write, a replica's READONLY takes the place of MOVED
        self.current: Connection | None = None  # the one that was used last
        self.on_disconnect: Callable[[], None] = lambda: None
        self.connections: dict[int, Connection] = {}
        self.served = 0
        self._deployment, self._rng, self._user = deployment, rng, user
        self._is_proxied, self._database = is_proxied, database
        self._password = deployment.passwords[user]
        self._owners: dict[int, int] = {}
        self._asked_port = 0
        self._abandoned: list[Connection] = []

    def call(self, *request: bytes | str | int | float, key: bytes | None = None) -> Any:
        """The parsed reply, which must not be an error. The key is the first argument, unless it is given."""
        return checked(request, self.send(request[1] if key is None else key, request)[0])

    def send(self, key: bytes, *requests: Request) -> list[bytes]:
        """The replies to one request or transaction. Raises UnknownOutcomeError."""
        start_s, attempts = time.monotonic(), 0
        while True:
            try:
                replies, last = self.attempt(key, *requests), "it was served"
            except NotExecutedError as refusal:
                replies, last = None, str(refusal)
            waited_s = min(time.monotonic() - start_s, self._deployment.outages.since_last_s())
            assert waited_s < RESUME_S, f"{requests!r:.200} has waited {waited_s:.0f} s; last: {last}"
            if replies is not None:
                return replies
            if (attempts := attempts + 1) > 2:
                time.sleep(PAUSE_MAX_S)

    def attempt(self, key: bytes, *requests: Request, on: Connection | None = None) -> list[bytes]:
        """Like `send`, but raises NotExecutedError too; also if `on` is no longer the key's connection."""
        slot = self._slot(key)
        asked_port, self._asked_port = self._asked_port, 0
        connection = self.current = self._connection(asked_port or self.port_of(key), slot)
        if on not in (None, connection):
            raise NotExecutedError("the connection has changed")
        asking = [("ASKING",)] if asked_port else []
        replies = self._exchange(connection, [*asking, *requests])[len(asking) :]
        for request, reply in zip(requests, replies, strict=True):
            self._check(slot, request, reply)
        if not asked_port:
            self._owners[slot] = connection.port
        self.served += 1
        return replies

    def port_of(self, key: bytes) -> int:
        if self._is_proxied:
            return self._deployment.proxy_port
        return self._owners.get(self._slot(key)) or self._rng.choice(list(self._deployment.servers))

    def open(self, port: int) -> Connection:
        """A connection that the caller closes. Raises NotExecutedError."""
        effects = self._deployment.effects
        is_shared = port == self._deployment.proxy_port
        timeout_s = GLANCE_S if Effects.ISOLATES in effects and not is_shared else REPLY_DEADLINE_S
        try:
            connection = self._deployment.connect(port, *self.greeting, user=self._user, timeout_s=timeout_s)
        except OSError as error:
            is_gone = not self._is_proxied and port not in self._deployment.servers
            hangs = is_shared and isinstance(error, TimeoutError)
            if hangs or not (is_gone or Effects.DISCONNECTS in effects):
                raise
            raise NotExecutedError(f"port {port}: {error!r}") from None
        connection.socket.settimeout(REPLY_DEADLINE_S)
        return connection

    def tidy(self) -> None:
        """Closes the connections that a node has closed, and those with a password that is being replaced."""
        password, self._password = self._password, self._deployment.passwords[self._user]
        for connection in list(self.connections.values()):
            if password != self._password or not self._is_open(connection):
                self._forget(connection).close()
        if password != self._password:
            self.drain()

    def drain(self) -> None:
        while self._abandoned:
            self._abandoned.pop().drain()

    def close(self) -> None:
        for connection in [*map(self._forget, list(self.connections.values())), *self._abandoned]:
            connection.close()

    def _slot(self, key: bytes) -> int:
        return database_slot(self._database) if self._database else key_slot(key)

    def _is_open(self, connection: Connection) -> bool:
        is_open = connection.poll()
        assert is_open or Effects.DISCONNECTS in self._deployment.effects, f"{connection.port} has hung up"
        return is_open

    def _connection(self, port: int, slot: int) -> Connection:
        self.tidy()
        if port not in self.connections:
            self._owners.pop(slot, None)
            self.connections[port] = self.open(port)
        return self.connections[port]

    def _forget(self, connection: Connection) -> Connection:
        self._owners = {slot: port for slot, port in self._owners.items() if port != connection.port}
        self.on_disconnect()
        return self.connections.pop(connection.port)

    def _exchange(self, connection: Connection, requests: Sequence[Request]) -> list[bytes]:
        effects = self._deployment.effects
        gives_up = self.is_impatient and effects.is_fault
        connection.socket.settimeout(GLANCE_S if gives_up else REPLY_DEADLINE_S)
        try:
            return connection.exchange(*requests)
        except TimeoutError:
            assert gives_up, f"port {connection.port} does not answer {requests!r:.200}"
            self._abandoned.append(self._forget(connection))
        except OSError as error:
            if Effects.DISCONNECTS not in effects:
                raise AssertionError(f"{requests!r:.200} at port {connection.port}: {error!r}") from error
            self._forget(connection).close()
        raise UnknownOutcomeError

    def _check(self, slot: int, request: Request, reply: bytes) -> None:
        if not reply.startswith(b"-"):
            return
        effects, text = self._deployment.effects, f"{request!r:.200} at {self.current.port} gets {reply!r}"
        if reply.startswith(b"-UNCONFIRMED"):
            assert effects.is_fault, f"without a fault, {text}"
            raise UnknownOutcomeError
        if not (refusal := _NOT_EXECUTED.match(reply)):
            return
        if refusal[1] in (b"MOVED", b"ASK"):
            assert not self._is_proxied, f"on the proxy port, {text}"
            port = int(re.search(rb":(\d+)", reply)[1])
            if refusal[1] == b"ASK":
                self._asked_port = port
            else:
                self._owners[slot] = port
        else:
            is_redirected = refusal[1] == b"READONLY" and self.sends_keyless and not self._is_proxied
            assert is_redirected or effects.allow_refusal(refusal[1]), f"without a fault, {text}"
            self._owners.pop(slot, None)
        raise NotExecutedError(text)
