"""Gets a request to the owner of its slot, while slots move and primaries are replaced.

A request is sent again only if it has certainly not run, or if it only reads. It follows redirects, and
otherwise waits for the cluster to change, for at most `cluster-proxy-timeout`.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

import trio

from node.client.client import Client
from node.config import table as directives
from node.config.config import Config
from node.proxy.pool import NoLinkError, Pool, PoolLink
from node.proxy.refusals import Refusal, outcome, refusal_in
from node.proxy.topology import Address, Topology

UNKNOWN = (
    b"-UNCONFIRMED The connection to the node that serves this request was lost. It may or may not have been "
    b"executed, and was not repeated.\r\n"
)
PAUSE_S_MIN, PAUSE_S_MAX = 0.002, 0.1
REDIRECTS_MAX = 2  # in a row; more mean that the nodes disagree
GIVEN_UP_S = 1.0  # for so long after a request has timed out, the client's next ones do not wait
_LOGIN_REFUSED = (b"-WRONGPASS", b"-NOAUTH")


class Parcel(NamedTuple):
    """An encoded request. A transaction has several replies."""

    slot: int
    request: bytes
    is_write: bool = False
    reply_count: int = 1
    follows_ask: bool = True


class Receipt(NamedTuple):
    """`link` has given the reply, after ASKING if `has_asked`; None if the reply is the proxy's own error."""

    reply: bytes
    link: PoolLink | None = None
    has_asked: bool = False


class Courier:
    """Works for one client. Once `is_stopped`, `deliver` sends nothing more."""

    def __init__(self, config: Config, topology: Topology, client: Client) -> None:
        self._config = config
        self._topology = topology
        self._client = client
        self._gave_up_s = -GIVEN_UP_S
        self.is_stopped = False

    async def deliver(self, pool: Pool, parcel: Parcel, refusal: Refusal | None = None) -> Receipt:
        """`refusal` is the answer to an earlier attempt."""
        left_s = self._config[directives.CLUSTER_PROXY_TIMEOUT] / 1000
        if trio.current_time() < self._gave_up_s + GIVEN_UP_S:
            left_s = 0
        pause_s, redirects = PAUSE_S_MIN, 0
        while True:
            changed, began_s = self._topology.changed, trio.current_time()
            named = self._named_by(refusal, parcel)
            node, asks = named or self._topology.owner(parcel.slot), bool(named and refusal and refusal.asks)
            try:
                link = await self._link_to(pool, node)
            except NoLinkError as failed:
                if failed.reply is not None:
                    return Receipt(self._refused_login(failed.reply))
                refusal, left_s = None, left_s - (trio.current_time() - began_s)
            else:
                request = pool.requests.asking * asks + parcel.request
                replies = await link.call(request, asks + parcel.reply_count)
                if replies is None and parcel.is_write:
                    return Receipt(UNKNOWN)
                refusal = None if replies is None else refusal_in(outcome(replies), parcel.slot)
                if link.refusal is not None and refusal is None:
                    return Receipt(self._refused_login(link.refusal))
                if replies is not None and refusal is None:
                    return Receipt(outcome(replies), link, asks)
            redirects = redirects + 1 if self._named_by(refusal, parcel) else 0
            if 0 < redirects <= REDIRECTS_MAX:
                continue
            if left_s <= 0 or pool.is_closed or self.is_stopped:
                self._gave_up_s = trio.current_time()
                return Receipt(_not_served(parcel.slot, refusal))
            began_s = trio.current_time()
            with trio.move_on_after(min(pause_s, left_s)):
                await changed.wait()
            left_s -= max(trio.current_time() - began_s, PAUSE_S_MIN)
            pause_s, refusal, redirects = min(2 * pause_s, PAUSE_S_MAX), None, 0

    def _named_by(self, refusal: Refusal | None, parcel: Parcel) -> Address | None:
        if refusal is None or refusal.node is None or (refusal.asks and not parcel.follows_ask):
            return None
        return self._topology.named(*refusal.node)

    async def _link_to(self, pool: Pool, node: Address | None) -> PoolLink:
        if node is None or self.is_stopped:
            raise NoLinkError
        return await pool.link_to(node, self._client)

    def _refused_login(self, reply: bytes) -> bytes:
        """Without its user, or on a plain link its password, the client has to log in anew."""
        if reply.startswith(_LOGIN_REFUSED):
            self._client.close_after_reply()
        return reply

    async def deliver_all(self, pool: Pool, parcels: Sequence[Parcel]) -> list[bytes]:
        """Delivers them side by side; returns their replies."""
        replies = [b""] * len(parcels)

        async def deliver_one(at: int) -> None:
            replies[at] = (await self.deliver(pool, parcels[at])).reply

        async with trio.open_nursery() as nursery:
            for at in range(len(parcels)):
                nursery.start_soon(deliver_one, at)
        return replies

    async def try_all(
        self, pool: Pool, nodes: Sequence[Address], request: bytes, timeout_s: float = math.inf
    ) -> list[bytes]:
        """The replies of those nodes that answer at the first attempt."""
        replies: list[bytes] = []

        async def try_one(node: Address) -> None:
            try:
                replies.extend(await (await pool.link_to(node, self._client)).call(request, 1) or ())
            except NoLinkError as failed:
                replies.extend([] if failed.reply is None else [failed.reply])

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = trio.current_time() + timeout_s
            for node in nodes:
                nursery.start_soon(try_one, node)
        return replies


def _not_served(slot: int, refusal: Refusal | None) -> bytes:
    why = (
        b"no node that serves it can be reached"
        if refusal is None
        else b"its node says: " + refusal.reply[1:-2]
    )
    return b"-CLUSTERDOWN The request for slot %d was not executed; %b\r\n" % (slot, why)
