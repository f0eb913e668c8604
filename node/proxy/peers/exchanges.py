"""Asks several nodes side by side, from one task.

A task for each node costs more than its request. So what is said to a node is an *exchange*: a generator that
yields encoded requests, and gets their replies, or None if the link is lost. The caller's task wakes once all
have their replies. Only a link that has yet to connect gets a task, and holds up no other.
"""

import math
from collections.abc import Callable, Collection, Generator
from functools import partial

import trio

from node.base.eager import Wakeup, in_trio
from node.client.client import Client
from node.proxy.peers.pool import LinkPool, NoLinkError, PoolLink
from node.proxy.peers.topology import Address

type Exchange[T] = Generator[list[bytes], list[bytes] | None, T]


def reply_to(request: bytes) -> Exchange[bytes]:
    """Raises NoLinkError."""
    if (replies := (yield [request])) is None:
        raise NoLinkError
    return replies[0]


async def exchange_with[T](
    nodes: Collection[Address],
    pool: LinkPool,
    client: Client,
    begin: Callable[[PoolLink], Exchange[T]],
    timeout_s: float = math.inf,
) -> dict[Address, T | NoLinkError]:
    """The result of each node's exchange, or its failure. Those that are late are left out."""
    links = {node: pool.link_if_ready(node, client) for node in nodes}
    exchanges: _Exchanges[T] = _Exchanges(len(links))

    async def connect(node: Address) -> None:
        try:
            link = await pool.link_to(node, client)
        except NoLinkError as error:
            exchanges.finish(node, NoLinkError(error.reply))
        else:
            exchanges.advance(link, begin(link))

    for link in filter(None, links.values()):
        exchanges.advance(link, begin(link))
    until_s = trio.current_time() + timeout_s
    if unready := [node for node, link in links.items() if link is None]:
        await in_trio()
        with trio.move_on_at(until_s):
            async with trio.open_nursery() as nursery:
                for node in unready:
                    nursery.start_soon(connect, node)
    while len(exchanges.results) < len(links) and trio.current_time() < until_s:
        exchanges.all_answered.until_s = until_s
        await exchanges.all_answered.wait()
        exchanges.resume()
    exchanges.resume()
    return exchanges.results


class _Exchanges[T]:
    def __init__(self, count: int) -> None:
        self._count = count
        self._answered: list[tuple[PoolLink, Exchange[T], list[bytes] | None]] = []
        self.results: dict[Address, T | NoLinkError] = {}
        self.all_answered = Wakeup()

    def advance(self, link: PoolLink, exchange: Exchange[T], replies: list[bytes] | None = None) -> None:
        try:
            requests = exchange.send(replies)
        except StopIteration as end:
            self.finish(link.node, end.value)
        except NoLinkError as error:
            self.finish(link.node, NoLinkError(error.reply))  # without its traceback, which would be a cycle
        else:
            link.request(b"".join(requests), len(requests), partial(self._take, link, exchange))

    def finish(self, node: Address, result: T | NoLinkError) -> None:
        self.results[node] = result
        self._wake_if_answered()

    def _take(self, link: PoolLink, exchange: Exchange[T], replies: list[bytes] | None) -> None:
        self._answered.append((link, exchange, replies))
        self._wake_if_answered(at_once=not link.closing)

    def _wake_if_answered(self, *, at_once: bool = False) -> None:
        if len(self.results) + len(self._answered) == self._count:
            self.all_answered.set(at_once=at_once)

    def resume(self) -> None:
        if self._answered:
            answered, self._answered, self.all_answered = self._answered, [], Wakeup()
            for each in answered:
                self.advance(*each)
