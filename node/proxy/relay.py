"""Brings a subscriber the messages that do not travel on the cluster bus: keyspace events and shard channels.

The subscriptions are made at this node as always. The relay repeats those that matter at the primaries, this
node included, on links of its own, and passes their messages on. It follows when the cluster changes.
"""

from __future__ import annotations

import re
from collections.abc import Callable

import trio

from node.client.client import Client
from node.client.modes import Kind
from node.engine.core.crc16 import key_slot
from node.proxy.frames import elements, text
from node.proxy.pool import Links, Listener, Login, NoLinkError, Pool, PoolLink
from node.proxy.topology import Address

Subscription = tuple[Kind, bytes]

_EVENTS = (b"__keyspace@", b"__keyevent@", b"__subkey")
_LITERAL = re.compile(rb"[^*?[\\]*")
_PREFIXES = {Kind.CHANNEL: b"", Kind.PATTERN: b"P", Kind.SHARD_CHANNEL: b"S"}
_KINDS = {b"message": Kind.CHANNEL, b"pmessage": Kind.PATTERN, b"smessage": Kind.SHARD_CHANNEL}


def is_relayed(kind: Kind, name: bytes) -> bool:
    if kind is not Kind.PATTERN:
        return kind is Kind.SHARD_CHANNEL or name.startswith(_EVENTS)
    literal = _LITERAL.match(name)
    assert literal is not None
    return name.startswith(_EVENTS) or any(start.startswith(literal[0]) for start in _EVENTS)


class Relay:
    """`fall_behind` is called when `catch_up` is needed although the client has changed nothing."""

    def __init__(self, links: Links, client: Client, fall_behind: Callable[[], None]) -> None:
        self._links = links
        self._client = client
        self._fall_behind = fall_behind
        self._pool = self._new_pool()
        self._made: dict[PoolLink, set[Subscription]] = {}
        self._wanted: set[Subscription] | None = None

    def _new_pool(self) -> Pool:
        login = Login(self._client.user, self._client.secret, protocol=3)
        return Pool(self._links, login, Listener(self._pushed, self._lost))

    def expect_change(self) -> None:
        self._wanted = None

    def wanted(self) -> set[Subscription]:
        if self._wanted is None:
            names = [(kind, name) for kind in Kind for name in self._client.subscribed_to(kind)]
            self._wanted = {each for each in names if is_relayed(*each)}
        return self._wanted

    async def catch_up(self) -> None:
        """Makes one attempt at each node. Calls must not overlap."""
        if self._pool.login[:2] != (self._client.user, self._client.secret):
            self.close()
            self._pool = self._new_pool()
        topology = self._links.topology
        events = {each for each in self.wanted() if each[0] is not Kind.SHARD_CHANNEL}
        plan = {node: set(events) for node in topology.primaries() if events}
        for subscription in self.wanted() - events:
            if (node := topology.owner(key_slot(subscription[1]))) is not None:
                plan.setdefault(node, set()).add(subscription)
        for link in [link for node, link in self._pool.links.items() if node not in plan]:
            link.close()
        async with trio.open_nursery() as nursery:
            for node, subscriptions in plan.items():
                nursery.start_soon(self._subscribe_at, node, subscriptions)

    async def _subscribe_at(self, node: Address, wanted: set[Subscription]) -> None:
        try:
            link = await self._pool.link_to(node, self._client)
        except NoLinkError:
            return
        made, self._made[link] = self._made.get(link, set()), wanted
        encode = self._links.requests.encode
        requests = [encode(_PREFIXES[kind] + b"UNSUBSCRIBE", name) for kind, name in made - wanted]
        requests += [encode(_PREFIXES[kind] + b"SUBSCRIBE", name) for kind, name in wanted - made]
        # Subscriptions are confirmed by pushes, so another request has to mark their end.
        replies = (
            await link.call(b"".join([*requests, self._links.requests.greeting]), 1) if requests else None
        )
        if replies is not None and replies[0].startswith(b"-"):
            self._made.pop(link, None)
            link.close()

    def _pushed(self, link: PoolLink, frame: bytes) -> None:
        if not frame.startswith(b">"):
            return  # the reply to the greeting, after an error
        event, name, *rest = map(text, elements(frame)[:-1])
        kind = _KINDS.get(event)
        if event == b"sunsubscribe" and (Kind.SHARD_CHANNEL, name) in self._made.get(link, ()):
            self._made[link].remove((Kind.SHARD_CHANNEL, name))  # its slot has moved
            self._fall_behind()
        elif (kind, name) in self.wanted() and (kind is not Kind.PATTERN or rest[0].startswith(_EVENTS)):
            self._client.push(frame if self._client.protocol == 3 else b"*" + frame[1:])

    def _lost(self, link: PoolLink) -> None:
        self._made.pop(link, None)

    def close(self) -> None:
        self._made.clear()
        self._pool.close()
