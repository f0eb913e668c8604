"""Gets a request to the owner of its slot, while slots move and primaries are replaced.

A request is sent again only if it has certainly not run, or if it only reads. It follows redirects, and
otherwise waits for the cluster to change, for at most `cluster-proxy-timeout`.
"""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import trio

from node.base.eager import in_trio
from node.client.client import Client
from node.config import table as directives
from node.config.config import Config
from node.observe.python_heap import exempted
from node.proxy.peers.exchanges import Exchange, exchange_with, reply_to
from node.proxy.peers.pool import LinkPool, NoLinkError, PoolLink
from node.proxy.peers.refusals import Refusal, outcome, refusal_among, refusal_in
from node.proxy.peers.topology import Address, Topology

UNKNOWN = (
    b"-UNCONFIRMED The connection to the node that serves this request was lost. It may or may not have been "
    b"executed, and was not repeated.\r\n"
)
PAUSE_S_MIN, PAUSE_S_MAX = 0.002, 0.1
REDIRECTS_MAX = 2  # in a row; more mean that the nodes disagree
GIVEN_UP_S = 1.0  # for so long after a request has timed out, the client's next ones do not wait
_LOGIN_REFUSED = (b"-WRONGPASS", b"-NOAUTH")


class SlotRequest(NamedTuple):
    """An encoded request. A transaction has several replies."""

    slot: int
    request: bytes
    is_write: bool = False
    reply_count: int = 1
    follows_ask: bool = True


class SlotReply(NamedTuple):
    """The final reply to a request.

    `link` has given the reply; None if the reply is the proxy's own error.
    """

    reply: bytes
    link: PoolLink | None = None


@dataclass(slots=True)
class RetryBudget:
    """How much longer a request may wait. `changed` is the topology's event as of its last pause."""

    left_s: float
    changed: trio.Event
    pause_s: float = PAUSE_S_MIN


