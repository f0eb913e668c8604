"""SUBSCRIBE and MONITOR: streams of messages, on connections of their own.

A node reports only its own commands and keyspace events, so those are read from every primary. When a node is
lost or a shard channel moves, all subscriptions start again, and the user is told of the gap.
"""

import re
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial

import trio

from ctl.core.execute.connect.fleet import concurrently
from ctl.shell.execute.connections import Value
from ctl.shell.execute.fanout import reachable_primaries
from ctl.shell.execute.router import Request, Retries, Router
from ctl.shell.plan.table import Argv
from ctl.snapshot import Address
from gossip.slots import key_slot
from node.resp.client import LinkError, ReplyError

STREAMS = frozenset({"monitor", "psubscribe", "ssubscribe", "subscribe"})
POLL_S = 2.0
_EVENTS = (b"__key", b"__subkey")
_EVENT = re.compile(rb"__(sub)?key[a-z]+@\d+__:").match
_WILDCARD = re.compile(rb"[*?[\\]")


class _RedirectedError(LinkError):
    """Another node serves the shard channel."""


class Subscription:
    def __init__(self, router: Router, request: Request, show: Callable[[Value], None]) -> None:
        self._router = router
        self._request = request
        self._show = show
        self._unconfirmed: Counter[bytes] = Counter()
        self._confirmed = 0
        self._sources: dict[bytes, Address] = {}
        """For each pattern, the node whose copy of a published message is shown."""

    async def run(self) -> None:
        """Shows messages until it is cancelled. Raises ReplyError."""
        retries = Retries(self._router)
        while True:
            shares = await self._shares()
            self._unconfirmed = Counter(_channel(argv) for share in shares.values() for argv in share)
            self._confirmed = 0
            self._sources = {_channel(argv): node for node, share in shares.items() for argv in share}
            tasks = [partial(self._listen, *share) for share in shares.items()]
            if any(self._needs_all(argv) for share in shares.values() for argv in share):
                tasks.append(partial(self._watch_primaries, set(shares)))
            try:
                await concurrently(tasks)
            except LinkError as error:
                if not self._unconfirmed.total():
                    self._router.notify(f"{error}; reconnecting, and messages may be missed")
                    retries = Retries(self._router)
                # Without a slot map, the redirection is all there is to go by.
                if self._router.topology.nodes or not isinstance(error, _RedirectedError):
                    await retries.pause(error)

    async def _shares(self) -> dict[Address, list[Argv]]:
        """The commands for each node, with one channel each."""
        router, (spec, (name, *channels)) = self._router, self._request
        shares: dict[Address, list[Argv]] = {}
        for argv in [[name, channel] for channel in dict.fromkeys(channels)] or [[name]]:
            if spec.name == "ssubscribe":
                nodes = [router.node_for(key_slot(_channel(argv)))]
            elif self._needs_all(argv):
                nodes = await reachable_primaries(router)
            else:
                nodes = [router.node_for(None)]
            for node in nodes:
                shares.setdefault(node, []).append(argv)
        return shares

    def _needs_all(self, argv: Argv) -> bool:
        name = self._request.spec.name
        if not self._router.is_sharded or name == "ssubscribe":
            return False
        literal, *rest = _WILDCARD.split(_channel(argv), maxsplit=1)
        if name == "psubscribe" and rest:
            return literal.startswith(_EVENTS) or any(prefix.startswith(literal) for prefix in _EVENTS)
        return name == "monitor" or bool(_EVENT(_channel(argv)))

    async def _watch_primaries(self, known: set[Address]) -> None:
        """A planned failover or a new shard breaks no connection."""
        topology = self._router.topology
        while not (new := set(topology.primaries) - known):
            await trio.sleep(POLL_S)
            topology.is_stale = True
            await topology.update()
        raise LinkError(str(min(new)), "is a new primary")

    async def _listen(self, node: Address, commands: Sequence[Argv]) -> None:
        async with aclosing(await self._router.pool.connect(node)) as connection:
            await connection.send(commands)
            while True:
                self._handle(node, await connection.receive())

    def _handle(self, node: Address, message: Value) -> None:
        match message:
            case ReplyError() if self._router.redirect_in(node, message):
                raise _RedirectedError(str(node), message.text)
            case ReplyError(code="CLUSTERDOWN"):
                raise LinkError(str(node), message.text)
            case ReplyError():
                raise message
            case [b"sunsubscribe", *_]:
                raise LinkError(str(node), "no longer serves the channel")
            case [b"subscribe" | b"psubscribe" | b"ssubscribe" as kind, channel, _]:
                self._confirm(channel, [kind, channel, self._confirmed + 1])
            case [b"pmessage", pattern, channel, _] if node != self._sources[pattern] and not _EVENT(channel):
                pass
            # A stream starts with its confirmation, which waits for all of its nodes.
            case [b"message" | b"pmessage", channel, *_] if self._unconfirmed[channel]:
                pass
            case b"OK":
                self._confirm(b"", message)
            case bytes() if self._unconfirmed[b""] or self._router.topology.is_own_query(node, message):
                pass
            case bytes() if self._router.is_sharded:
                self._show(f"{node} ".encode() + message)
            case _:
                self._show(message)

    def _confirm(self, channel: bytes, confirmation: Value) -> None:
        """Shows one confirmation for a channel, once all its nodes have sent theirs."""
        self._unconfirmed[channel] -= 1
        if not self._unconfirmed[channel]:
            self._confirmed += 1
            self._show(confirmation)


def _channel(argv: Argv) -> bytes:
    return b"".join(argv[1:])
