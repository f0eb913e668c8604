"""Checks that an elected replica has every write that its primary confirmed.

A serving primary confirms its data once enough of its replicas have it too. Only replicas that receive its
stream and may confirm are counted. The confirmed point is sampled every few milliseconds, and compared with a
replica's data at the moment of its election, and again whenever it confirms writes itself.
"""

from __future__ import annotations

from collections.abc import Iterable

from gossip.settings import StreamState
from gossip.testing._views import ProcessView
from gossip.testing.checkers import InvariantError

SAMPLE_MS = 20


def confirming(life: ProcessView, running: Iterable[ProcessView]) -> int:
    """How many replicas have this primary's data and may confirm it."""
    return sum(
        other.replication_source() is life.host and other.host.stream() is StreamState.UP
        for other in running
        if other.core.may_confirm
    )


class Confirmations:
    """Checks that elections lose no confirmed write.

    `last` is the last confirmed point by shard id: history and offset.
    """

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self.last: dict[str, tuple[int, int]] = {}

    def look(self, lives: Iterable[ProcessView]) -> None:
        running = [life for life in lives if not (life.paused or life.dead)]
        for life in running:
            me = life.core.state.me
            if not (me.owns_slots and life.core.leads):
                continue
            if confirming(life, running) >= self._wanted:
                self.elected(life)
                self.last[me.shard_id] = (life.host.history(), life.host.offset())

    def elected(self, life: ProcessView) -> None:
        """Raises InvariantError if the elected node lacks a confirmed write."""
        shard_id = life.core.state.me.shard_id
        if shard_id in self.last and not life.host.has(*self.last[shard_id]):
            history, offset = self.last[shard_id]
            raise InvariantError(
                f"{life.node.number} takes over at {life.host.offset()} of {life.host.past}, and {offset} of "
                f"history {history} was confirmed"
            )
