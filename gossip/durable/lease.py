"""The leader's lease: the time before which no other primary of the shard can have answered a client.

The leader counts it from when it *sent* the request that a majority of the voters has granted. It asks only
when a reply needs it, so an idle shard sends nothing. An answer that arrives late still covers the commands
that ran before the request.

It asks the majority that answered first last time, and all voters only if those are late. It renews early
enough for both attempts, judged by the last round trip.
"""

from __future__ import annotations

from gossip.context import Context, TimedTask
from gossip.durable.keeper import LEASE_MS
from gossip.durable.shard import OwnShard
from gossip.member import Member
from gossip.messages import NodeId, RecordMessage, RecordStep

TRUSTED_MS = LEASE_MS * 9 // 10
"""Our clock may run this much slower than a voter's or a successor's."""
RESEND_MS_MIN = 35
RESEND_MS_MAX = 100


class Lease:
    def __init__(self, ctx: Context, shard: OwnShard) -> None:
        self._ctx = ctx
        self._shard = shard
        self._asked_ms = 0
        self._wanted_until_ms = 0
        self._resend_ms = RESEND_MS_MAX
        self.end()

    def end(self) -> None:
        self.until_ms = 0
        self.voters_changed()

    def voters_changed(self) -> None:
        self._granted_ms: dict[NodeId, int] = {}
        self._quickest: list[NodeId] = []
        self._first_ms = 0  # answers to earlier requests are for another epoch or other voters

    @property
    def renew_before_ms(self) -> int:
        return min(2 * self._resend_ms, TRUSTED_MS // 2)

    @property
    def is_in_use(self) -> bool:
        """If not, `want` precedes the next reply."""
        return self._ctx.now_ms < max(self.until_ms, self._wanted_until_ms)

    def want(self) -> None:
        self._wanted_until_ms = self._ctx.now_ms + self.renew_before_ms

    def proceed(self) -> None:
        ctx, record = self._ctx, self._ctx.record
        if self.until_ms >= self._wanted_until_ms or record is None or record.history != ctx.host.history():
            return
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
