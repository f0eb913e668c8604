"""A client's links: at most one to each node, opened when it is first needed.

A *native* link is a stream on the trunk to its node (acceptor.py), or within this node. It is ready at once.
Redis and Valkey take no trunks. A *plain* link to one of them is a connection that logs in
with the client's password, and carries no request before that has succeeded.
"""

import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cached_property, partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.acl.user import DEFAULT
from node.base.eager import Wakeup, in_trio
from node.base.errors import CommandError
from node.client.client import Client
from node.cluster.proofs import Call, UnprovenError
from node.cluster.service import Cluster
from node.config import table as directives
from node.context import NodeContext
from node.net.streams import CloseCode, Stream
from node.proxy.forwarding.link import Link
from node.proxy.forwarding.native_links import NativeLinks, ReadyLinks
from node.proxy.peers.acceptor import CONFIRMED, TRUNK, Acceptor
from node.proxy.peers.refusals import UNPROVEN_LOGIN
from node.proxy.peers.requests import InternalRequests
from node.proxy.peers.silence import close_if_blocked
from node.proxy.peers.topology import Address, Topology
from node.proxy.peers.unproven_login import LINKS
from node.resp.encode import command
from node.resp.stream import RESERVE_CLAIM, LinkError, connect
from node.tls.contexts import Tls
from node.tls.socket import TlsSocket, take_over

CONNECT_TIMEOUT_S = 2.0
IDLE_MS = 60_000
RETRY_S = 0.1
PLAIN_MS = 5_000  # for so long, a node that takes no trunk is not asked again
_NO_PASSWORD = b"-NOAUTH Other nodes cannot check your certificate: log in with AUTH\r\n"
_REFUSALS: dict[int, bytes] = {
    CloseCode.UNKNOWN_USER: b"-WRONGPASS Another node does not know this user: create it on all nodes\r\n",
    CloseCode.UNPROVEN_LOGIN: UNPROVEN_LOGIN,
    CloseCode.UNKNOWN_DATABASE: b"-ERR DB index is out of range\r\n",
}


class NoLinkError(Exception):
    """A link could not be opened.

    `reply` is the node's error if it has refused the login, and None if it could not be reached.
    """

    def __init__(self, reply: bytes | None = None) -> None:
        super().__init__(reply)
        self.reply = reply


class PoolLink(Link):
    pool: LinkPool
    _awaited: Wakeup | None = None

    def request(self, requests: bytes, reply_count: int, take: Callable[[list[bytes] | None], None]) -> None:
        """Like `ask`, also on a link that is closing."""
        if self.closing:
            take(None if self.refusal is None else [self.refusal] * reply_count)
        else:
            self.ask(requests, reply_count, take)

    async def call(self, requests: bytes, reply_count: int) -> list[bytes] | None:
        """Sends requests and returns their replies; None if the link is lost before the last one."""
        answered, outcome = Wakeup(), []

        def take(replies: list[bytes] | None) -> None:
            outcome.append(replies)
            answered.set(at_once=not self.closing)

        self.request(requests, reply_count, take)
        self._awaited = answered
        try:
            await answered.wait()
        finally:
            self._awaited = None
        return outcome[0]

    @property
    def has_unclaimed_reply(self) -> bool:
        """Whether the last `call` has been answered, but has yet to return."""
        return self._awaited is not None and self._awaited.is_set

    def hang_up(self) -> None:
        """Makes the other node end a blocking command. A reply that is already on its way still arrives."""
        if isinstance(self.socket, Stream):
            self.socket.shutdown()
            return
        with suppress(OSError), socket.socket(fileno=os.dup(self.fd)) as duplicate:  # unless it is broken
            duplicate.shutdown(socket.SHUT_WR)


class ConnectAttempts(dict[Address, tuple[trio.Event, list[NoLinkError]]]):
    """The attempts to connect that are under way."""

    async def share(self, node: Address, attempt: Callable[[], Awaitable[None]]) -> None:
        """Makes an attempt, or waits for the current one, which may be cancelled. Raises its NoLinkError."""
        if node in self:
            done, failures = self[node]
            await done.wait()
            if failures:
                raise NoLinkError(failures[0].reply)
            return
        self[node] = done, failures = trio.Event(), []
        try:
            await attempt()
        except NoLinkError as error:
            failures.append(NoLinkError(error.reply))
            raise
        finally:
            del self[node]
            done.set()


