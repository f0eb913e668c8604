"""Publish and subscribe: who gets which message.

Each channel, pattern and shard channel has an audience: the subscribed sessions, in subscription order. A
message is encoded once per protocol version and queued for the whole audience at once. The reactor spreads
the sending over turns, after all replies (`node.client.pushes`). Queueing costs about 0.3 µs per subscriber.
Once `TURN_MESSAGES` have been queued, a publisher is held until the next turn, so that a stream of messages
to a large audience takes no more of a turn than a single message does.

A published message is delivered locally and forwarded by `pass_on`. In a cluster it goes over the bus to
every node (for a shard channel, to the shard's nodes); otherwise it goes to the replicas. Messages from other
nodes arrive through `receive` and are not forwarded again.

Shard channels belong to slots. When this node loses a slot, the subscribers of its shard channels are
unsubscribed and notified (`leave_slots`).

Source: https://redis.io/docs/interact/pubsub/; the Redis cluster specification, "Pub/Sub".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from node.base.clock import Clock
from node.base.timers import Timers
from node.dispatch.pubsub_patterns import Patterns
from node.client.pushes import Pushes
from node.client.registry import POSTPONED, Clients
from node.engine.crc16 import key_slot
from node.observe.info import Size, Sources
from node.resp.encode import RESP3, bulk, integer
from node.client.session import Block, Session
from node.client.subscriptions import Subscriptions

TURN_MESSAGES = 10_000

Audience = dict[Session, None]
Audiences = dict[bytes, Audience]

PassOn = Callable[[int, bytes, bytes, bool], None]
"""Database index of the publisher, channel, message, whether it is a shard channel."""


class PubSub:
    """All subscriptions of a node."""

    def __init__(
        self, clock: Clock, clients: Clients, timers: Timers, pushes: Pushes, pass_on: PassOn
    ) -> None:
        self._clock = clock
        self._clients = clients
        self._timers = timers
        self._pushes = pushes
        self._channels: Audiences = {}
        self._patterns: Audiences = {}
        self._matching = Patterns()
        self.patterns_of = self._matching.match  # the subscribed patterns that match a channel
        self._slots: dict[int, Audiences] = {}  # shard channels by slot
        self._subscribers: dict[Session, None] = {}
        self.queued = 0  # messages queued in the turns that started at `queued_ms`
        self.queued_ms = 0
        self._held_back: list[Session] = []
        self.pass_on = pass_on
        clients.on_removed.append(self.forget)

    # Subscribing

    def subscribe(self, session: Session, channel: bytes) -> bytes:
        """SUBSCRIBE to one channel; returns the confirmation."""
        mine = self._subscriptions(session)
        mine.channels[channel] = None
        self._channels.setdefault(channel, {})[session] = None
        return _confirmation(session, b"subscribe", channel, mine.count)

    def subscribe_pattern(self, session: Session, pattern: bytes) -> bytes:
        """PSUBSCRIBE to one pattern; returns the confirmation."""
        mine = self._subscriptions(session)
        mine.patterns[pattern] = None
        audience = self._patterns.setdefault(pattern, {})
        if not audience:
            self._matching.add(pattern)
        audience[session] = None
        return _confirmation(session, b"psubscribe", pattern, mine.count)

    def subscribe_shard(self, session: Session, channel: bytes) -> bytes:
        """SSUBSCRIBE to one shard channel; returns the confirmation."""
        mine = self._subscriptions(session)
        mine.shard_channels[channel] = None
        self._slots.setdefault(key_slot(channel), {}).setdefault(channel, {})[session] = None
        return _confirmation(session, b"ssubscribe", channel, len(mine.shard_channels))

    def _subscriptions(self, session: Session) -> Subscriptions:
        if session.subscriptions is None:
            session.subscriptions = Subscriptions()
            self._subscribers[session] = None
            session.update_guard()
        return session.subscriptions

    def unsubscribe(self, session: Session, channels: list[bytes]) -> bytes:
        """UNSUBSCRIBE from these channels (from all if the list is empty); returns the confirmations."""
        mine = session.subscriptions or Subscriptions()
        parts = []
        for channel in channels or list(mine.channels):
            if channel in mine.channels:
                del mine.channels[channel]
                _leave(self._channels, channel, session)
            parts.append(_confirmation(session, b"unsubscribe", channel, mine.count))
        return self._unsubscribed(
            session, parts or [_confirmation(session, b"unsubscribe", None, mine.count)]
        )

    def unsubscribe_patterns(self, session: Session, patterns: list[bytes]) -> bytes:
        """PUNSUBSCRIBE; returns the confirmations."""
        mine = session.subscriptions or Subscriptions()
        parts = []
        for pattern in patterns or list(mine.patterns):
            if pattern in mine.patterns:
                del mine.patterns[pattern]
                self._leave_pattern(session, pattern)
            parts.append(_confirmation(session, b"punsubscribe", pattern, mine.count))
        return self._unsubscribed(
            session, parts or [_confirmation(session, b"punsubscribe", None, mine.count)]
        )

    def unsubscribe_shard(self, session: Session, channels: list[bytes]) -> bytes:
        """SUNSUBSCRIBE; returns the confirmations."""
        mine = session.subscriptions or Subscriptions()
        parts = []
        for channel in channels or list(mine.shard_channels):
            if channel in mine.shard_channels:
                del mine.shard_channels[channel]
                self._leave_shard(session, channel)
            parts.append(_confirmation(session, b"sunsubscribe", channel, len(mine.shard_channels)))
        count = len(mine.shard_channels)
        return self._unsubscribed(session, parts or [_confirmation(session, b"sunsubscribe", None, count)])

    def _unsubscribed(self, session: Session, parts: list[bytes]) -> bytes:
        if session.subscriptions is not None and not session.subscriptions:
            self._end(session)
        return b"".join(parts)

    def _leave_pattern(self, session: Session, pattern: bytes) -> None:
        _leave(self._patterns, pattern, session)
        if pattern not in self._patterns:
            self._matching.remove(pattern)

    def _leave_shard(self, session: Session, channel: bytes) -> None:
        slot = key_slot(channel)
        _leave(self._slots[slot], channel, session)
        if not self._slots[slot]:
            del self._slots[slot]

    def _end(self, session: Session) -> None:
        session.subscriptions = None
        self._subscribers.pop(session, None)
        session.update_guard()

    def forget(self, session: Session) -> None:
        """Ends all subscriptions of a session without confirmations, on RESET or disconnect."""
        mine = session.subscriptions
        if mine is None:
            return
        for channel in mine.channels:
            _leave(self._channels, channel, session)
        for pattern in mine.patterns:
            self._leave_pattern(session, pattern)
        for channel in mine.shard_channels:
            self._leave_shard(session, channel)
        self._end(session)

    def leave_slots(self, is_ours: Callable[[int], bool]) -> None:
        """Ends subscriptions to shard channels in slots that we do not own, and notifies the clients."""
        for slot in [slot for slot in self._slots if not is_ours(slot)]:
            for channel, audience in self._slots.pop(slot).items():
                for session in audience:
                    mine = session.subscriptions
                    assert mine is not None, "who is in an audience is subscribed"
                    del mine.shard_channels[channel]
                    count = len(mine.shard_channels)
                    self._pushes.send(session, _confirmation(session, b"sunsubscribe", channel, count))
                    if not mine:
                        self._end(session)

    # Publishing

    def audiences(self) -> tuple[Audiences, Audiences, dict[int, Audiences]]:
        """The audiences of channels, patterns and (by slot) shard channels; always the same dict objects."""
        return self._channels, self._patterns, self._slots

    @property
    def has_listeners(self) -> bool:
        """Whether anybody is subscribed to a channel or a pattern."""
        return bool(self._channels or self._patterns)

    @property
    def has_shard_channels(self) -> bool:
        return bool(self._slots)

    def publish(self, session: Session, channel: bytes, message: bytes, sharded: bool = False) -> int:
        """PUBLISH, SPUBLISH: delivers here and on other nodes; returns the number of local receivers."""
        receivers = self.receive(channel, message, sharded)
        self.pass_on(session.call.db.index, channel, message, sharded)
        if self.queued >= TURN_MESSAGES:
            self._hold_back(session)
        return receivers

    def receive(self, channel: bytes, message: bytes, sharded: bool = False) -> int:
        """Delivers a message to local subscribers; returns their number."""
        try:
            return self._receive(channel, message, sharded)
        except Exception as failed:  # noqa: BLE001  or one message would end every node that it reaches
            self._clients.abort(failed, [self._pushes.current])
            return 0

    def _receive(self, channel: bytes, message: bytes, sharded: bool) -> int:
        if sharded:
            slot = self._slots.get(key_slot(channel)) if self._slots else None
            audience = slot.get(channel) if slot is not None else None
            return self._deliver(audience, b"smessage", channel, message) if audience is not None else 0
        receivers = 0
        audience = self._channels.get(channel)
        if audience is not None:
            receivers = self._deliver(audience, b"message", channel, message)
        if self._patterns:
            for pattern in self.patterns_of(channel):
                receivers += self._deliver(self._patterns[pattern], b"pmessage", pattern, channel, message)
        return receivers

    def _deliver(self, audience: Audience, *parts: bytes) -> int:
        body = b"%d\r\n%b" % (len(parts), b"".join(map(bulk, parts)))
        array, push = b"*" + body, b">" + body
        pushes = self._pushes
        current, waiter = pushes.current, pushes.waiter
        for session in audience:
            data = push if session.speaks is RESP3 else array
            if session is current or session is waiter:
                pushes.send(session, data)
            else:
                session.transport.push(data)
        count = len(audience)
        now_ms = self._clock.now_ms
        if self.queued_ms != now_ms:
            self.queued, self.queued_ms = 0, now_ms
        self.queued += count
        return count

    def _hold_back(self, session: Session) -> None:
        """Defers the session's next request to a later turn, so that others run and messages get sent."""
        if not self._held_back:
            self._timers.at(self._clock.steady_ms, self._go_on)
        if session.deny_blocking or session.from_primary or session.blocked is not None:
            return
        self._held_back.append(session)
        block = Block(
            POSTPONED, None, lambda: b"", lambda: self._held_back.remove(session), may_time_out=False
        )
        self._clients.block(session, block)

    def _go_on(self) -> None:
        self.queued = 0
        for session in list(self._held_back):
            self._clients.end_block(session)
            session.transport.resume()

    # Introspection

    def channels(self) -> Iterable[bytes]:
        """The channels that have subscribers, not counting patterns."""
        return self._channels.keys()

    def shard_channels(self) -> Iterable[bytes]:
        return (channel for channels in self._slots.values() for channel in channels)

    def subscriber_count(self, channel: bytes) -> int:
        return len(self._channels.get(channel, ()))

    def shard_subscriber_count(self, channel: bytes) -> int:
        return len(self._slots.get(key_slot(channel), {}).get(channel, ()))

    @property
    def pattern_count(self) -> int:
        """How many different patterns somebody is subscribed to."""
        return len(self._patterns)

    def info_clients(self) -> Sources:
        """Fields of INFO clients."""
        return {"pubsub_clients": Size(self._subscribers)}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "pubsub_channels": Size(self._channels),
            "pubsub_patterns": Size(self._patterns),
            "pubsubshard_channels": lambda: sum(map(len, self._slots.values())),
        }


def _leave(audiences: Audiences, name: bytes, session: Session) -> None:
    audience = audiences[name]
    del audience[session]
    if not audience:
        del audiences[name]


def _confirmation(session: Session, kind: bytes, name: bytes | None, count: int) -> bytes:
    encoder = session.call.reply
    return encoder.push([bulk(kind), encoder.optional(name), integer(count)])
