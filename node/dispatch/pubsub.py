"""Publish and subscribe: who is subscribed to what. `node.dispatch.channels` delivers the messages.

Once `TURN_MESSAGES` have been queued, a publisher is held until the next turn, so that a stream of messages
to a large audience takes no more of a turn than a single message does.

Shard channels belong to slots. When this node loses a slot, the subscribers of its shard channels are
unsubscribed and notified (`leave_slots`).

Source: https://redis.io/docs/interact/pubsub/; the Redis cluster specification, "Pub/Sub".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from node.base.timers import Timers
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import POSTPONED, Clients
from node.client.subscriptions import Subscriptions
from node.dispatch.channels import Channels
from node.engine.crc16 import key_slot
from node.observe.info import Size, Sources
from node.resp.encode import bulk, integer

TURN_MESSAGES = 10_000

Audience = dict[Client, None]
Audiences = dict[bytes, Audience]


class PubSub(Channels):
    """All subscriptions of a node."""

    def __init__(self, clients: Clients, timers: Timers) -> None:
        super().__init__(clients)
        self._timers = timers
        self._subscribers: dict[Client, None] = {}
        self._held_back: list[Client] = []
        clients.on_removed.append(self.forget)

    # Subscribing

    def subscribe(self, client: Client, channel: bytes) -> bytes:
        """SUBSCRIBE to one channel; returns the confirmation."""
        mine = self._subscriptions(client)
        mine.channels[channel] = None
        self.by_channel.setdefault(channel, {})[client] = None
        return _confirmation(client, b"subscribe", channel, mine.count)

    def subscribe_pattern(self, client: Client, pattern: bytes) -> bytes:
        """PSUBSCRIBE to one pattern; returns the confirmation."""
        mine = self._subscriptions(client)
        mine.patterns[pattern] = None
        audience = self.by_pattern.setdefault(pattern, {})
        if not audience:
            self.patterns.add(pattern)
        audience[client] = None
        return _confirmation(client, b"psubscribe", pattern, mine.count)

    def subscribe_shard(self, client: Client, channel: bytes) -> bytes:
        """SSUBSCRIBE to one shard channel; returns the confirmation."""
        mine = self._subscriptions(client)
        mine.shard_channels[channel] = None
        self.by_slot.setdefault(key_slot(channel), {}).setdefault(channel, {})[client] = None
        return _confirmation(client, b"ssubscribe", channel, len(mine.shard_channels))

    def _subscriptions(self, client: Client) -> Subscriptions:
        if client.subscriptions is None:
            client.subscriptions = Subscriptions()
            self._subscribers[client] = None
        return client.subscriptions

    def unsubscribe(self, client: Client, channels: list[bytes]) -> bytes:
        """UNSUBSCRIBE from these channels (from all if the list is empty); returns the confirmations."""
        mine = client.subscriptions or Subscriptions()
        parts = []
        for channel in channels or list(mine.channels):
            if channel in mine.channels:
                del mine.channels[channel]
                _leave(self.by_channel, channel, client)
            parts.append(_confirmation(client, b"unsubscribe", channel, mine.count))
        return self._unsubscribed(client, parts or [_confirmation(client, b"unsubscribe", None, mine.count)])

    def unsubscribe_patterns(self, client: Client, patterns: list[bytes]) -> bytes:
        """PUNSUBSCRIBE; returns the confirmations."""
        mine = client.subscriptions or Subscriptions()
        parts = []
        for pattern in patterns or list(mine.patterns):
            if pattern in mine.patterns:
                del mine.patterns[pattern]
                self._leave_pattern(client, pattern)
            parts.append(_confirmation(client, b"punsubscribe", pattern, mine.count))
        return self._unsubscribed(client, parts or [_confirmation(client, b"punsubscribe", None, mine.count)])

    def unsubscribe_shard(self, client: Client, channels: list[bytes]) -> bytes:
        """SUNSUBSCRIBE; returns the confirmations."""
        mine = client.subscriptions or Subscriptions()
        parts = []
        for channel in channels or list(mine.shard_channels):
            if channel in mine.shard_channels:
                del mine.shard_channels[channel]
                self._leave_shard(client, channel)
            parts.append(_confirmation(client, b"sunsubscribe", channel, len(mine.shard_channels)))
        count = len(mine.shard_channels)
        return self._unsubscribed(client, parts or [_confirmation(client, b"sunsubscribe", None, count)])

    def _unsubscribed(self, client: Client, parts: list[bytes]) -> bytes:
        if client.subscriptions is not None and not client.subscriptions:
            self._end(client)
        return b"".join(parts)

    def _leave_pattern(self, client: Client, pattern: bytes) -> None:
        _leave(self.by_pattern, pattern, client)
        if pattern not in self.by_pattern:
            self.patterns.remove(pattern)

    def _leave_shard(self, client: Client, channel: bytes) -> None:
        slot = key_slot(channel)
        _leave(self.by_slot[slot], channel, client)
        if not self.by_slot[slot]:
            del self.by_slot[slot]

    def _end(self, client: Client) -> None:
        client.subscriptions = None
        self._subscribers.pop(client, None)

    def forget(self, client: Client) -> None:
        """Ends all subscriptions of a client without confirmations, on RESET or disconnect."""
        mine = client.subscriptions
        if mine is None:
            return
        for channel in mine.channels:
            _leave(self.by_channel, channel, client)
        for pattern in mine.patterns:
            self._leave_pattern(client, pattern)
        for channel in mine.shard_channels:
            self._leave_shard(client, channel)
        self._end(client)

    def leave_slots(self, is_ours: Callable[[int], bool]) -> None:
        """Ends subscriptions to shard channels in slots that we do not own, and notifies the clients."""
        for slot in [slot for slot in self.by_slot if not is_ours(slot)]:
            for channel, audience in self.by_slot.pop(slot).items():
                for client in audience:
                    mine = client.subscriptions
                    assert mine is not None, "who is in an audience is subscribed"
                    del mine.shard_channels[channel]
                    count = len(mine.shard_channels)
                    client.push(_confirmation(client, b"sunsubscribe", channel, count))
                    if not mine:
                        self._end(client)

    # Publishing

    @property
    def has_shard_channels(self) -> bool:
        return bool(self.by_slot)

    def hold_back(self, client: Client) -> None:
        """Defers the client's next request to a later turn, so that others run and messages get sent."""
        if not self._held_back:
            self._timers.at(self.clients.clock.steady_ms, self._go_on)
        if client.in_unit or client.from_primary or client.blocked is not None:
            return
        self._held_back.append(client)
        block = Block(
            POSTPONED, None, lambda: b"", lambda: self._held_back.remove(client), may_time_out=False
        )
        self.clients.block(client, block)

    def _go_on(self) -> None:
        self.queued = 0
        for client in list(self._held_back):
            self.clients.end_block(client)
            client.resume()

    # Introspection

    def channels(self) -> Iterable[bytes]:
        """The channels that have subscribers, not counting patterns."""
        return self.by_channel.keys()

    def shard_channels(self) -> Iterable[bytes]:
        return (channel for channels in self.by_slot.values() for channel in channels)

    def subscriber_count(self, channel: bytes) -> int:
        return len(self.by_channel.get(channel, ()))

    def shard_subscriber_count(self, channel: bytes) -> int:
        return len(self.by_slot.get(key_slot(channel), {}).get(channel, ()))

    @property
    def pattern_count(self) -> int:
        """How many different patterns somebody is subscribed to."""
        return len(self.by_pattern)

    def info_clients(self) -> Sources:
        """Fields of INFO clients."""
        return {"pubsub_clients": Size(self._subscribers)}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "pubsub_channels": Size(self.by_channel),
            "pubsub_patterns": Size(self.by_pattern),
            "pubsubshard_channels": lambda: sum(map(len, self.by_slot.values())),
        }


def _leave(audiences: Audiences, name: bytes, client: Client) -> None:
    audience = audiences[name]
    del audience[client]
    if not audience:
        del audiences[name]


def _confirmation(client: Client, kind: bytes, name: bytes | None, count: int) -> bytes:
    encoder = client.reply
    return encoder.push([bulk(kind), encoder.optional(name), integer(count)])