class LinkManager(NativeLinks):
    """Opens links and trunks, and has all that are open."""

    refusals = _REFUSALS

    def __init__(
        self,
        context: NodeContext,
        *,
        acceptor: Acceptor,
        tls: Tls,
        cluster: Cluster,
        topology: Topology,
        requests: InternalRequests,
    ) -> None:
        super().__init__(context, acceptor, topology, PoolLink)
        self._config = context.config
        self._tls = tls
        self._cluster = cluster
        self.requests = requests
        self._connecting: dict[trio.CancelScope, Address] = {}
        self._plain: set[PoolLink] = set()
        self._plain_until_ms: dict[Address, int] = {}
        self._attempts = ConnectAttempts()

    async def connect(self, pool: LinkPool, node: Address, client: Client) -> PoolLink:
        """Opens a link, which has yet to send the requests of its `Login`. Raises NoLinkError."""
        while (link := self.open_native(pool, node, client)) is None:
            if self._clients.clock.update_steady() < self._plain_until_ms.get(node, 0):
                if pool.login.secret is None and pool.login.user != DEFAULT:
                    raise NoLinkError(_NO_PASSWORD)
                return await self._open_plain(pool, node, client)
            await self._attempts.share(node, partial(self._open_trunk, pool, node, client))
        return link

    async def _open_trunk(self, pool: LinkPool, node: Address, client: Client) -> None:
        """Opens a trunk, or learns that the node takes none. Raises NoLinkError."""
        link = await self._open_plain(pool, node, client)

        async def call(request: bytes) -> bytes:
            if (replies := await link.call(RESERVE_CLAIM + request, 1)) is None:
                raise NoLinkError
            return replies[0].removesuffix(b"\r\n")

        try:
            if (member := self.topology.member_at(node)) is None:
                raise NoLinkError
            self._cluster.order(lambda core, now_ms: core.watch_machine(member, now_ms))
            challenge: bytes | None = b""
            if not await self._cluster.proofs.log_in(call, *node, member.node_id):
                challenge = await self._confirm_on_bus(link, member, call)
            elif await call(command([TRUNK])) != CONFIRMED.rstrip():
                raise NoLinkError
            if challenge is None:
                self._plain_until_ms[node] = self._clients.clock.update_steady() + PLAIN_MS
            else:
                self._cluster.replace_stuck_link(member)
                self._trunks[node] = self._acceptor.make_trunk(link, challenge)
        except OSError, UnprovenError:
            raise NoLinkError from None
        finally:
            link.close()

    @property
    def _local_host(self) -> str | None:
        return self._config[directives.BIND_SOURCE_ADDR] or None

    async def _confirm_on_bus(self, link: PoolLink, member: Member, call: Call) -> bytes | None:
        """Returns the challenge that the node has accepted; None for Redis and Valkey. Raises NoLinkError."""
        try:
            self.requests.require(b"HELLO")  # the other node's error would quote a plain link's password
        except CommandError as disabled:
            raise NoLinkError(b"-%b\r\n" % disabled.text) from None
        reply = await call(self.requests.encode(b"HELLO", b"2", LINKS))
        if reply.startswith(b"-ERR Syntax error"):
            return None
        if link.closing or not reply.startswith(b"+%b %b " % (LINKS, member.node_id.encode())):
            raise NoLinkError(reply + b"\r\n" if reply.startswith(b"-") else None)
        answered = trio.Event()
        link.ask(b"", 1, lambda _replies: answered.set())
        with trio.move_on_after(CONNECT_TIMEOUT_S):
            while not answered.is_set():  # the bus may lose it
                self._cluster.order(lambda core, now_ms: core.send_note([member], reply[1:], now_ms))
                with trio.move_on_after(RETRY_S):
                    await answered.wait()
        if link.closing or not answered.is_set():
            raise NoLinkError
        return reply[1:]

    async def _open_plain(self, pool: LinkPool, node: Address, client: Client) -> PoolLink:
        link = self._new_link(pool, node, client)
        link.address = f"{node[0]}:{node[1]}".encode()
        link.last_seen_ms = self._clients.clock.update_steady()
        try:
            peer = await self._connect_to(node)
        except LinkError, NoLinkError, OSError:
            self._plain_until_ms.pop(node, None)  # it may come back upgraded
            raise NoLinkError from None
        try:
            link.connect(self._loop, peer.fileno(), peer if isinstance(peer, TlsSocket) else None, client)
        except OSError:
            peer.close()
            raise NoLinkError from None
        if not isinstance(peer, TlsSocket):
            peer.detach()
        self.open.add(link)
        self._plain.add(link)
        return link

    async def _connect_to(self, node: Address) -> socket.socket | TlsSocket:
        with trio.CancelScope() as attempt:
            self._connecting[attempt] = node
            try:
                stream = await connect(
                    *node,
                    timeout_s=CONNECT_TIMEOUT_S,
                    local_host=self._local_host,
                    tls=self._tls.to_primary(),
                )
            finally:
                del self._connecting[attempt]
        if attempt.cancelled_caught:
            raise NoLinkError
        try:
            return take_over(stream)[0]
        finally:
            await stream.aclose()

    def plain_removed(self, link: PoolLink) -> None:
        self._plain.discard(link)
        if link.was_ready and not link.pool.is_closed:
            self._plain_until_ms.pop(link.node, None)

    @property
    def has_connections(self) -> bool:
        return bool(self._trunks or self._plain or self._connecting)

    def close_unreachable(self) -> None:
        """Their requests would otherwise wait for as long as the node is silent."""
        reachable = set(self.topology.everyone())
        for node in self._trunks.keys() - reachable:
            self._trunks.pop(node).close("the node cannot be reached")
        for trunk in list(self._trunks.values()):
            close_if_blocked(trunk, self._config[directives.CLUSTER_NODE_TIMEOUT])
        for link in [link for link in self._plain if link.node not in reachable]:
            link.close("the node cannot be reached")
        for attempt, node in self._connecting.items():
            if node not in reachable:
                attempt.cancel()

    def flush_trunks(self) -> None:
        """Tells the other nodes of retired links, if no other traffic has done so."""
        for trunk in self._trunks.values():
            if trunk.output_bytes():
                trunk.send(b"")

    def close_idle(self) -> None:
        """Closes plain links before `timeout` makes the other node do it, perhaps just before a write."""
        idle_ms = min(self._config[directives.TIMEOUT] * 500 or IDLE_MS, IDLE_MS)
        since_ms = self._clients.clock.steady_ms - idle_ms
        for link in [link for link in self._plain if link.last_seen_ms < since_ms and link.is_idle]:
            client = link.origin
            if not (client.watches_remotely or client.is_subscribed or client.tracked is not None):
                link.close("idle")


