"""Announcements: texts that a running ctl keeps on some nodes for other ctl processes to read.

The text is the name of a connection. So it needs no key and no write, and it ends with the process, or when
the connection has been idle for a lease. Listing all connections to find it would be slow on a busy node. A
second connection therefore subscribes to two channels, on which nothing is published: `TOPIC` tells in
constant time whether there is an announcement, and `TOPIC:ID` gives the id of the named connection.
"""

import re
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from functools import partial

import trio

from ctl.core.execute.connect.call import checked
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently, primary_exception
from ctl.inspection import text_of
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

RENEW_EVERY_S = 2.0
LEASE_S = 30
ANNOUNCEMENTS_MAX = 16
SUBSCRIBER_LANE = 1


class Announcer:
    """Keeps one announcement on a set of nodes, and restores it after a node restarts."""

    def __init__(self, fleet: Fleet, topic: str) -> None:
        self._fleet = fleet
        self._topic = topic
        self._text = ""
        self._nodes: frozenset[Address] = frozenset()
        self._busy: defaultdict[Address, trio.Lock] = defaultdict(trio.Lock)

    async def announce(self, nodes: Iterable[Address], text: str) -> str:
        """Replaces the announcement. If none of `nodes` accepts it, returns the reason."""
        former, self._nodes, self._text = self._nodes, frozenset(nodes), text
        problem = await self._renew()
        for node in former - self._nodes:
            await self._fleet.disconnect(node)
        return problem

    def move_to(self, nodes: Iterable[Address]) -> None:
        """Names the nodes for the next renewals."""
        self._nodes = frozenset(nodes)

    async def keep(self) -> None:
        """Renews the lease until the task is cancelled."""
        while True:
            await trio.sleep(RENEW_EVERY_S)
            await self._renew()

    async def _renew(self) -> str:
        problems: list[str] = []

        async def one(node: Address) -> None:
            async with self._busy[node]:
                try:
                    await self._renew_at(node)
                    problems.append("")
                except LinkError as error:
                    problems.append(str(error))
                except ReplyError as error:
                    problems.append(f"{node}: {error.text}")
                if node not in self._nodes:
                    await self._fleet.disconnect(node)

        await concurrently(partial(one, node) for node in self._nodes)
        return min(problems, default="")

    async def _renew_at(self, node: Address) -> None:
        naming = [("CLIENT", "SETNAME", f"{self._topic}:{self._text}"), ("CLIENT", "ID")]
        _, client_id = checked(await self._fleet.pipeline(node, naming))
        channel = f"{self._topic}:{client_id!r}"
        if not await _has_subscriber(self._fleet, node, channel):
            former = await self._fleet.client(node, SUBSCRIBER_LANE)
            await former.aclose()  # it may be broken, or point to an earlier connection
            subscribing = [("SUBSCRIBE", channel), ("SUBSCRIBE", self._topic)]
            checked(await self._fleet.pipeline(node, subscribing, lane=SUBSCRIBER_LANE))


@asynccontextmanager
async def announcing(credentials: Credentials, topic: str) -> AsyncIterator[Announcer]:
    """Gives an Announcer with its own connections. Its announcement ends with the block."""
    try:
        async with Fleet(credentials) as fleet, trio.open_nursery() as nursery:
            announcer = Announcer(fleet, topic)
            nursery.start_soon(announcer.keep)
            yield announcer
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise primary_exception(group) from None


async def announcements_at(fleet: Fleet, node: Address, topic: str, user: str | None = None) -> list[str]:
    """The texts that are announced on a node, by `user` or by anybody. Raises LinkError, ReplyError."""
    if not await _has_subscriber(fleet, node, topic):
        return []
    channels = await fleet.call(node, "PUBSUB", "CHANNELS", f"{topic}:*")
    suffixes = [text_of(each)[len(topic) + 1 :] for each in channels] if isinstance(channels, list) else []
    ids = sorted(int(each) for each in suffixes if re.fullmatch("[1-9][0-9]{0,17}", each))
    if not ids:
        return []
    clients = text_of(await fleet.call(node, "CLIENT", "LIST", "ID", *ids[-ANNOUNCEMENTS_MAX:]))
    found = re.findall(rf" name={topic}:(\S+) .*?\bidle=(\d+)(?:.*? user=(\S+))?", clients)
    return [text for text, idle_s, author in found if int(idle_s) <= LEASE_S and user in (None, author)]


async def _has_subscriber(fleet: Fleet, node: Address, channel: str) -> bool:
    return await fleet.call(node, "PUBSUB", "NUMSUB", channel) != [channel.encode(), 0]
