"""The leader's lease: the time before which no other primary of the shard can have answered a client.

It counts from when the leader *sent* its request, and has two sources:

- **All awaited replicas**, by acknowledging stream that was made after the request. Any successor is one of
  them, and waits for a lease from when its stream last arrived. So a lease ends when another node is awaited.
  This needs no message on the bus, but moves the replication offset, which tools take for a sign of writes.
  So the leader asks them only after writes, at each of its looks, or when the lease has run out.
- **A majority of the voters**, at other times and while those replicas are late. The leader asks the majority
  that answered first last time, and all voters only if those are late too.

An idle shard asks nobody. An answer that arrives late still covers the commands that ran before the request.
"""

from typing import NamedTuple

from gossip.context import Context, TimedTask
from gossip.durable.keeper import LEASE_MS
from gossip.durable.shard import OwnShard
from gossip.effects import RequestAcks
from gossip.member import Member
from gossip.messages import NodeId, RecordMessage, RecordStep
from gossip.records import DurableHost, ShardRecord

TRUSTED_MS = LEASE_MS * 9 // 10
"""Our clock may run this much slower than a voter's or a successor's."""
RESEND_MS_MIN = 35
RESEND_MS_MAX = 100
PROBE_BEFORE_MS = 200
"""Enough for the next look to find the answer missing, and for the voters to step in."""


class _Probe(NamedTuple):
    """A request to the replicas, which they answer by acknowledging more than `mark`."""

    sent_ms: int
    mark: int


class Lease:
    def __init__(self, ctx: Context, host: DurableHost, shard: OwnShard) -> None:
        self._ctx = ctx
        self._host = host
        self._shard = shard
        self._asked_ms = self._probed_offset = 0
        self._awaited: frozenset[NodeId] = frozenset()
        self._wanted_until_ms = 0
        self._resend_ms = RESEND_MS_MAX
        self.end()

    def end(self) -> None:
        self.until_ms = 0
        self._probe: _Probe | None = None
        self.voters_changed()

    def voters_changed(self) -> None:
        self._granted_ms: dict[NodeId, int] = {}
        self._quickest: list[NodeId] = []
        self._first_ms = 0  # answers to earlier requests are for another epoch or other voters

    @property
    def renew_before_ms(self) -> int:
        """Early enough for both attempts at the voters, unless the replicas are about to answer."""
        if self._ctx.now_ms < self._replicas_due_ms:
            return RESEND_MS_MIN
        return min(2 * self._resend_ms, TRUSTED_MS // 2)

    @property
    def _replicas_due_ms(self) -> int:
        return 0 if self._probe is None else self._probe.sent_ms + RESEND_MS_MIN

    @property
    def awaits_acks(self) -> bool:
        return self._probe is not None and self.until_ms < self._wanted_until_ms

    @property
    def is_in_use(self) -> bool:
        """If not, `want` precedes the next reply."""
        return self._ctx.now_ms < max(self.until_ms, self._wanted_until_ms)

    def want(self) -> None:
        self._wanted_until_ms = self._ctx.now_ms + self.renew_before_ms

    def proceed(self, record: ShardRecord, awaited: frozenset[NodeId]) -> None:
        ctx = self._ctx
        if awaited - self._awaited:
            self._wanted_until_ms = max(self._wanted_until_ms, self.until_ms)  # replies may still need it
            self.until_ms, self._probe = 0, None
        self._awaited = awaited
        if record.history != ctx.host.history():
            self._probe = None
            return
        if record.is_active and awaited:
            self._ask_replicas(awaited)
        if self.until_ms >= self._wanted_until_ms:
            return
        if ctx.now_ms < self._replicas_due_ms:
            ctx.timers.by(TimedTask.RECORD, self._replicas_due_ms)
        else:
            self._ask_voters(record)

    def _ask_replicas(self, awaited: frozenset[NodeId]) -> None:
        ctx, marks = self._ctx, self._host.acknowledged_marks()
        least = min(marks.get(node, -1) for node in awaited)
        if self._probe is not None and least > self._probe.mark:
            ctx.decisions["lease from replicas"] += 1
            self.until_ms, self._probe = max(self.until_ms, self._probe.sent_ms + TRUSTED_MS), None
        offset = ctx.host.data_offset()
        is_due = offset != self._probed_offset and self.until_ms < ctx.now_ms + PROBE_BEFORE_MS
        has_run_out = self.until_ms <= ctx.now_ms < self._wanted_until_ms
        if self._probe is None and least >= 0 and (is_due or has_run_out):
            self._probe, self._probed_offset = _Probe(ctx.now_ms, self._host.stream_mark()), offset
            ctx.local.append(RequestAcks())

    def _ask_voters(self, record: ShardRecord) -> None:
        ctx = self._ctx
        if not self._first_ms or ctx.now_ms >= self._asked_ms + self._resend_ms:
            self._asked_ms, self._first_ms = ctx.now_ms, self._first_ms or ctx.now_ms
            spared = ctx.state.voter_set.named.difference(self._quickest) if self._quickest else ()
            self._quickest = []
            self._shard.ask_voters(RecordStep.LEASE, ctx.now_ms, record, but=spared)
            if not spared:  # a slow network gets fewer requests
                self._resend_ms = min(2 * self._resend_ms, RESEND_MS_MAX)
        ctx.timers.by(TimedTask.RECORD, self._asked_ms + self._resend_ms)

    def answered(self, voter: Member, reply: RecordMessage) -> None:
        if not (reply.agrees and 0 < self._first_ms <= reply.number):
            return
        self._granted_ms[voter.node_id] = reply.number
        for asked_ms in self._granted_ms.values():
            granting = [node for node, at_ms in self._granted_ms.items() if at_ms >= asked_ms]
            if asked_ms + TRUSTED_MS > self.until_ms and self._ctx.state.is_majority(granting):
                self.until_ms, self._quickest = asked_ms + TRUSTED_MS, granting
                self._resend_ms = min(max(2 * (self._ctx.now_ms - asked_ms), RESEND_MS_MIN), RESEND_MS_MAX)
