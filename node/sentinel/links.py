"""The core's links on sockets. A server gets three connections: for commands, for publishing hellos, and for
subscribing to them. Another sentinel gets one.

A server with paused writes (CLIENT PAUSE, a coordinated failover) blocks a PUBLISH and everything after it
on that connection. A PING stuck there would make the server look down.

This module turns the core's effects into requests, using each primary's user, password and renamed commands,
and parses the replies. It also keeps the subscription alive; the core knows only the command connection.
"""

import errno
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from gossip.sentinel import effects
from gossip.sentinel.messages import HELLO_CHANNEL, Hello, IsDownReply, IsDownRequest
from gossip.sentinel.model import Address, LinkId
from node.resp.client import ReplyError
from node.resp.encode import command
from node.sentinel.connection import Connection, ConnectionLoop
from node.tls.socket import TlsSocket

_CHANNEL = HELLO_CHANNEL.encode()


class LinkEvents(Protocol):
    """What a link reports; after Close it reports nothing more."""

    def opened(self, link: LinkId) -> None: ...
    def failed(self, link: LinkId, *, refused: bool) -> None: ...
    def closed(self, link: LinkId) -> None: ...
    def answered(self, link: LinkId, reply: str) -> None: ...
    def informed(self, link: LinkId, text: str | None) -> None: ...
    def heard_answer(
        self, link: LinkId, master: str, question: IsDownRequest, answer: IsDownReply
    ) -> None: ...
    def heard_hello(self, text: bytes) -> None: ...
    def handed_over(self, link: LinkId, refusal: str) -> None: ...
    def refused(self, link: LinkId, what: str, refusal: str) -> None: ...


@dataclass(frozen=True, slots=True)
class PeerSettings:
    """The credentials and renamed commands to use with a peer."""

    user: str
    password: str
    renamed: dict[str, str]


@dataclass(frozen=True, slots=True)
class LinkDeps:
    """What links need of the rest of the node."""

    poller: ConnectionLoop
    secure: Callable[[socket.socket], TlsSocket | None]
    source_ip: Callable[[], str]
    after: Callable[[float, Callable[[], None]], None]  # a delay in seconds, and a callback


