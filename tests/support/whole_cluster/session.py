"""A client library: it follows redirections, reconnects, and repeats what was refused.

Every request passes through here. An error that the round's effects do not allow fails at once. Other errors
and delays are recorded as symptoms, which the round's outages must explain.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

from gossip.slots import database_slot, key_slot
from waiting import PAUSE_MAX_S
from whole_cluster.connection import Connection, Request, checked
from whole_cluster.deployment import GLANCE_S, Deployment
from whole_cluster.effects import Effects
from whole_cluster.outages import PROMPT_S, Symptom
from wire import REPLY_DEADLINE_S

RESUME_S = 25.0
"""When to give up waiting, not counting the time of an outage. The outages set tighter limits."""

_CONFIG_FILE = re.compile(rb"\nconfig_file:.*/(\d+)/")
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
        self.spans_shards = False  # a request may need other shards or nodes than its key's
        self.blocks_s = 0.0  # for how long a request may ask to wait
        self.current: Connection | None = None  # the one that was used last
        self.on_disconnect: Callable[[], None] = lambda: None
        self.connections: dict[int, Connection] = {}
        self.served = 0
        self._deployment, self._rng, self._user = deployment, rng, user
        self._is_proxied, self._database = is_proxied, database
        self._password = deployment.passwords[user]
        self._owners: dict[int, int] = {}
        self._asked_port = 0
        self._last_slot: int | None = None
        self._visited: list[int] = []  # the nodes that requests under way were sent to
        self._abandoned: list[Connection] = []

    def call(self, *request: bytes | str | int | float, key: bytes | None = None) -> Any:
        """The parsed reply, which must not be an error. The key is the first argument, unless it is given."""
        return checked(request, self.send(request[1] if key is None else key, request)[0])

    def send(self, key: bytes, *requests: Request) -> list[bytes]:
        """The replies to one request or transaction. Raises UnknownOutcomeError."""
        start_s, attempts = time.monotonic(), 0
        with self._timed(requests):
            while True:
                try:
                    return self._attempt(key, requests, None)
                except NotExecutedError as refusal:
                    last = str(refusal)
                waited_s = min(time.monotonic() - start_s, self._deployment.outages.since_last_s())
                assert waited_s < RESUME_S, f"{requests!r:.200} has waited {waited_s:.0f} s; last: {last}"
                if (attempts := attempts + 1) > 2:
                    time.sleep(PAUSE_MAX_S)

    def attempt(self, key: bytes, *requests: Request, on: Connection | None = None) -> list[bytes]:
        """Like `send`, but raises NotExecutedError too; also if `on` is no longer the key's connection."""
        with self._timed(requests):
            return self._attempt(key, requests, on)

    @contextmanager
    def _timed(self, requests: Sequence[Request]) -> Iterator[None]:
        begin_s, self._visited = time.monotonic(), []
        try:
            yield
        finally:
            if (took_s := time.monotonic() - begin_s) > PROMPT_S + self.blocks_s:
                text = f"{requests!r:.200} takes {took_s:.2f} s"
                self.report(text, set(self._visited), begin_s + self.blocks_s, is_error=False)

    def report(self, text: str, nodes: Iterable[int], begin_s: float, *, is_error: bool = True) -> None:
        """Records a symptom of the latest request's slot, which has appeared since `begin_s`."""
        slot = None if self.spans_shards else self._last_slot
        symptom = Symptom(text, is_error, slot, frozenset(nodes), begin_s, time.monotonic())
        self._deployment.outages.symptoms.append(symptom)

    def _attempt(self, key: bytes, requests: Sequence[Request], on: Connection | None) -> list[bytes]:
        slot = self._last_slot = self._slot(key)
        asked_port, self._asked_port = self._asked_port, 0
        connection = self.current = self._connection(asked_port or self.port_of(key), slot)
        if on not in (None, connection):
            raise NotExecutedError("the connection has changed")
        asking = [("ASKING",)] if asked_port else []
        self._visited += connection.nodes
        sent_s = time.monotonic()
        replies = self._exchange(connection, [*asking, *requests])[len(asking) :]
        for request, reply in zip(requests, replies, strict=True):
            self._check(slot, request, reply, sent_s)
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
        begin_s, nodes = time.monotonic(), [] if is_shared else [port]
        try:
            connection = self._deployment.connect(port, *self.greeting, user=self._user, timeout_s=timeout_s)
            if is_shared:
                self._identify(connection)
        except OSError as error:
            is_gone = not self._is_proxied and port not in self._deployment.servers
            hangs = is_shared and isinstance(error, TimeoutError)
            if hangs or not (is_gone or Effects.DISCONNECTS in effects):
                raise
            if isinstance(error, TimeoutError):
                self._visited += nodes
            elif not is_gone:
                suspects = nodes or self._deployment.outages.layout.nodes
                self.report(f"port {port}: {error!r}", suspects, begin_s)
            raise NotExecutedError(f"port {port}: {error!r}") from None
        connection.socket.settimeout(REPLY_DEADLINE_S)
        return connection

    def _identify(self, connection: Connection) -> None:
        """Finds the node behind the shared port, if the user may ask."""
        try:
            found = _CONFIG_FILE.search(connection.exchange(("INFO", "server"))[0])
        except OSError:
            connection.close()
            raise
        connection.nodes = frozenset({int(found[1])} if found else ())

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
        if not is_open:
            self.report(f"port {connection.port} has hung up", connection.nodes, connection.open_s)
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
        gives_up, sent_s = self.is_impatient and effects.is_fault, time.monotonic()
        connection.socket.settimeout(GLANCE_S if gives_up else REPLY_DEADLINE_S)
        try:
            return connection.exchange(*requests)
        except TimeoutError:
            assert gives_up, f"port {connection.port} does not answer {requests!r:.200}"
            self._abandoned.append(self._forget(connection))
        except OSError as error:
            text = f"{requests!r:.200} at port {connection.port}: {error!r}"
            assert Effects.DISCONNECTS in effects, text
            self.report(text, connection.nodes, sent_s)
            self._forget(connection).close()
        raise UnknownOutcomeError

    def _check(self, slot: int, request: Request, reply: bytes, sent_s: float) -> None:
        if not reply.startswith(b"-"):
            return
        effects, text = self._deployment.effects, f"{request!r:.200} at {self.current.port} gets {reply!r}"
        if reply.startswith(b"-UNCONFIRMED"):
            assert effects.is_fault, f"without a fault, {text}"
            self.report(text, self.current.nodes, 0 if request[0] == "WAIT" else sent_s)  # of earlier writes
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
            if not is_redirected:
                self.report(text, self.current.nodes, sent_s)
            self._owners.pop(slot, None)
        raise NotExecutedError(text)
