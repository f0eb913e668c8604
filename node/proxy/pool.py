"""Links for one `Login`: at most one to each node, opened when it is first needed.

A link logs in with its clients' own password, so the other node applies their permissions. It carries no
request before that has succeeded.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import trio

from node.acl.user import DEFAULT
from node.base.errors import CommandError
from node.client.client import Client
from node.client.registry import Clients
from node.config import table as directives
from node.config.config import Config
from node.net.accepting import Admission
from node.net.loop import EventLoop
from node.proxy.link import Link
from node.proxy.requests import Requests
from node.proxy.routing import NumberedLinks
from node.proxy.topology import SELF, Address, Topology
from node.resp.stream import LinkError, connect
from node.tls.contexts import Tls
from node.tls.socket import TlsSocket, take_over

CONNECT_TIMEOUT_S = 2.0
IDLE_MS = 60_000
UNUSED_MS = 5_000
_NAME = b"shoal-proxy"
_NO_PASSWORD = b"-NOAUTH Other nodes cannot check your certificate: log in with AUTH\r\n"


class NoLinkError(Exception):
    """`reply` is the node's error if it has refused the login, and None if it could not be reached."""

    def __init__(self, reply: bytes | None = None) -> None:
        super().__init__(reply)
        self.reply = reply


class Login(NamedTuple):
    """The state of a connection that affects its requests. `tracking` is for CLIENT TRACKING."""

    user: bytes
    secret: bytes | None
    protocol: int
    database: int = 0
    no_touch: bool = False
    tracking: tuple[bytes, ...] = ()

    @classmethod
    def of(cls, client: Client) -> Login:
        tracked, tracking = client.tracked, []
        if tracked is not None:
            tracking = [b"ON", *[b"NOLOOP"] * tracked.no_loop, *[b"BCAST"] * tracked.broadcasts]
            tracking += [arg for prefix in tracked.prefixes if prefix for arg in (b"PREFIX", prefix)]
        return cls(
            client.user, client.secret, client.protocol, client.db.index, client.no_touch, tuple(tracking)
        )

    def requests(self) -> list[list[bytes]]:
        auth = [] if self.secret is None else [b"AUTH", self.user, self.secret]
        requests = [[b"HELLO", b"%d" % self.protocol, *auth, b"SETNAME", _NAME]]
        if self.database:
            requests.append([b"SELECT", b"%d" % self.database])
        if self.no_touch:
            requests.append([b"CLIENT", b"NO-TOUCH", b"ON"])
        if self.tracking:
            requests.append([b"CLIENT", b"TRACKING", *self.tracking])
        return requests


class PoolLink(Link):
    pool: Pool
    node: Address
    was_ready = False
    is_native = False  # the other node knows it as a link, and takes Shoal's internal requests on it

    async def call(self, requests: bytes, reply_count: int) -> list[bytes] | None:
        """None if the link is lost before the last reply."""
        if self.closing:
            return None
        answered, outcome = trio.Event(), []

        def take(replies: list[bytes] | None) -> None:
            outcome.append(replies)
            answered.set()

        self.ask(requests, reply_count, take)
        await answered.wait()
        return outcome[0]

    def hang_up(self) -> None:
        """Makes the other node end a blocking command. A reply that is already on its way still arrives."""
        with suppress(OSError), socket.socket(fileno=os.dup(self.fd)) as duplicate:  # unless it is broken
            duplicate.shutdown(socket.SHUT_WR)