class PoolCallbacks(NamedTuple):
    """What the owner of a pool learns of its links."""

    pushed: Callable[[PoolLink, bytes], None]
    lost: Callable[[PoolLink], None]


class LinkPool(ReadyLinks):
    """A client's links, at most one to each node."""

    @property
    def requests(self) -> InternalRequests:
        return self._all.requests

    @cached_property
    def _attempts(self) -> ConnectAttempts:
        return ConnectAttempts()

    def link_if_ready(self, node: Address, client: Client) -> PoolLink | None:
        return self._ready_to(node, client)

    async def link_to(self, node: Address, client: Client) -> PoolLink:
        """Returns the link to a node, and opens it if necessary.

        Raises NoLinkError. Callers that come while a link is being opened share the outcome.
        """
        if self._ready_to(node, client) is None:
            await in_trio()
        while (link := self._ready_to(node, client)) is None:
            if self.is_closed:
                raise NoLinkError
            await self._attempts.share(node, partial(self._open, node, client))
        return link

    async def _open(self, node: Address, client: Client) -> None:
        if self._was_refused:  # a listener may replace each lost link at once
            await trio.sleep(RETRY_S)
            self._was_refused = False
        link = await self._all.connect(self, node, client)
        self._listen_to(link)
        requests = [self.requests.encode(*each) for each in self.login.requests(is_native=link.is_native)]
        try:
            replies = await link.call(b"".join(requests), len(requests)) if requests else []
            error = next((reply for reply in replies or () if reply.startswith(b"-")), None)
            if replies is None or error is not None or self.is_closed or link.closing:
                raise NoLinkError(error)
        except BaseException:
            link.close()
            raise
        if self._ready_to(node, None) is None:
            self.links[node], link.was_ready = link, True
        else:  # opened as soon as the trunk was there
            link.close()
