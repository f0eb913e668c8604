"""Which replicas are certain to have every write that was confirmed (`min-replicas-to-acknowledge`).

If a primary answers a write once N of its R replicas have it, any R - N + 1 replicas include one that has the
write. So a replica that has at least as much data as R - N others lacks no confirmed write, and may replace
the primary. No other replica may, however long the shard stays without a primary. With N = R, as with a
single replica, every replica qualifies without asking the others.

Replicas compare their data by `Position`. With the same history, they compare offsets. Otherwise the history
started by the later election holds every write confirmed in the earlier one, by this same rule; anything else
in the earlier one was never confirmed. A restarted node does not know which election its data comes from
until it receives a primary's stream again, so no replica counts as having as much as that node.

A replica's reported position must hold until the election is over. So a replica acknowledges nothing while
its primary is marked failed, and the candidate reports the failure to the others before asking for positions.

The idea is the same as Raft's up-to-date logs: https://raft.github.io/raft.pdf, 5.4.1.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from gossip.member import Member
from gossip.messages import Position
from gossip.settings import Host, StreamState


@dataclass(slots=True)
class OwnPosition:
    """Remembers the config epoch in which our replication history started."""

    _epoch: int = 0
    _history: int = 0

    def update(self, me: Member, host: Host) -> Position:
        """Call this before our primary changes, and whenever the position is needed."""
        history = host.history()
        knows = me.is_primary or host.stream() is StreamState.UP
        if history != self._history or (knows and not self._epoch):
            leader = me if me.is_primary else me.primary
            self._epoch = leader.config_epoch if knows and leader is not None else 0
            self._history = history
        return Position(self._epoch, history, host.offset())


def is_complete(mine: Position, others: Iterable[Position], replicas: int, must_acknowledge: int) -> bool:
    """Whether the replica at position `mine`, one of `replicas` in total, has every confirmed write. `others`
    are the positions that its siblings reported after the primary failed.
    """
    covered = sum(mine.covers(other) for other in others)
    return covered + 1 > replicas - must_acknowledge