class Links:
    """Opens links, and has all that are open."""

    def __init__(
        self,
        config: Config,
        loop: EventLoop,
        clients: Clients,
        admission: Admission,
        tls: Tls,
        topology: Topology,
        requests: Requests,
    ) -> None:
        self._config = config
        self._loop = loop
        self._clients = clients
        self._admission = admission
        self._tls = tls
        self.topology = topology
        self.requests = requests
        self.open: set[PoolLink] = set()

    async def connect(self, pool: Pool, node: Address, like: Client) -> PoolLink:
        """Raises NoLinkError."""
        link = PoolLink(next(self._clients.next_ids), like.databases, like.changes, like.served)
        link.pool, link.node, link.address = pool, node, f"{node[0]}:{node[1]}".encode()
        link.last_seen_ms = self._clients.clock.update_steady()
        try:
            peer = self._connect_to_self() if node == SELF else await self._connect_to(node)
        except (LinkError, OSError):
            raise NoLinkError from None
        try:
            link.connect(self._loop, peer.fileno(), peer if isinstance(peer, TlsSocket) else None)
        except OSError:
            peer.close()
            raise NoLinkError from None
        if not isinstance(peer, TlsSocket):
            peer.detach()
        self.open.add(link)
        return link

    def _connect_to_self(self) -> socket.socket:
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        theirs.setblocking(False)
        self._admission(theirs.detach(), b"127.0.0.1:0", b"127.0.0.1:0")
        return ours

    async def _connect_to(self, node: Address) -> socket.socket | TlsSocket:
        local_host = self._config[directives.BIND_SOURCE_ADDR] or None
        stream = await connect(
            *node, timeout_s=CONNECT_TIMEOUT_S, local_host=local_host, tls=self._tls.to_primary()
        )
        try:
            return take_over(stream)[0]
        finally:
            await stream.aclose()

    def removed(self, link: PoolLink) -> None:
        self.open.discard(link)
        link.pool.forget(link)
        link.report_loss()

    def close_unreachable(self) -> None:
        """Their requests would otherwise wait for as long as the node is silent."""
        reachable = set(self.topology.everyone()) if self.open else set()
        for link in [link for link in self.open if link.node not in reachable]:
            link.close("the node cannot be reached")

    def close_idle(self) -> None:
        """Before `timeout` makes the other node do it, perhaps just when a write is on its way.

        Links whose clients have all left are closed sooner, since a password rotation waits for them.
        """
        idle_ms = min(self._config[directives.TIMEOUT] * 500 or IDLE_MS, IDLE_MS)
        now_ms = self._clients.clock.steady_ms
        for link in list(self.open):
            since_ms = now_ms - (idle_ms if link.pool.client_ids else min(idle_ms, UNUSED_MS))
            if link.last_seen_ms < since_ms and link.is_idle and link.pool.listener is None:
                link.close("idle")


class Listener(NamedTuple):
    """What the owner of a private pool learns of its links."""

    pushed: Callable[[PoolLink, bytes], None]
    lost: Callable[[PoolLink], None]


class Pool(NumberedLinks):
    """`links` are those that are ready. All clients with its login share a pool without a `listener`."""

    def __init__(self, links: Links, login: Login, listener: Listener | None = None) -> None:
        self._all = links
        self.requests = links.requests
        self.login = login
        self.listener = listener
        self.links: dict[Address, PoolLink] = {}
        self._opening: dict[Address, tuple[trio.Event, list[bytes | None]]] = {}
        self.is_closed = False
        self.client_ids: set[int] = set()  # of those that share it

    def ready_for(self, slot: int) -> PoolLink | None:
        node = self._all.topology.owner(slot)
        return None if node is None else self._ready_to(node)

    def _ready_to(self, node: Address) -> PoolLink | None:
        link = self.links.get(node)
        return None if link is None or link.closing else link

    async def link_to(self, node: Address, client: Client) -> PoolLink:
        """Raises NoLinkError. Callers that come while a link is being opened share the outcome."""
        refusal: list[bytes | None] = [None]
        if node in self._opening:
            done, refusal = self._opening[node]
            await done.wait()
        elif self._ready_to(node) is None and not self.is_closed:
            self._opening[node] = trio.Event(), refusal
            try:
                await self._open(node, client)
            except NoLinkError as failed:
                refusal[0] = failed.reply
            finally:
                self._opening.pop(node)[0].set()
        if (link := self._ready_to(node)) is None:
            raise NoLinkError(refusal[0])
        return link

    async def _open(self, node: Address, client: Client) -> None:
        try:
            self.requests.require(b"HELLO")  # the other node's error would quote the password
        except CommandError as disabled:
            raise NoLinkError(b"-%b\r\n" % disabled.text) from None
        if self.login.secret is None and self.login.user != DEFAULT:
            raise NoLinkError(_NO_PASSWORD)
        link, requests = await self._all.connect(self, node, client), self.login.requests()
        if (listener := self.listener) is not None:
            link.on_push = lambda frame: listener.pushed(link, frame)
        try:
            replies = await link.call(
                b"".join(self.requests.encode(*each) for each in requests), len(requests)
            )
            error = next((reply for reply in replies or () if reply.startswith(b"-")), None)
            if replies is None or error is not None or self.is_closed or link.closing:
                raise NoLinkError(error)
        except BaseException:
            link.close()
            raise
        self.links[node], link.was_ready = link, True

    def forget(self, link: PoolLink) -> None:
        link.on_push = None
        if self.links.get(link.node) is link:
            del self.links[link.node]
        if self.listener is not None and link.was_ready:
            self.listener.lost(link)

    def close(self) -> None:
        self.is_closed, self.listener = True, None
        for link in list(self.links.values()):
            link.close()
