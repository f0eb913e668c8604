"""Brings a subscriber the messages that do not reach every node: keyspace events and shard channels.

The client subscribes at this node as always. Its relay repeats those subscriptions at all other nodes, on
links of its own. A node sends messages only while it is a primary (`node.dispatch.channels`), so each comes
once, and a node that takes over a slot has the subscriptions already. Redis and Valkey
treat a relay as any other subscriber. They get a subscription only while they are a *source* of its messages.

Changes travel in rounds, one at a time. The client's confirmations are held until the sources have answered.
The other nodes follow within `STANDBY_S`.

A single server loses messages only together with the connection. So the client is disconnected if a source
refuses a subscription, is missing for `cluster-proxy-timeout`, or has gone on without its link.
"""

import re
from collections.abc import Callable, Iterable
from functools import partial

import trio

from node.client.client import Client
from node.client.modes import Kind
from node.config import table as directives
from node.engine.core.crc16 import key_slot
from node.proxy.forwarding.frames import elements, text
from node.proxy.forwarding.reply_order import Place
from node.proxy.peers.login import Login
from node.proxy.peers.pool import LinkPool, NoLinkError, PoolCallbacks, PoolLink
from node.proxy.peers.topology import SELF, Address
from node.proxy.sessions.base import SessionDeps

Subscription = tuple[Kind, bytes]

STANDBY_S = 0.01
_SHARD_CHANNEL = Kind.SHARD_CHANNEL
_EVENTS = (b"__keyspace@", b"__keyevent@", b"__subkey")
_LITERAL = re.compile(rb"[^*?[\\]*")
_COMMANDS = {
    Kind.CHANNEL: (b"UNSUBSCRIBE", b"SUBSCRIBE"),
    Kind.PATTERN: (b"PUNSUBSCRIBE", b"PSUBSCRIBE"),
    Kind.SHARD_CHANNEL: (b"SUNSUBSCRIBE", b"SSUBSCRIBE"),
}
_KINDS = {b"message": Kind.CHANNEL, b"pmessage": Kind.PATTERN, b"smessage": Kind.SHARD_CHANNEL}
_TEMPORARY = (b"-MOVED", b"-ASK", b"-TRYAGAIN", b"-CLUSTERDOWN", b"-LOADING", b"-BUSY")
_UNREACHABLE = b"-CLUSTERDOWN A node that this subscription needs cannot be reached\r\n"
_INTERRUPTED = b"-ERR The link to another node was interrupted, so messages may have been lost\r\n"


def _is_relayed(kind: Kind, name: bytes) -> bool:
    if kind is not Kind.PATTERN:
        return kind is _SHARD_CHANNEL or name.startswith(_EVENTS)
    literal = _LITERAL.match(name)
    assert literal is not None
    return name.startswith(_EVENTS) or any(start.startswith(literal[0]) for start in _EVENTS)


class Relays:
    """The relays of one client.

    A client has a relay for each user as whom it has subscribed, because subscriptions outlast AUTH.
    """

    __slots__ = ("_by_user", "_client", "_deps")

    def __init__(self, client: Client, deps: SessionDeps) -> None:
        self._client = client
        self._deps = deps
        self._by_user: dict[bytes, _Relay] = {}

    def are_changing(self) -> bool:
        return any(relay.rounds for relay in self._by_user.values())

    def subscribe(self, kind: Kind, names: list[bytes], hold: Callable[[], Place]) -> None:
        """Repeats the current request. `hold` gives a place before its reply."""
        user, new = self._client.user, {(kind, name) for name in names if _is_relayed(kind, name)}
        for relay in self._by_user.values():
            new = new.difference(relay.wanted)
        if new:
            if user not in self._by_user:
                self._by_user[user] = _Relay(self._client, self._deps)
            self._by_user[user].change(new, True, hold)

    def unsubscribe(self, kind: Kind, names: list[bytes], hold: Callable[[], Place]) -> None:
        """Like `subscribe`. No names mean all."""
        for relay in self._by_user.values():
            named = [(kind, name) for name in names] or [each for each in relay.wanted if each[0] is kind]
            if ended := relay.wanted.intersection(named):
                relay.change(ended, False, hold)

    def close(self) -> None:
        while self._by_user:
            self._by_user.popitem()[1].close()


