"""The server's front end: admits clients, and provides the services that a connection needs.

Source: redis.conf's chapters on maxclients, protected-mode, timeout and client buffers.
"""

from __future__ import annotations

import math
import os
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from node.acl.service import Acl
from node.acl.user import DEFAULT
from node.base.folder import AnyPath, PathIn
from node.client.client import Client
from node.client.lines import client_line, not_at_rest
from node.config import table as directives
from node.config.limits import argument_limit, replica_output_limit
from node.config.special_kinds import BufferLimit
from node.context import NodeContext
from node.net.accepting import Admission
from node.net.listen import Listener, ListenerDeps, ListenError, unix_listener
from node.net.streams import note_over_limit
from node.net.tcp_ports import HANDSHAKE_TIMEOUT_S, Handshake, TcpPort
from node.resp.request import SPEAKS_TLS
from node.tls.contexts import Tls

LOG_PERIOD_S = 60.0
_FOLLOWED = (
    directives.CLIENT_QUERY_BUFFER_LIMIT,
    directives.LOGLEVEL,
    directives.MAXCLIENTS,
    directives.PROTECTED_MODE,
    directives.PROTO_MAX_BULK_LEN,
)


class Server:
    """The listening sockets, the settings of new clients, and the limits of all."""

    def __init__(self, context: NodeContext, *, admission: Admission, acl: Acl, tls: Tls) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._stats = context.stats
        self._loop = context.loop
        self._clients = context.clients
        self._admission = admission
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
        self._handshakes: set[Handshake] = set()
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
                except ListenError as failed:
                    self._log.warning(str(failed))

    def end_proxy_handshakes(self) -> None:
        port = b":%d" % self._config[directives.CLUSTER_PROXY_TLS_PORT]
        for handshake in [each for each in self._handshakes if each.local_address.endswith(port)]:
            handshake.end("the node has left the proxy port")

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
        for handshake in list(self._handshakes):
            handshake.end("shutting down")
        if self._unix:
            for listener in self._unix:
                self._loop.remove(listener.socket.fileno())
                listener.close()
            self._unix.clear()
            self._log.notice("Removing the unix socket file.")
            try:
                os.unlink(self._unix_path)
            except OSError as failed:
                self._log.warning(f"Error removing the unix socket file: {failed.strerror}")

    def _accepted_tls(
        self,
        descriptor: int,
        address: bytes,
        local_address: bytes,
        adopt: Callable[[Client], None] | None = None,
    ) -> None:
        connections = len(self._clients.by_id) - self._clients.link_count + len(self._handshakes)
        if connections >= self._config[directives.MAXCLIENTS]:
            self._stats.connections_rejected += 1  # silently: no error can be sent before the handshake
            os.close(descriptor)
            return
        plain = socket.socket(fileno=descriptor)
        plain.setblocking(False)
        deadline_s = time.monotonic() + HANDSHAKE_TIMEOUT_S
        secured = self._tls.for_client(plain)
        shaken = partial(self._shaken, adopt)
        self._handshakes.add(
            Handshake(
                secured,
                address=address,
                local_address=local_address,
                loop=self._loop,
                deadline_s=deadline_s,
                ended=shaken,
            )
        )

    def _shaken(
        self, adopt: Callable[[Client], None] | None, handshake: Handshake, failure: str | None
    ) -> None:
        self._handshakes.discard(handshake)
        secured, address = handshake.socket, handshake.address
        if failure is not None:
            self._log.warning(f"Error accepting a client connection: {failure} (addr={address.decode()})")
        elif (refusal := self._admission.refusal(address)) is not None:
            with suppress(OSError):  # it is closed either way
                secured.send(refusal)
            secured.close()
        else:
            client = self._admission.connect(secured.fileno(), secured, address, handshake.local_address)
            client.over_tls = True
            if adopt is not None:
                adopt(client)
            self._acl.identify(client, self._tls.names_of(secured))
            if secured.holds_data:
                self._loop.serve_input_of(client)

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

    def tend(self) -> None:
        """Closes clients that do not read, and idle ones; called by the cron every second."""
        for client in not_at_rest(self._clients):
            with self._clients.working_for([client]):
                client.check_output_limit()
        self._close_idle()
        now_s = time.monotonic()
        for handshake in [each for each in self._handshakes if each.deadline_s < now_s]:
            handshake.end(f"no TLS handshake within {HANDSHAKE_TIMEOUT_S:g} s")

    def _close_idle(self) -> None:
        """Closes clients that have been silent for longer than `timeout`."""
        timeout_ms = self._config[directives.TIMEOUT] * 1000
        if not timeout_ms:
            return
        for client in self._clients:
            waits = client.blocked is not None or client.is_subscribed or client.is_awaiting
            spared = (
                waits or client.is_replica or client.from_primary or client.moves_slots or client.origin_id
            )
            if not spared and self._clock.steady_ms - client.last_seen_ms > timeout_ms:
                self._log.verbose("Closing idle client")
                client.close()
