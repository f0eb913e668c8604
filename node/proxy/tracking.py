"""Client-side caching on a proxy port. The client's links track its reads, and bring their invalidations.

With OPTIN or OPTOUT, a link is in OPTOUT mode, and CLIENT CACHING NO precedes each read that must not be
tracked. Leaving it out can only cause an invalidation too many.

Whenever an invalidation may have been missed, the client is told to empty its cache.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

import trio

from node.base.errors import CommandError
from node.proxy.commands import Plan, serves
from node.proxy.pool import Listener, Login, Pool, PoolLink
from node.proxy.topology import SELF, Address
from node.registry.command import Command

if TYPE_CHECKING:
    from node.proxy.session import Session

_FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"
_NEEDS_RESP3 = b"ERR On a proxy port, tracking needs RESP3 (HELLO 3) and takes no REDIRECT"


@serves(b"CLIENT|TRACKING")
def _tracking(session: Session, _cmd: Command, argv: list[bytes]) -> Plan:
    options = [arg.upper() for before, arg in pairwise(argv) if before.upper() != b"PREFIX"]
    if argv[2].upper() == b"ON" and (session.client.protocol == 2 or b"REDIRECT" in options):
        raise CommandError(_NEEDS_RESP3)
    return session.apply_tracking, True


class Tracker:
    """Has the pools of a client that tracks. They outlast a SELECT, because their reads are still cached.

    In BCAST mode only the first pool tracks, and needs a link to every primary.
    """

    def __init__(self, session: Session, login: Login) -> None:
        self._session = session
        self._client = client = session.client
        self._deps = deps = session.deps
        self._broadcasts = client.tracked is not None and client.tracked.broadcasts
        self._pools: dict[tuple[int, bool], Pool] = {}
        self._first = self.pool_for(login)
        self._heard: set[tuple[Address, PoolLink | None]] | None = None
        self._is_connecting = False
        self._delayed: list[bytes] = []
        self._flushed_by: set[int] = set()  # IDs of links, since the cache was last emptied
        self._flushed_at: tuple[int, bool] | None = None
        if self._broadcasts or login.protocol == 2:
            deps.followers.add(self)
            deps.followers.retry(self)

    def suits(self, login: Login) -> bool:
        own = self._first.login
        return (own.user, own.protocol, own.tracking) == (login.user, login.protocol, login.tracking)

    def pool_for(self, login: Login) -> Pool:
        """For a login that it `suits`."""
        key = login.database, login.no_touch
        if key not in self._pools:
            if self._broadcasts and self._pools:
                login = login._replace(tracking=())
            listener = Listener(self._pushed, self._lost) if login.tracking else None
            self._pools[key] = Pool(self._deps.links, login, listener, self._client)
        for pool in self._pools.values():
            pool.login = pool.login._replace(secret=login.secret)
        return self._pools[key]

    def close(self) -> None:
        self._deps.followers.remove(self)
        for pool in self._pools.values():
            pool.close()
        self._push(_FORGET_ALL)

    def follow(self) -> None:
        if self._first.login.protocol == 2:  # such links bring nothing, and HELLO 3 does not replace them
            self._deps.followers.retry(self)
            if self._client.protocol == 3:
                self._session.choose_pool()
        elif self._is_connecting:
            self._deps.followers.retry(self)
        else:
            self._deps.start(self.connect)

    async def connect(self) -> None:
        """In BCAST mode, makes one attempt to reach each primary. Its writes are missed without a link."""
        if not self._broadcasts:
            return
        pool, primaries = self._first, set(self._deps.links.topology.primaries()) - {SELF}
        self._is_connecting = True
        await self._session.courier.try_all(pool, list(primaries - set(pool.links)), pool.requests.greeting)
        self._is_connecting = False
        before, self._heard = self._heard, {(node, pool.links.get(node)) for node in primaries}
        if before is not None and not self._heard <= before and not pool.is_closed:
            self._push(_FORGET_ALL)
        if not primaries <= set(pool.links):
            self._deps.followers.retry(self)

    def flushed(self, link_id: int = 0) -> None:
        """Reports a flush at a link's node, or at this one.

        Every node reports a FLUSHALL. The first is enough, unless the client may have cached something since.
        """
        client = self._client
        progress = client.total_commands, client.blocks_remotely or client.blocked is not None
        if progress != self._flushed_at or link_id in self._flushed_by:
            self._flushed_at, self._flushed_by = progress, set()
            self._push(_FORGET_ALL)
        self._flushed_by.add(link_id)

    def _pushed(self, link: PoolLink, frame: bytes) -> None:
        if frame == _FORGET_ALL and not self._would_overtake():
            self.flushed(link.id)
        elif frame.startswith(b">") and not (self._broadcasts and link.node == SELF):
            self._push(frame)

    def _lost(self, _link: PoolLink) -> None:
        self._deps.followers.retry(self)
        self._push(_FORGET_ALL)

    def _would_overtake(self) -> bool:
        """Whether the reply to a blocking command has come, and its task has yet to pass it on."""
        links = self._session.pool.links.values()
        return self._client.blocks_remotely and any(link.has_unclaimed_reply for link in links)

    def _push(self, frame: bytes) -> None:
        if self._client.tracked is None or self._client.protocol == 2:
            return
        if not self._would_overtake():
            self._client.push(frame)
            return
        if not self._delayed:
            self._deps.start(self._push_delayed)
        self._delayed.append(frame)

    async def _push_delayed(self) -> None:
        await trio.lowlevel.checkpoint()
        frames, self._delayed = self._delayed, []
        self._push(b"".join(frames))