class _Feed:
    """The subscriptions at one node. Those in `stale` may have to be made or ended."""

    def __init__(self, node: Address, stale: set[Subscription]) -> None:
        self.node = node
        self.link: PoolLink | None = None
        self.made: set[Subscription] = set()
        self.stale = stale
        self.is_busy = True  # its link is being opened, or has yet to answer
        self.is_established = False


class _Round:
    """Changes whose confirmations are held behind `place`."""

    def __init__(self, place: Place) -> None:
        self.place = place
        self.changes: set[Subscription] = set()
        self.subscribes = False
        self.sources: set[Address | None] = set()


class _Relay:
    """A `node.proxy.sessions.topology_watchers.TopologyWatcher`."""

    def __init__(self, client: Client, deps: SessionDeps) -> None:
        self._client = client
        self._deps = deps
        self._topology = deps.links.topology
        login = Login(client.user, client.plain_password, protocol=3, no_evict=client.no_evict)
        self._pool = LinkPool(deps.links, login, PoolCallbacks(self._pushed, self._lost))
        self.wanted: set[Subscription] = set()
        self._feeds: dict[Address, _Feed] = {}
        self.rounds: list[_Round] = []  # the one under way, and the next
        self._interrupted: set[Address | None] = set()  # sources whose links were lost
        self._deaf_since_ms: int | None = None
        self._is_standby_due = False
        deps.watchers.add(self)
        self.follow()

    def change(self, changes: set[Subscription], subscribes: bool, hold: Callable[[], Place]) -> None:
        (self.wanted.update if subscribes else self.wanted.difference_update)(changes)
        if len(self.rounds) < 2:
            self.rounds.append(_Round(hold()))
        self.rounds[-1].changes.update(changes)
        self.rounds[-1].subscribes |= subscribes
        if len(self.rounds) == 1:
            self._begin_round()

    def _begin_round(self) -> None:
        current = self.rounds[0]
        current.sources = self._sources(current.changes)
        for feed in self._feeds.values():
            feed.stale |= current.changes
            if feed.node in current.sources or not self._is_standby_due:
                self._send(feed)
        if not self._is_standby_due:
            self._is_standby_due = True
            self._deps.start(self._update_standbys)
        self._end_round_if_done()

    def _end_round_if_done(self) -> None:
        if not self.rounds:
            return
        current = self.rounds[0]
        for node in current.sources:
            feed = None if node is None else self._feeds.get(node)
            if feed is None or feed.link is None:
                if current.subscribes:
                    self._deps.watchers.retry(self)
                    return
            elif feed.is_busy:
                return
        self.rounds.pop(0).place.fill(b"")
        if self.rounds:
            self._begin_round()

    async def _update_standbys(self) -> None:
        while self._is_standby_due:
            await trio.sleep(STANDBY_S)
            due = [feed for feed in self._feeds.values() if feed.stale and not feed.is_busy]
            self._is_standby_due = bool(due)
            for feed in due:
                self._send(feed)

    def _sources(self, subscriptions: Iterable[Subscription]) -> set[Address | None]:
        """The other nodes that their messages come from. None stands for any that cannot be reached."""
        slots = {key_slot(name) if kind is _SHARD_CHANNEL else -1 for kind, name in subscriptions}
        if -1 in slots:
            slots = set(self._topology.shard_slots())
        return set(map(self._topology.owner, slots)) - {SELF}

    def follow(self) -> None:
        for node in self._topology.everyone():
            if node != SELF and node not in self._feeds:
                self._feeds[node] = _Feed(node, set(self.wanted))
                self._deps.start(partial(self._open, self._feeds[node]))
        for feed in self._feeds.values():
            if feed.link is not None and not feed.link.is_native:
                feed.stale |= self.wanted
            self._send(feed)
        if self.rounds:
            self.rounds[0].sources = self._sources(self.rounds[0].changes)
            self._end_round_if_done()
        self._check_sources()

    def _check_sources(self) -> None:
        sources, now_ms = self._sources(self.wanted), self._deps.clients.clock.steady_ms
        if None not in sources:
            self._interrupted &= sources
        if sources <= {node for node, feed in self._feeds.items() if feed.is_established}:
            self._deaf_since_ms = None
            return
        self._deaf_since_ms = self._deaf_since_ms or now_ms
        self._deps.watchers.retry(self)
        if now_ms - self._deaf_since_ms > self._deps.config[directives.CLUSTER_PROXY_TIMEOUT]:
            self._give_up(_UNREACHABLE)

    async def _open(self, feed: _Feed) -> None:
        if self._pool.login.user == self._client.user:
            self._pool.login = self._pool.login._replace(secret=self._client.plain_password)
        try:
            feed.link = await self._pool.link_to(feed.node, self._client)
        except NoLinkError as error:
            self._drop(feed, error.reply)
        else:
            self._answered(feed, [])

    def _send(self, feed: _Feed) -> None:
        link, requests = feed.link, self._deps.links.requests
        if link is None or link.closing or feed.is_busy or not feed.stale:
            return
        names: dict[bytes, list[bytes]] = {}
        for each in feed.stale:
            is_needed = each in self.wanted and (link.is_native or feed.node in self._sources([each]))
            if is_needed != (each in feed.made):
                (feed.made.add if is_needed else feed.made.remove)(each)
                names.setdefault(_COMMANDS[each[0]][is_needed], []).append(each[1])
        feed.stale, feed.is_busy = set(), bool(names)
        if names and link.is_native:
            encoded = [requests.encode(command, *args) for command, args in names.items()]
            link.ask(b"".join(encoded), len(encoded), partial(self._answered, feed))
        elif names:  # it takes one slot at a time and confirms by pushes, so the greeting marks their end
            encoded = [requests.encode(command, name) for command, args in names.items() for name in args]
            link.ask(b"".join([*encoded, requests.greeting]), 1, partial(self._answered, feed))

    def _answered(self, feed: _Feed, replies: list[bytes] | None) -> None:
        if replies is None or self._feeds.get(feed.node) is not feed:
            return
        for reply in replies:
            if reply.startswith(b"-"):
                self._drop(feed, reply)
                return
        if feed.node in self._interrupted and feed.node in self._sources(self.wanted):
            self._give_up(_INTERRUPTED)
            return
        self._interrupted.discard(feed.node)
        feed.is_busy = False
        if not (replies and self._is_standby_due) or (self.rounds and feed.node in self.rounds[0].sources):
            self._send(feed)
        feed.is_established |= bool(replies) or not feed.is_busy
        self._end_round_if_done()

    def _drop(self, feed: _Feed, error: bytes | None) -> None:
        """Leaves the node to the next `follow`."""
        if self._feeds.get(feed.node) is not feed:
            return
        del self._feeds[feed.node]
        if feed.is_established and feed.made and not (error or b"").startswith(b"-MOVED"):
            self._interrupted.add(feed.node)
        if feed.link is not None:
            feed.link.close()
        self._deps.watchers.retry(self)
        if error is not None and not error.startswith(_TEMPORARY) and feed.node in self._sources(self.wanted):
            self._give_up(error)
        self._end_round_if_done()

    def _lost(self, link: PoolLink) -> None:
        if (feed := self._feeds.get(link.node)) is not None and feed.link is link:
            self._drop(feed, link.refusal)

    def _pushed(self, link: PoolLink, frame: bytes) -> None:
        if not frame.startswith(b">"):
            return  # the reply to the greeting, after an error
        event, name, *rest = map(text, elements(frame)[:-1])
        kind = _KINDS.get(event)
        if (kind, name) in self.wanted:
            if not rest or rest[0].startswith(_EVENTS):
                self._client.push(frame if self._client.protocol == 3 else b"*" + frame[1:])
        elif event == b"sunsubscribe" and (feed := self._feeds.get(link.node)) is not None:
            feed.made.discard((_SHARD_CHANNEL, name))  # its slot may have moved
            self._deps.watchers.retry(self)

    def _give_up(self, error: bytes) -> None:
        """Disconnects the client. It gets the error if it is waiting for a confirmation."""
        if self.rounds:
            self._client.close_after_reply()
            self.rounds[0].place.fill(error)
        else:
            self._client.close(error[1:-2].decode(errors="replace"))
        self.close()

    def close(self) -> None:
        self._deps.watchers.remove(self)
        self._feeds.clear()
        self.wanted.clear()
        self._pool.close()
        while self.rounds:
            self.rounds.pop().place.fill(b"")
