"""A replica with cluster-replica-no-failover stands in for a primary that is back with too little data.

A restarted primary is often behind its replicas, if only by a PING. It can catch up only by following a
leader, so one of them must lead for a moment, or the shard would wait with all its nodes up. Once the
primary is in sync again, the stand-in asks it to take the shard back by a planned failover.

All this is a matter of availability. Both elections follow the usual rules. So nothing is saved, and a
stand-in that restarts is a primary like any other.
"""

from __future__ import annotations

from collections.abc import Mapping

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.durable.eligibility import hindrance
from gossip.effects import LogLevel
from gossip.elections.failover import ManualFailover
from gossip.member import Member
from gossip.messages import NodeId, NodeStatus, RecordMessage, RecordStep
from gossip.records import ShardRecord

ASK_PERIOD_MS = 100


def needs_stand_in(
    record: ShardRecord, primary: Member | None, statuses: Mapping[NodeId, NodeStatus]
) -> bool:
    """Whether the recorded primary is back, but neither it nor any willing node can win."""
    if primary is None:
        return False
    preferred = {node for node, each in statuses.items() if each.is_willing}
    if primary.keeps_records is False:  # an older release never stands, and does not take the shard back
        if primary.unreachable:
            return False
    elif (status := statuses.get(record.primary)) and status.copy_id and not status.is_leader:
        preferred.add(record.primary)
    else:
        return False
    return all(hindrance(record, node, statuses, has_waited=True) for node in preferred)


class HandBack:
    """`owed_to` is the primary that we stand in for, or ""."""

    def __init__(self, ctx: Context, outgoing: Sender, manual: ManualFailover) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._manual = manual
        self._due_ms = 0
        self.owed_to: NodeId = ""

    def proceed(self, record: ShardRecord) -> None:
        """On the leader. It asks until a planned failover begins, and not again, since each pauses writes."""
        ctx = self._ctx
        if ctx.manual.paused:
            self.owed_to = ""
        primary = ctx.state.members.get(self.owed_to)
        if primary is None or self.owed_to not in record.in_sync:
            return
        if ctx.now_ms >= self._due_ms and record.history and not record.moves:
            self._due_ms = ctx.now_ms + ASK_PERIOD_MS
            request = RecordMessage(self._outgoing.header(), RecordStep.HAND_BACK, record.shard)
            self._outgoing.send(primary.link, request)

    def requested(self, sender: Member) -> None:
        """On the former primary."""
        ctx = self._ctx
        if sender is ctx.me.primary and ctx.record and not (ctx.is_learner or ctx.manual.active):
            ctx.log(LogLevel.NOTICE, f"Taking the shard back from {sender.label}, which has stood in.")
            ctx.decisions["shard taken back"] += 1
            self._manual.start(may_ask=False)
