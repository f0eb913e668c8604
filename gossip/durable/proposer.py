"""Changes our shard's record by compare-and-set.

    PREPARE   a majority promises our ballot, and reports what it has accepted
    ACCEPT    we derive the new value from the latest of those, and a majority accepts it

The new value's version is the ballot. Even a read writes the value again, because only that shows that it is
chosen. A round that fails may still take effect, when a later one finds its value.

Source: Rystsov, "CASPaxos: Replicated State Machines without logs".
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from gossip.context import Context, TimedTask
from gossip.durable.shard import OwnShard
from gossip.member import Member
from gossip.messages import NodeId, RecordMessage, RecordStep
from gossip.records import ShardRecord, latest

BACK_OFF_MS = 40
BACK_OFF_DOUBLINGS_MAX = 6
EXPIRY_MS_MIN = 5_000
DOUBT_MS = 300
"""A voter's later value is usually a change in progress, whose proposer will tell us the result."""
BALLOT_RANDOM_BITS = 32
PATIENCE_ROUND_TRIPS = 4
PATIENCE_MS_MAX = 3_000
PATIENCE_KEPT_MS = 10_000

Change = Callable[[ShardRecord], ShardRecord]
"""Derives the new value from the present one."""
OnChosen = Callable[[ShardRecord, int], None]
"""Gets the chosen value, and the time at which all earlier leases have ended."""


@dataclass(slots=True)
class _Round:
    change: Change
    on_chosen: OnChosen | None
    ballot: int
    expires_ms: int
    step: RecordStep = RecordStep.PREPARE
    value: ShardRecord | None = None  # the latest one reported, and then our proposal
    agreed: set[NodeId] = field(default_factory=set)
    resend_ms: int = 0
    leases_end_ms: int = 0


class Proposer:
    def __init__(self, ctx: Context, shard: OwnShard) -> None:
        self._ctx = ctx
        self._shard = shard
        self._round: _Round | None = None
        self._highest_ballot = 0
        self._failures = 0
        self._not_before_ms = 0
        self._doubt: tuple[int, int] | None = None  # the version that ends it, and when to read the record
        self._started_ms = self._round_trip_ms = 0

    @property
    def patience_ms(self) -> int:
        """How long a rival's round may take, judged by our last. Slow nodes would interrupt each other."""
        if self._ctx.now_ms > self._started_ms + PATIENCE_KEPT_MS:
            return 0
        return min(PATIENCE_ROUND_TRIPS * self._round_trip_ms, PATIENCE_MS_MAX)

    @property
    def is_busy(self) -> bool:
        return self._round is not None or self._ctx.now_ms < self._not_before_ms

    def propose(self, change: Change, on_chosen: OnChosen | None = None) -> None:
        """Start a round, unless `is_busy`. The caller asks again for as long as it wants the change."""
        ctx = self._ctx
        if self.is_busy:
            return
        count = (max(self._highest_ballot, self._shard.version) >> BALLOT_RANDOM_BITS) + 1
        self._highest_ballot = count << BALLOT_RANDOM_BITS | ctx.rng.getrandbits(BALLOT_RANDOM_BITS)
        expires_ms = ctx.now_ms + max(ctx.settings.node_timeout_ms, EXPIRY_MS_MIN)
        self._round = _Round(change, on_chosen, self._highest_ballot, expires_ms)
        self._started_ms = ctx.now_ms
        self._send(self._round)

    def cancel(self) -> None:
        self._round = self._doubt = None

    def doubt(self, version: int) -> None:
        """Read the record soon, unless we learn of this version or a later one."""
        if self._doubt is None and version > self._shard.version:
            self._doubt = version, self._ctx.now_ms + DOUBT_MS + self.patience_ms

    def proceed(self) -> None:
        ctx = self._ctx
        if self._round is not None and ctx.now_ms >= self._round.expires_ms:
            self._round = None
        if self._doubt is not None:
            version, due_ms = self._doubt
            if self._shard.version >= version:
                self._doubt = None
            elif ctx.now_ms >= due_ms:
                self.propose(lambda found: found)
            ctx.timers.by(TimedTask.RECORD, ctx.now_ms + ctx.resend_ms)
        if self._round is not None:
            self._send(self._round)

    def _send(self, round_: _Round) -> None:
        ctx = self._ctx
        if ctx.now_ms >= round_.resend_ms:
            round_.resend_ms = ctx.now_ms + ctx.resend_ms
            proposal = round_.value if round_.step is RecordStep.ACCEPT else None
            self._shard.ask_voters(round_.step, round_.ballot, proposal, but=round_.agreed)
        ctx.timers.by(TimedTask.RECORD, round_.resend_ms)

    def answered(self, voter: Member, reply: RecordMessage) -> None:
        """Handle any reply of a voter."""
        ctx, round_ = self._ctx, self._round
        self._highest_ballot = max(self._highest_ballot, reply.promised)
        if round_ is None or (reply.step, reply.number) != (round_.step, round_.ballot):
            return
        if round_.step is RecordStep.PREPARE and not voter.myself:
            self._round_trip_ms = ctx.now_ms - self._started_ms
        if reply.promised > round_.ballot:
            self._back_off()
        elif reply.agrees:
            round_.agreed.add(voter.node_id)
            round_.leases_end_ms = max(round_.leases_end_ms, ctx.now_ms + reply.lease_ms)
            if round_.step is RecordStep.PREPARE:
                round_.value = latest(round_.value, reply.record)
            if ctx.state.is_majority(round_.agreed):
                self._conclude(round_)

    def _back_off(self) -> None:
        ctx = self._ctx
        ctx.decisions["lower ballot refused"] += 1
        pause_ms = max(BACK_OFF_MS << min(self._failures, BACK_OFF_DOUBLINGS_MAX), self.patience_ms)
        self._round, self._failures = None, self._failures + 1
        self._not_before_ms = ctx.now_ms + ctx.rng.randint(pause_ms // 2, pause_ms)
        ctx.timers.by(TimedTask.RECORD, self._not_before_ms)

    def _conclude(self, round_: _Round) -> None:
        me = self._ctx.me
        if self._shard.version > round_.ballot:
            self._round = None
        elif round_.step is RecordStep.PREPARE:
            # Voters that were named by force may know less than we do.
            found = latest(round_.value, self._shard.known) or ShardRecord(me.shard_id, 0, 0, me.node_id)
            round_.value = round_.change(found)._replace(version=round_.ballot)
            round_.step, round_.agreed, round_.resend_ms = RecordStep.ACCEPT, set(), 0
            self._send(round_)
        else:
            assert round_.value is not None
            self._round, self._failures, self._doubt = None, 0, None
            self._shard.learn(round_.value)
            if round_.on_chosen is not None:
                round_.on_chosen(round_.value, round_.leases_end_ms)
            self._shard.poll(self._shard.peers())
