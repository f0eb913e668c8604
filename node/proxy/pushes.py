"""What a client of a proxy port gets from other nodes without a request: messages and invalidations.

The confirmation of a subscription waits until the other nodes have it.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING

import trio

from node.base.errors import CommandError
from node.client.client import Client
from node.client.modes import Kind
from node.proxy.courier import Courier
from node.proxy.order import Place
from node.proxy.pool import Listener, Pool, PoolLink
from node.proxy.relay import Relay, is_relayed
from node.proxy.topology import SELF

if TYPE_CHECKING:
    from node.proxy.session import SessionDeps, Work

_KINDS = {b"SUBSCRIBE": Kind.CHANNEL, b"PSUBSCRIBE": Kind.PATTERN, b"SSUBSCRIBE": Kind.SHARD_CHANNEL}
_FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"
_NEEDS_RESP3 = b"ERR On a proxy port, tracking needs RESP3 (HELLO 3) and takes no REDIRECT"


class Pushes:
    def __init__(
        self, client: Client, deps: SessionDeps, courier: Courier, private_pool: Callable[[], Pool]
    ) -> None:
        self._client = client
        self._deps = deps
        self._courier = courier
        self._private_pool = private_pool
        self._relay: Relay | None = None
        self._following: trio.Lock | None = None
        self.listener = Listener(self._pushed, self._lost)

    def close(self) -> None:
        self._deps.listeners.discard(self)
        if self._relay is not None:
            self._relay.close()
            self._relay = None

    def empty_cache(self) -> None:
        self._client.push(_FORGET_ALL)

    def change_subscriptions(self, name: bytes, names: list[bytes]) -> Work | None:
        kind = _KINDS.get(name)
        if self._relay is None and kind is not None and any(is_relayed(kind, each) for each in names):
            self._deps.links.requests.require(b"HELLO")
            self._relay = Relay(self._deps.links, self._client, self.follow)
        if self._relay is None and self._client.tracked is None:
            return None
        if self._relay is not None:
            self._relay.expect_change()
        return self._catch_up

    def change_tracking(self, argv: list[bytes]) -> Work:
        options = [arg.upper() for before, arg in pairwise(argv) if before.upper() != b"PREFIX"]
        if argv[2].upper() == b"ON" and (self._client.protocol == 2 or b"REDIRECT" in options):
            raise CommandError(_NEEDS_RESP3)
        return self._catch_up

    def follow(self) -> None:
        """Catches up with a change of the cluster, or with what failed before."""
        if self._following is None or not self._following.statistics().tasks_waiting:
            self._client.proxy.start(self._catch_up, Place())

    async def _catch_up(self) -> bytes:
        self._following = self._following or trio.Lock()
        async with self._following:
            if not self._client.is_connected:
                return b""
            pool, tracked = self._private_pool(), self._client.tracked
            broadcasts = tracked is not None and tracked.broadcasts
            is_listener = broadcasts or (self._relay is not None and self._relay.wanted())
            (self._deps.listeners.add if is_listener else self._deps.listeners.discard)(self)
            if self._relay is not None:
                await self._relay.catch_up()
            if broadcasts:
                await self._hear_all_writes(pool)
        return b""

    async def _hear_all_writes(self, pool: Pool) -> None:
        """Writes at a primary were missed until it has a link."""
        before = set(pool.links)
        missing = [node for node in self._deps.links.topology.primaries() if node not in (SELF, *before)]
        await self._courier.try_all(pool, missing, self._deps.links.requests.greeting)
        if before and set(pool.links) - before:
            self._client.push(_FORGET_ALL)

    def _pushed(self, _link: PoolLink, frame: bytes) -> None:
        if frame.startswith(b">") and self._client.tracked is not None and self._client.protocol == 3:
            self._client.push(frame)

    def _lost(self, link: PoolLink) -> None:
        self._pushed(link, _FORGET_ALL)