class RetryingSender:
    """Works for one client. Once `is_stopped`, `deliver` sends nothing more."""

    def __init__(self, config: Config, topology: Topology, client: Client) -> None:
        self._config = config
        self._topology = topology
        self._client = client
        self._gave_up_s = -GIVEN_UP_S
        self.is_stopped = False

    async def deliver(
        self, pool: LinkPool, slot_request: SlotRequest, refusal: Refusal | None = None
    ) -> SlotReply:
        """Sends a request until the owner of its slot takes it, or the time is up.

        `refusal` is the answer to an earlier attempt.
        """
        retry_budget, redirects = self.retry_budget(), 0
        while True:
            named = self._named_by(refusal, slot_request)
            node = named or self._topology.owner(slot_request.slot)
            asks = bool(named and refusal and refusal.asks)
            link, refusal = await self.reach(pool, node, retry_budget), None
            if isinstance(link, bytes):
                return SlotReply(link)
            if link is not None:
                request, count = slot_request.request, slot_request.reply_count
                if asks and request.startswith(pool.requests.untracked):  # each would cancel the other
                    request, count = request.removeprefix(pool.requests.untracked), count - 1
                    slot_request = slot_request._replace(request=request, reply_count=count)
                replies = await link.call(exempted(pool.requests.asking * asks + request), asks + count)
                if replies is None and slot_request.is_write:
                    return SlotReply(UNKNOWN)
                refusal = None if replies is None else refusal_among(replies, slot_request.slot)
                if link.refusal is not None and refusal is None:
                    return SlotReply(self._refused_login(link.refusal))
                if replies is not None and refusal is None:
                    return SlotReply(outcome(replies), link)
            redirects = redirects + 1 if self._named_by(refusal, slot_request) else 0
            if 0 < redirects <= REDIRECTS_MAX:
                continue
            if not await self.pause(pool, retry_budget):
                return SlotReply(not_served(slot_request.slot, refusal))
            refusal, redirects = None, 0

    def retry_budget(self) -> RetryBudget:
        """Returns the retry budget for a new request."""
        has_given_up = trio.current_time() < self._gave_up_s + GIVEN_UP_S
        left_s = 0 if has_given_up else self._config[directives.CLUSTER_PROXY_TIMEOUT] / 1000
        return RetryBudget(left_s, self._topology.changed)

    async def pause(self, pool: LinkPool, retry_budget: RetryBudget) -> bool:
        """Waits a little, or until the cluster changes. False if the request has to give up instead."""
        began_s = trio.current_time()
        if retry_budget.left_s <= 0 or pool.is_closed or self.is_stopped:
            self._gave_up_s = began_s
            return False
        await in_trio()
        with trio.move_on_after(min(retry_budget.pause_s, retry_budget.left_s)):
            await retry_budget.changed.wait()
        retry_budget.left_s -= max(trio.current_time() - began_s, PAUSE_S_MIN)
        retry_budget.pause_s = min(2 * retry_budget.pause_s, PAUSE_S_MAX)
        retry_budget.changed = self._topology.changed
        return True

    def _named_by(self, refusal: Refusal | None, slot_request: SlotRequest) -> Address | None:
        if refusal is None or refusal.node is None or (refusal.asks and not slot_request.follows_ask):
            return None
        return self._topology.named(*refusal.node)

    async def reach(
        self, pool: LinkPool, node: Address | None, retry_budget: RetryBudget
    ) -> PoolLink | bytes | None:
        """Returns the link, or the error if the node refuses the login, or None if it cannot be reached."""
        if node is None or self.is_stopped:
            return None
        began_s = trio.current_time()
        try:
            return await pool.link_to(node, self._client)
        except NoLinkError as error:
            retry_budget.left_s -= trio.current_time() - began_s
            return None if error.reply is None else self._refused_login(error.reply)

    def _refused_login(self, reply: bytes) -> bytes:
        """Handles a login that another node has refused.

        Without its user, or on a plain link its password, the client has to log in anew.
        """
        if reply.startswith(_LOGIN_REFUSED):
            self._client.close_after_reply()
        return reply

    async def deliver_all(self, pool: LinkPool, slots: Sequence[int], request: bytes) -> list[bytes]:
        """Delivers a read to the owners of these slots side by side; returns their replies."""
        replies = {}
        owners = {node: slot for slot in slots if (node := self._topology.owner(slot))}
        if sum(pool.link_if_ready(node, self._client) is not None for node in owners) == len(slots):
            for node, reply in (await self.exchange(pool, owners, lambda _link: reply_to(request))).items():
                if isinstance(reply, bytes) and not refusal_in(reply, owners[node]):
                    replies[owners[node]] = reply

        async def deliver_one(slot: int) -> None:
            replies[slot] = (await self.deliver(pool, SlotRequest(slot, request))).reply

        if len(replies) < len(slots):
            await in_trio()
            async with trio.open_nursery() as nursery:
                for slot in set(slots) - replies.keys():
                    nursery.start_soon(deliver_one, slot)
        return [replies[slot] for slot in slots]

    async def try_all(
        self, pool: LinkPool, nodes: Sequence[Address], request: bytes, timeout_s: float = math.inf
    ) -> list[bytes]:
        """The replies of those nodes that answer at the first attempt."""
        results = await exchange_with(nodes, pool, self._client, lambda _link: reply_to(request), timeout_s)
        replies = (each.reply if isinstance(each, NoLinkError) else each for each in results.values())
        return [reply for reply in replies if reply is not None]

    async def exchange[T](
        self, pool: LinkPool, nodes: Collection[Address], begin: Callable[[PoolLink], Exchange[T]]
    ) -> dict[Address, T | NoLinkError]:
        """Like `exchange_with`, for a request that is repeated if a node cannot be reached."""
        if self.is_stopped:
            return dict.fromkeys(nodes, NoLinkError())
        results = await exchange_with(nodes, pool, self._client, begin)
        for each in results.values():
            if isinstance(each, NoLinkError) and each.reply is not None:
                self._refused_login(each.reply)
        return results


def not_served(slot: int, refusal: Refusal | None) -> bytes:
    why = b"its node says: " + refusal.reply[1:-2] if refusal else b"no node that serves it can be reached"
    return b"-CLUSTERDOWN The request for slot %d was not executed; %b\r\n" % (slot, why)
