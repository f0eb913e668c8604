"""Client-side caching on a proxy port. The client's links track its reads, and bring their invalidations.

With OPTIN or OPTOUT, a link is in OPTOUT mode, and CLIENT CACHING NO precedes each read that must not be
tracked. Leaving it out can only cause an invalidation too many.

Whenever an invalidation may have been missed, the client is told to empty its cache.
With REDIRECT, all messages go to the target instead (redirection.py).
"""

from collections import Counter
from collections.abc import Callable

import trio

from node.proxy.peers.login import Login
from node.proxy.peers.pool import LinkPool, PoolCallbacks, PoolLink
from node.proxy.peers.topology import SELF, Address
from node.proxy.sessions.base import BaseSession
from node.proxy.sessions.lineages import SlotTransfer
from node.proxy.sessions.redirection import FORGET_ALL


class Tracker:
    """Serves a client that tracks. In BCAST mode only its first `pool` tracks, at every primary."""

    def __init__(self, session: BaseSession, login: Login, choose_pool: Callable[[], None]) -> None:
        self._choose_pool = choose_pool
        self._session = session
        self._client = client = session.client
        self._deps = deps = session.deps
        self._broadcasts = client.tracked is not None and client.tracked.broadcasts
        self._is_deaf = login.protocol == 2 and not (client.tracked and client.tracked.redirect_id)
        self.pool = LinkPool(deps.links, login, PoolCallbacks(self._pushed, self._lost), client)
        self._heard: set[tuple[Address, PoolLink | None]] | None = None
        self._is_connecting = False
        self._delayed: list[bytes] = []
        self._flushes: Counter[int] = Counter()  # by link ID, since the client last read
        self._flushed_at: tuple[int, bool] | None = None
        deps.lineages.listen(self._transferred)
        if self._broadcasts or self._is_deaf:
            deps.watchers.add(self)
            deps.watchers.retry(self)

    def another_pool(self, login: Login) -> LinkPool:
        if self._broadcasts:
            return LinkPool(self._deps.links, login._replace(tracking=()), client=self._client)
        return LinkPool(self._deps.links, login, self.pool.listener, self._client)

    def close(self) -> None:
        self._deps.watchers.remove(self)
        self._deps.lineages.listeners.discard(self._transferred)
        self._push(FORGET_ALL)

    def forget_all(self) -> None:
        self._push(FORGET_ALL)

    def _transferred(self, transfer: SlotTransfer) -> None:
        """Redis and Valkey invalidate the keys that they delete, so no missing one whose slot leaves."""
        if transfer.has_new_owner and self._session.has_plain_link():
            self._push(FORGET_ALL)

    def follow(self) -> None:
        if self._is_deaf:  # its links bring nothing, and HELLO 3 does not replace them
            self._deps.watchers.retry(self)
            if self._client.protocol == 3:
                self._choose_pool()
        elif self._is_connecting:
            self._deps.watchers.retry(self)
        else:
            self._deps.start(self.connect)

    async def connect(self) -> None:
        """In BCAST mode, makes one attempt to reach each primary. Its writes are missed without a link."""
        if not self._broadcasts:
            return
        pool, topology = self.pool, self._deps.links.topology
        primaries = {*topology.primaries(), *topology.others(with_replicas=False)} - {SELF}  # may import
        self._is_connecting = True
        await self._session.sender.try_all(pool, list(primaries - set(pool.links)), pool.requests.greeting)
        self._is_connecting = False
        before, self._heard = self._heard, {(node, pool.links.get(node)) for node in primaries}
        if before is not None and not self._heard <= before and not pool.is_closed:
            self._push(FORGET_ALL)
        if not primaries <= set(pool.links):
            self._deps.watchers.retry(self)

    def flushed(self, link_id: int = 0) -> None:
        """Reports a flush at a link's node, or at this one.

        Every node reports a FLUSHALL. The first is enough, unless the client may have cached something since.
        """
        client = self._client
        progress = self._session.tracked_requests, client.blocks_remotely or client.blocked is not None
        if progress != self._flushed_at:
            self._flushed_at, self._flushes = progress, Counter()
        if self._flushes[link_id] == max(self._flushes.values(), default=0):
            self._push(FORGET_ALL)
        self._flushes[link_id] += 1

    def _pushed(self, link: PoolLink, frame: bytes) -> None:
        if frame == FORGET_ALL and not self._would_overtake():
            self.flushed(link.id)
        elif frame.startswith(b">") and not (self._broadcasts and link.node == SELF):
            self._push(frame)

    def _lost(self, _link: PoolLink) -> None:
        self._deps.watchers.retry(self)
        self._push(FORGET_ALL)

    def _would_overtake(self) -> bool:
        """Whether the reply to a blocking command has come, and its task has yet to pass it on."""
        links = self._session.pool.links.values()
        return self._client.blocks_remotely and any(link.has_unclaimed_reply for link in links)

    def _push(self, frame: bytes) -> None:
        if (tracked := self._client.tracked) is None:
            return
        if self._would_overtake():
            if not self._delayed:
                self._deps.start(self._push_delayed)
            self._delayed.append(frame)
        elif tracked.redirect_id and self._session.redirection is not None:
            self._session.redirection.send(frame)
        elif self._client.protocol == 3:
            self._client.push(frame)

    async def _push_delayed(self) -> None:
        await trio.lowlevel.checkpoint()
        frames, self._delayed = self._delayed, []
        for frame in frames:
            self._push(frame)
