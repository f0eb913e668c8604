"""The server's front end: admits clients, and provides the services that a connection needs.

Nodes and ctl must get in when applications have used up `maxclients`. So a connection that arrives then is
refused only once its first bytes are known: if they are `RESERVE_CLAIM`, it takes a place in a small reserve.
The claim grants nothing else. Waiting connections have places of their own, where the oldest gives way to the
newest, so applications can fill neither.

Source: redis.conf's chapters on maxclients, protected-mode, timeout and client buffers.
"""

import math
import os
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from node.acl.service import Acl
from node.acl.user import DEFAULT
from node.app.process import reserve_size
from node.base.folder import AnyPath, PathIn
from node.client.client import Client
from node.client.lines import client_line, not_at_rest
from node.client.pacing import BEHIND
from node.config import table as directives
from node.config.limits import argument_limit, replica_output_limit
from node.config.special_kinds import BufferLimit
from node.context import NodeContext
from node.net.accepting import Admission
from node.net.listen import Listener, ListenerDeps, ListenError, unix_listener
from node.net.pending import HANDSHAKE_TIMEOUT_S, Arrival, FirstInput, Handshake, Pending
from node.net.streams import note_over_limit
from node.net.tcp_ports import TcpPort
from node.resp.request import SPEAKS_TLS
from node.resp.stream import RESERVE_CLAIM
from node.tls.contexts import Tls
from node.tls.socket import TlsSocket

LOG_PERIOD_S = 60.0
_DISPLACED = "too many connections are waiting"
_DENIED = (
    b"-DENIED Shoal is running in protected mode because protected mode is enabled and no password is set "
    b"for the default user. In this mode connections are only accepted from the loopback interface. %b\r\n"
)
_NODE_REMEDY = (
    b"To connect from another host, or from outside its container, start the node with --requirepass "
    b"PASSWORD. If only trusted hosts can reach the port, --protected-mode no does without a password. "
    b"CONFIG SET changes either one from a loopback connection."
)
_SENTINEL_REMEDY = (
    b"To connect from another host, put the same 'requirepass PASSWORD' into the file of every sentinel, and "
    b"restart them. If only trusted hosts can reach the port, 'protected-mode no' does without a password."
)
_FOLLOWED = (
    directives.CLIENT_QUERY_BUFFER_LIMIT,
    directives.LOGLEVEL,
    directives.MAXCLIENTS,
    directives.PROTECTED_MODE,
    directives.PROTO_MAX_BULK_LEN,
)