class ServerLink:
    """One link; `label` goes into our connection names, as shown in the peer's CLIENT LIST."""

    def __init__(
        self,
        id: LinkId,
        *,
        address: Address,
        to_sentinel: bool,
        peer_settings: PeerSettings,
        label: str,
        deps: LinkDeps,
        events: LinkEvents,
    ) -> None:
        self._id = id
        self._address = (address.ip, address.port)
        self._to_sentinel = to_sentinel
        self._peer_settings = peer_settings
        self._label = label
        self._ping = command([self._command_name("PING")])
        self._deps = deps
        self._events = events
        self._is_open = False
        self._closed = False
        self._subscription: Connection | None = None
        self._publisher: Connection | None = None
        self._commands = self._connect(self._opened, self._ended)
        self._log_in(self._commands, "cmd")

    def _connect(
        self,
        on_open: Callable[[], None],
        on_end: Callable[[int], None],
        on_message: Callable[[Any], None] | None = None,
    ) -> Connection:
        deps = self._deps
        return Connection(
            deps.poller,
            address=self._address,
            source_ip=deps.source_ip(),
            secure=deps.secure,
            after=deps.after,
            on_open=on_open,
            on_end=on_end,
            on_message=on_message,
        )

    def _log_in(self, connection: Connection, use: str) -> None:
        peer_settings = self._peer_settings
        if peer_settings.password:
            user = [peer_settings.user.encode()] if peer_settings.user else []
            args = [self._command_name("AUTH"), *user, peer_settings.password.encode()]
            connection.request(args, lambda reply: self._check("AUTH", reply))
        name = f"sentinel-{self._label}-{use}".encode()
        connection.request([self._command_name("CLIENT"), b"SETNAME", name], _ignore)

    def _command_name(self, name: str) -> bytes:
        return self._peer_settings.renamed.get(name, name).encode()

    def _check(self, what: str, reply: Any) -> None:
        if isinstance(reply, ReplyError):
            self._events.refused(self._id, what, reply.text)

    def _opened(self) -> None:
        self._is_open = True
        if not self._to_sentinel:
            self._subscribe()
        self._events.opened(self._id)

    def _ended(self, failure: int) -> None:
        self.close()
        if self._is_open:
            self._events.closed(self._id)
        else:
            self._events.failed(self._id, refused=failure == errno.ECONNREFUSED)

    def close(self) -> None:
        self._closed = True
        self._commands.close()
        for connection in (self._subscription, self._publisher):
            if connection is not None:
                connection.close()

    @property
    def local_ip(self) -> str:
        return self._commands.local_ip

    # The subscription

    def _subscribe(self) -> None:
        if self._closed:
            return
        self._subscription = self._connect(lambda: None, self._unsubscribed, self._heard)
        self._log_in(self._subscription, "pubsub")
        self._subscription.request(
            [self._command_name("SUBSCRIBE"), _CHANNEL], lambda reply: self._check("SUBSCRIBE", reply)
        )

    def _unsubscribed(self, _failure: int) -> None:
        self._deps.after(1.0, self._subscribe)

    def _heard(self, message: Any) -> None:
        if isinstance(message, list) and len(message) == 3 and message[0] == b"message":
            self._events.heard_hello(message[2])

    # Hellos

    def _publish(self, hello: Hello) -> None:
        publisher = self._commands if self._to_sentinel else self._publisher
        if publisher is None:
            publisher = self._publisher = self._connect(lambda: None, self._publisher_ended)
            self._log_in(publisher, "hello")
        publisher.request(
            [self._command_name("PUBLISH"), _CHANNEL, self._signed(hello).text().encode()], _ignore
        )

    def _publisher_ended(self, _failure: int) -> None:
        """The next hello opens a new connection."""
        self._publisher = None

    # What the core wants

    def say(self, effect: effects.Network) -> None:
        ask = self._commands.request
        match effect:
            case effects.SendPing():
                self._commands.send(self._ping, self._pinged)
            case effects.AskInfo():
                ask([self._command_name("INFO")], self._informed)
            case effects.AskOther(master=master, question=question):
                self._ask_other(master, question)
            case effects.PublishHello(hello=hello):
                self._publish(hello)
            case effects.Follow(address=address):
                self._order(address)
            case effects.HandOver(replica=replica, timeout_ms=timeout_ms):
                self._hand_over(replica, replica.hostname or replica.ip, timeout_ms)
            case effects.SaveRole():
                ask([self._command_name("CONFIG"), b"REWRITE"], _ignore)
            case effects.KillScript():
                ask([self._command_name("SCRIPT"), b"KILL"], _ignore)

    def _signed(self, hello: Hello) -> Hello:
        """The hello with our address filled in, as its receivers can reach us."""
        if hello.sentinel.ip:
            return hello
        return Hello(
            Address(self.local_ip, hello.sentinel.port),
            hello.run_id,
            hello.current_epoch,
            hello.master_name,
            hello.master,
            hello.config_epoch,
        )

    def _order(self, address: Address | None) -> None:
        """Changes the role in one transaction, so that no client can write before it is disconnected."""
        target = [b"NO", b"ONE"] if address is None else [address.ip.encode(), b"%d" % address.port]
        client = self._command_name("CLIENT")
        for args in (
            [self._command_name("MULTI")],
            [self._command_name("SLAVEOF"), *target],
            [self._command_name("CONFIG"), b"REWRITE"],
            [client, b"KILL", b"TYPE", b"normal"],
            [client, b"KILL", b"TYPE", b"pubsub"],
        ):
            self._commands.request(args, _ignore)
        self._commands.request([self._command_name("EXEC")], self._on_exec_reply)

    def _on_exec_reply(self, reply: Any) -> None:
        """Checks only the first reply: CONFIG REWRITE fails on a server without a file, and that is fine."""
        first = reply[0] if isinstance(reply, list) and reply else reply
        self._check("REPLICAOF", first)

    def _pinged(self, reply: Any) -> None:
        text = reply.text if isinstance(reply, ReplyError) else _text(reply)
        self._events.answered(self._id, text)

    def _informed(self, reply: Any) -> None:
        self._check("INFO", reply)
        self._events.informed(self._id, _text(reply) if isinstance(reply, bytes) else None)

    def _ask_other(self, master: str, question: IsDownRequest) -> None:
        at = question.master

        def answered(reply: Any) -> None:
            if isinstance(reply, list) and len(reply) == 3 and isinstance(reply[2], int):
                leader = _text(reply[1])
                answer = IsDownReply(reply[0] == 1, "" if leader == "*" else leader, reply[2])
                self._events.heard_answer(self._id, master, question, answer)

        args: Sequence[str | int] = (
            "IS-MASTER-DOWN-BY-ADDR", at.ip, at.port, question.epoch, question.candidate or "*",
        )  # fmt: skip
        self._commands.request([b"SENTINEL", *(str(arg).encode() for arg in args)], answered)

    def _hand_over(self, replica: Address, host: str, timeout_ms: int) -> None:
        """The primary knows a replica only by what that announces, which may be its name or its IP."""

        def answered(reply: Any) -> None:
            refusal = reply.text if isinstance(reply, ReplyError) else ""
            if refusal and host != replica.ip:
                self._hand_over(replica, replica.ip, timeout_ms)
            else:
                self._events.handed_over(self._id, refusal)

        args = [b"TO", host.encode(), b"%d" % replica.port, b"TIMEOUT", b"%d" % timeout_ms]
        self._commands.request([self._command_name("FAILOVER"), *args], answered)


def _text(reply: Any) -> str:
    return reply.decode("utf-8", "replace") if isinstance(reply, bytes) else str(reply)


def _ignore(_reply: Any) -> None:
    """Ignores a reply that changes nothing: INFO reports the role, and hellos are repeated."""
