"""Publish and subscribe: pacing and INFO. `node.dispatch.channels` has the subscriptions.

Once `TURN_MESSAGES` have been queued, a publisher is held until the next turn, so that a stream of messages
to a large audience takes no more of a turn than a single message does.

Source: https://redis.io/docs/interact/pubsub/; the Redis cluster specification, "Pub/Sub".
"""

from functools import partial

from node.base.timers import Timers
from node.client.blocks import Block
from node.client.client import Client
from node.client.modes import Kind
from node.client.registry import POSTPONED, Clients
from node.dispatch.channels import Channels
from node.observe.info import Of, Sources

TURN_MESSAGES = 10_000


class PubSub(Channels):
    """All subscriptions of a node."""

    def __init__(self, clients: Clients, timers: Timers) -> None:
        super().__init__(clients)
        self.relays = Channels(clients)
        self._timers = timers
        self._held_back: list[Client] = []
        clients.on_removed.append(self.forget)

    # Publishing

    @property
    def has_shard_channels(self) -> bool:
        return self.count(Kind.SHARD_CHANNEL) > 0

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

    # INFO

    def info_clients(self) -> Sources:
        """Fields of INFO clients."""
        return {"pubsub_clients": Of(self, "subscriber_count")}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "pubsub_channels": partial(self.count, Kind.CHANNEL),
            "pubsub_patterns": partial(self.count, Kind.PATTERN),
            "pubsubshard_channels": partial(self.count, Kind.SHARD_CHANNEL),
        }
