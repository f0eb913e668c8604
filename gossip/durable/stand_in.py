"""A replica with cluster-replica-no-failover stands in for a live node that should lead, but cannot win.

A restarted primary is often behind its replicas, if only by a PING, and another replica may just have left
the record. They can catch up only by following a leader, so a node that has the data must lead for a moment.
Once one of them is in sync again, the stand-in asks it to take the shard by a planned failover.

All this is a matter of availability. Both elections follow the usual rules. So nothing is saved, and a
stand-in that restarts is a primary like any other.
"""

from collections.abc import Mapping

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.durable.eligibility import hindrance
from gossip.durable.shard import OwnShard, answers
from gossip.effects import LogLevel
from gossip.elections.failover import ManualFailover
from gossip.member import Member
from gossip.messages import NodeId, NodeStatus, RecordMessage, RecordStep
from gossip.records import ShardRecord

ASK_PERIOD_MS = 100


def needs_stand_in(record: ShardRecord, statuses: Mapping[NodeId, NodeStatus]) -> bool:
    """Whether the recorded primary is back or a willing replica is alive, but none of them can win."""
    preferred = [
        node
        for node, each in statuses.items()
        if each.copy_id and not each.is_leader and (each.is_willing or node == record.primary)
    ]
    return bool(preferred) and all(hindrance(record, node, statuses, has_waited=True) for node in preferred)


class HandBack:
    """`owed_to` is the primary that we have replaced as a stand-in, or "". It is asked first."""

    def __init__(self, ctx: Context, outgoing: Sender, shard: OwnShard, manual: ManualFailover) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._shard = shard
        self._manual = manual
        self._due_ms = 0
        self.owed_to: NodeId = ""

    def proceed(self, record: ShardRecord) -> None:
        """On the leader. It asks until a planned failover begins, and not again, since each pauses writes."""
        ctx = self._ctx
        if ctx.manual.paused:
            self.owed_to = ""
        if not self.owed_to or ctx.now_ms < self._due_ms or not record.history or record.moves:
            return
        ready = {
            node: member
            for node, report in self._shard.reports.items()
            if (node, report.status.copy_id) in record.copies
            if report.status.is_willing or node == self.owed_to
            if (member := ctx.state.members.get(node)) and answers(member)
        }
        if ready:
            self._due_ms = ctx.now_ms + ASK_PERIOD_MS
            request = RecordMessage(self._outgoing.header(), RecordStep.HAND_BACK, record.shard)
            self._outgoing.send((ready.get(self.owed_to) or ready[min(ready)]).link, request)

    def requested(self, sender: Member) -> None:
        """On the node that is asked."""
        ctx = self._ctx
        if sender is ctx.me.primary and ctx.record and not (ctx.is_learner or ctx.manual.active):
            ctx.log(LogLevel.NOTICE, f"Taking the shard over from {sender.label}, which has stood in.")
            ctx.decisions["shard taken back"] += 1
            self._manual.start(may_ask=False)