class Server:
    """The listening sockets, the settings of new clients, and the limits of all."""

    def __init__(
        self, context: NodeContext, *, admission: Admission, acl: Acl, tls: Tls, as_sentinel: bool
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._stats = context.stats
        self._loop = context.loop
        self._clients = context.clients
        self._admission = admission
        admission.when_full = self._accepted_when_full
        admission.protected_error = _DENIED % (_SENTINEL_REMEDY if as_sentinel else _NODE_REMEDY)
        self._acl = acl
        self._tls = tls
        context.config.on_change_of(_FOLLOWED, self._follow)
        acl.on_change.append(self._follow)
        self._follow()
        per_turn = directives.MAX_NEW_CONNECTIONS_PER_CYCLE
        tls_per_turn = directives.MAX_NEW_TLS_CONNECTIONS_PER_CYCLE
        deps = self._listener_deps = ListenerDeps(
            context.log.warning, context.loop.modify, context.timers.after
        )
        self._ports = (
            TcpPort(
                directives.PORT,
                accepts_per_turn=per_turn,
                config=context.config,
                deps=deps,
                loop=context.loop,
                accepted=admission,
            ),
            TcpPort(
                directives.TLS_PORT,
                accepts_per_turn=tls_per_turn,
                config=context.config,
                deps=deps,
                loop=context.loop,
                accepted=self._accepted_tls,
            ),
        )
        self._proxy_ports: list[TcpPort] = []
        self._pending: dict[Pending, None] = {}  # oldest first
        self._in_reserve: list[Client] = []
        self._unix: list[Listener] = []
        self._unix_path: AnyPath = ""
        self._http_logged_s = self._tls_logged_s = -math.inf

    def _follow(self) -> None:
        config, admission, default = self._config, self._admission, self._acl.users[DEFAULT]
        admission.max_clients = config[directives.MAXCLIENTS]
        admission.max_bulk_bytes = argument_limit(config)
        admission.needs_login = self._acl.required
        admission.is_protected = config[directives.PROTECTED_MODE] and not self._acl.required
        admission.permissions = default.permissions if default.is_restricted else None
        self._loop.logs_connections = self._log.verboses
        self._loop.query_limit_bytes = config[directives.CLIENT_QUERY_BUFFER_LIMIT]

    # Listening

    def add_proxy_ports(self, adopt: Callable[[Client], None]) -> None:
        """`adopt` gets their clients. They stay closed until `accept_on_proxy_ports`."""
        accepted = partial(self._admission.admit_for, adopt)
        config, deps = self._config, self._listener_deps
        ports = (
            (directives.CLUSTER_PROXY_PORT, directives.MAX_NEW_CONNECTIONS_PER_CYCLE, accepted),
            (
                directives.CLUSTER_PROXY_TLS_PORT,
                directives.MAX_NEW_TLS_CONNECTIONS_PER_CYCLE,
                partial(self._accepted_tls, adopt=adopt),
            ),
        )
        is_shared = config[directives.CLUSTER_PROXY_REUSE_PORT]
        self._proxy_ports = [
            TcpPort(
                port,
                accepts_per_turn=per_turn,
                config=config,
                deps=deps,
                loop=self._loop,
                accepted=take,
                is_shared=is_shared,
            )
            for port, per_turn, take in ports
            if config[port]
        ]

    def accept_on_proxy_ports(self, is_able: bool) -> None:
        """A node that cannot serve must not take connections from the others."""
        for port in self._proxy_ports:
            if not is_able:
                port.accept_queued()
                port.close()
            elif not port.is_open:
                try:
                    port.open()
                except ListenError as error:
                    self._log.warning(str(error))

    def end_proxy_handshakes(self) -> None:
        port = b":%d" % self._config[directives.CLUSTER_PROXY_TLS_PORT]
        for pending in [each for each in self._pending if each.arrival.local_address.endswith(port)]:
            pending.end("the node has left the proxy port")

    def listen(self) -> None:
        """Opens the listening sockets. Raises ListenError if one cannot be opened."""
        config = self._config
        for port in self._ports:
            port.open()
        for port in self._proxy_ports:
            port.check()
        if config[directives.UNIXSOCKET]:
            self._unix_path = PathIn(config.folder, config[directives.UNIXSOCKET])
            path = config.resolve(config[directives.UNIXSOCKET])
            mode, group = config[directives.UNIXSOCKETPERM], config[directives.UNIXSOCKETGROUP]
            listener = unix_listener(path, mode, group, config[directives.TCP_BACKLOG])
            self._unix.append(self._serve_listener(listener))
        if not self._unix and not any(port.is_open for port in self._ports):
            raise ListenError("Configured to not listen anywhere, exiting.")

    def _serve_listener(self, listener: socket.socket) -> Listener:
        config = self._config
        served = Listener(
            listener,
            self._admission,
            lambda: config[directives.MAX_NEW_CONNECTIONS_PER_CYCLE],
            self._listener_deps,
        )
        self._loop.add_to_all(listener.fileno(), served)
        return served

    def stop_listening(self) -> None:
        """Closes the listening sockets and removes the unix socket's file."""
        for port in (*self._ports, *self._proxy_ports):
            port.close()
        self._proxy_ports = []
        for pending in list(self._pending):
            pending.end("shutting down")
        if self._unix:
            for listener in self._unix:
                self._loop.remove(listener.socket.fileno())
                listener.close()
            self._unix.clear()
            self._log.notice("Removing the unix socket file.")
            try:
                os.unlink(self._unix_path)
            except OSError as error:
                self._log.warning(f"Error removing the unix socket file: {error.strerror}")

    # Connections that have no client yet

    def _accepted_tls(
        self,
        descriptor: int,
        address: bytes,
        local_address: bytes,
        adopt: Callable[[Client], None] | None = None,
    ) -> None:
        secured = self._tls.for_client(_socket_of(descriptor))
        self._add_pending(
            Handshake(secured, Arrival(address, local_address, adopt), self._loop, self._handshake_done)
        )

    def _accepted_when_full(
        self, adopt: Callable[[Client], None] | None, descriptor: int, address: bytes, local_address: bytes
    ) -> None:
        self._await_input(_socket_of(descriptor), Arrival(address, local_address, adopt))

    def _await_input(self, connection: socket.socket | TlsSocket, arrival: Arrival) -> None:
        first = FirstInput(connection, arrival, self._loop, self._first_input)
        first.readable()  # the input may have come with the handshake, which epoll would not report
        if not first.is_over:
            self._add_pending(first)

    def _add_pending(self, pending: Pending) -> None:
        self._pending[pending] = None
        while len(self._pending) > self._admission.room() + reserve_size():
            next(each for each in self._pending if not each.is_busy).stop_waiting(_DISPLACED)
            if pending.is_over:
                break

    def _handshake_done(self, handshake: Handshake, failure: str | None) -> None:
        del self._pending[handshake]
        if failure == _DISPLACED:
            self._stats.connections_rejected += 1  # silently: no error can be sent before the handshake
        elif failure is not None:
            address = handshake.arrival.address.decode()
            self._log.warning(f"Error accepting a client connection: {failure} (addr={address})")
        elif self._admission.room():
            self._admit(handshake.socket, handshake.arrival, b"")
        else:
            self._await_input(handshake.socket, handshake.arrival)

    def _first_input(self, first: FirstInput, failure: str | None) -> None:
        self._pending.pop(first, None)
        if failure is None:
            self._admit(first.socket, first.arrival, first.received)

    def _admit(self, connection: socket.socket | TlsSocket, arrival: Arrival, received: bytes) -> None:
        """Makes the connection's client, or refuses it. `received` has been read from it already."""
        admission, (address, local_address, adopt) = self._admission, arrival
        uses_reserve = received.startswith(RESERVE_CLAIM) and not admission.room() and self._free_place()
        if (refusal := admission.refusal(address, uses_reserve)) is not None:
            with suppress(OSError):  # it is closed either way
                connection.send(refusal)
            connection.close()
            return
        if isinstance(connection, TlsSocket):
            client = admission.connect(connection.fileno(), connection, address, local_address)
            client.over_tls = True
        else:
            client = admission.connect(connection.detach(), None, address, local_address)
        if uses_reserve:
            self._in_reserve.append(client)
        if adopt is not None:
            adopt(client)
        if isinstance(connection, TlsSocket):
            self._acl.identify(client, self._tls.names_of(connection))
            if connection.holds_data and not received:
                self._loop.serve_input_of(client)
        if received:
            admission.unread(client, received)

    def _free_place(self) -> bool:
        """Whether the reserve has room. To make some, it closes its oldest client that has not logged in."""
        self._in_reserve = [client for client in self._in_reserve if client.is_connected]
        if len(self._in_reserve) < reserve_size():
            return True
        stranger = next((client for client in self._in_reserve if not client.authenticated), None)
        if stranger is not None:
            self._in_reserve.remove(stranger)
            stranger.close("it has not logged in, and the reserve is full")
        return stranger is not None

    # What the event loop and the clients report

    def accepted(self, client: Client) -> None:
        self._log.verbose(f"Accepted {client.address.decode()}{'' if client.socket is None else ' (TLS)'}")

    def closed(self, client: Client, reason: str) -> None:
        self._log.verbose(f"Client id={client.id} addr={client.address.decode()} closed: {reason}")

    def query_limit_exceeded(self, client: Client) -> None:
        self._stats.query_buffer_disconnections += 1
        note_over_limit(client)
        line = self._line(client)
        self._log.warning(f"Closing client that reached max query buffer length: {line}")

    def output_limit_exceeded(self, client: Client) -> None:
        self._stats.output_buffer_disconnections += 1
        note_over_limit(client)
        line = self._line(client)
        self._log.warning(
            f"Client {line} scheduled to be closed ASAP for overcoming of output buffer limits."
        )

    def protocol_error(self, client: Client, error: bytes) -> None:
        if error.endswith(SPEAKS_TLS):
            now_s = time.monotonic()
            if now_s - self._tls_logged_s > LOG_PERIOD_S:
                self._tls_logged_s = now_s
                self._log.warning(f"A client speaks TLS to the plain port: {client.address.decode()}")
        elif self._log.verboses:
            text = error.removeprefix(b"ERR ").decode("utf-8", "backslashreplace")
            self._log.verbose(f"{text} from client: {self._line(client)}")

    def replica_answered(self, client: Client, reply: bytes) -> None:
        shown = reply[1:].splitlines()[0].decode("latin-1") if reply.startswith(b"-") else "a reply"
        self._log.warning(f"Closing a replica, since its request got {shown!r}: {self._line(client)}")

    def abort_http(self, client: Client) -> None:
        """Closes a connection that speaks HTTP, and logs that at most once a minute."""
        now_s = time.monotonic()
        if now_s - self._http_logged_s > LOG_PERIOD_S:
            self._http_logged_s = now_s
            self._log.warning(
                "Possible SECURITY ATTACK detected. It looks like somebody is sending POST or Host: commands "
                "to Shoal. This is likely due to an attacker attempting to use Cross Protocol Scripting to "
                f"compromise your instance. Connection from {client.address.decode()} aborted."
            )
        client.close()

    def _line(self, client: Client) -> str:
        return client_line(client, self._clock.steady_ms).decode("utf-8", "backslashreplace")

    def output_limit(self, client: Client) -> BufferLimit:
        if client.is_replica or client.moves_slots:
            return replica_output_limit(self._config)
        limits = self._config[directives.CLIENT_OUTPUT_BUFFER_LIMIT]
        return limits.pubsub if client.is_subscribed else limits.normal

    def close_stale_clients(self) -> None:
        """Closes clients that do not read, and idle ones; called by the cron every second."""
        for client in not_at_rest(self._clients):
            with self._clients.working_for([client]):
                client.check_output_limit()
        self._close_idle()
        now_s = time.monotonic()
        for pending in [each for each in self._pending if each.deadline_s < now_s]:
            pending.stop_waiting(f"no TLS handshake within {HANDSHAKE_TIMEOUT_S:g} s")

    def _close_idle(self) -> None:
        """Closes clients that have been silent for longer than `timeout`."""
        timeout_ms = self._config[directives.TIMEOUT] * 1000
        if not timeout_ms:
            return
        for client in self._clients:
            waits = client.blocked not in (None, BEHIND) or client.is_subscribed or client.is_awaiting
            spared = (
                waits or client.is_replica or client.from_primary or client.moves_slots or client.origin_id
            )
            if not spared and self._clock.steady_ms - client.last_seen_ms > timeout_ms:
                self._log.verbose("Closing idle client")
                client.close()


def _socket_of(descriptor: int) -> socket.socket:
    plain = socket.socket(fileno=descriptor)
    plain.setblocking(False)
    return plain
