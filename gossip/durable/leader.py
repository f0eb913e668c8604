"""The primary's part: it keeps the record in line with the replicas that keep up.

A write is confirmed once *every* in-sync node has it. Other replicas are *learners*, and count for nothing.

- **Grow.** The leader first waits for a learner as if it were in sync. It records the learner once that has
  all that was written before. A restarted node gets its new copy id recorded in the same way.
- **Shrink.** It drops the nodes that are late, dead or slow (`gossip.durable.pace`), if the minimum remains.
  It goes on waiting for each node of any value that it has proposed, until one of its rounds succeeds.
- **Minimum.** Unless directives fix it, it rises with the in-sync nodes, and falls with the shard's size.
- **Floor.** Below the minimum nothing is confirmed, so unconfirmed data would stay unreadable. When a reader
  needs such data, the leader records its position, and no node with less can succeed it.

The previous primary stays in sync after an election, so its successor confirms nothing without it. That
covers its lease: the leader neither shrinks nor raises the floor before earlier leases have ended.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

from gossip.context import Context, TimedTask
from gossip.durable.moves import SlotMoves
from gossip.durable.pace import Pace
from gossip.durable.proposer import Proposer
from gossip.durable.shard import OwnShard, answers
from gossip.effects import LogLevel, RequestAcks
from gossip.elections.failover import ManualFailover
from gossip.health import DownReason, Health
from gossip.messages import NodeId
from gossip.records import DataPosition, DurableHost, ShardRecord

LATE_MS = 500
LOOK_MS = 100
REST_MS = 1_000
"""Between two looks at a shard that has no clients, and whose replicas have everything."""
EAGER_LOOK_MS = 20
EAGER_MS = 1_000
"""How long the leader looks more often after a change."""
REJOIN_MS = 1_000
REJOIN_MS_MAX = 16_000
YIELD_PAUSE_MS = 1_500
YIELD_PAUSE_PERIOD_MS = 30_000
"""A pause may be in vain, as when the replicas' disks are bad too."""
BAD_DISK = "this node's disk is slow or refuses writes"


@dataclass(slots=True)
class _Progress:
    """One replica. It has owed an acknowledgement of `owed_offset` for `owed_ms`, not counting our stalls.

    For the last `lag_ms` of that, enough other replicas have had it. `is_sample`: this round counts for the
    `pace` of the process `copy_id`, because that offset was new, and we have not stalled since.
    For `silent_ms` it has had no link, or has owed something without moving on from `acknowledged`.
    `join` is its copy id and the offset that it must reach, from when we start to wait for that copy.
    """

    owed_offset: int
    owed_ms: int = 0
    lag_ms: int = 0
    is_late: bool = False
    is_sample: bool = False
    copy_id: int = 0
    pace: Pace = field(default_factory=Pace)
    acknowledged: int = -1
    silent_ms: int = 0
    keeps_up: bool = False
    join: tuple[int, int] | None = None
    dropped_ms: int = 0
    rejoin_pause_ms: int = 0


def _copies_to_keep(record: ShardRecord) -> int:
    """How many nodes must be quicker than a slow replica. A primary that may write alone keeps its last."""
    return max(record.minimum, 2)


class Leader:
    """Leads for one epoch. `old_history` is the stream from before the election, which must not continue."""

    def __init__(
        self,
        ctx: Context,
        *,
        host: DurableHost,
        shard: OwnShard,
        proposer: Proposer,
        health: Health,
        manual: ManualFailover,
        moves: SlotMoves,
        leases_end_ms: int,
        old_history: int,
    ) -> None:
        self._ctx = ctx
        self._host = host
        self._shard = shard
        self._proposer = proposer
        self._health = health
        self._manual = manual
        self.moves = moves
        self._leases_end_ms = leases_end_ms
        self._old_history = old_history
        self._replicas: dict[NodeId, _Progress] = {}
        self._linked: Mapping[NodeId, int] = {}
        self.slow: frozenset[NodeId] = frozenset()
        self._proposed: frozenset[NodeId] = frozenset()
        self._is_retiring = False  # final, because a voter that has accepted it may vote by Redis's rule
        self._looked_ms = self._changed_ms = self._due_ms = self._next_pause_ms = ctx.now_ms
        self._is_quiet = False  # whether the last look found nothing to wait for
        self._was_connected = False  # whether enough replicas have ever had a link

    def awaited(self, record: ShardRecord) -> frozenset[NodeId]:
        """The replicas that must acknowledge every write."""
        joining = {node for node, each in self._replicas.items() if each.join}
        return (record.in_sync | self._proposed | joining) - {self._ctx.me.node_id}

    def proceed(self, record: ShardRecord, *, has_clients: bool) -> None:
        ctx = self._ctx
        if ctx.host.history() == self._old_history:  # the adapter has yet to start the new one
            ctx.timers.by(TimedTask.RECORD, ctx.now_ms + 1)
            return
        self.moves.proceed()
        if self.moves.wanted(record) != record:
            self._proposer.propose(partial(self._change, record), self._chosen)
        if ctx.now_ms >= self._due_ms:
            self._look(record)
            is_eager = ctx.now_ms < self._changed_ms + EAGER_MS
            self._due_ms = ctx.now_ms + (EAGER_LOOK_MS if is_eager else LOOK_MS)
            self._is_quiet &= not is_eager
            if not self._proposer.is_busy and (self._proposed or self._wanted(record) != record):
                self._proposer.propose(partial(self._change, record), self._chosen)
        may_rest = self._is_quiet and not (has_clients or self._proposer.is_busy or self.moves.moving)
        ctx.timers.by(TimedTask.RECORD, self._looked_ms + REST_MS if may_rest else self._due_ms)

    # watching the replicas

    def _look(self, record: ShardRecord) -> None:
        ctx, peers = self._ctx, self._shard.peers()
        passed_ms, self._looked_ms = min(ctx.now_ms - self._looked_ms, 2 * LOOK_MS), ctx.now_ms
        passed_ms = 0 if self._host.is_stalled() else passed_ms
        self._linked, offset = self._ctx.host.acknowledged(), self._ctx.host.data_offset()
        nodes = sorted({each.node_id for each in peers} | (record.in_sync - {ctx.me.node_id}))
        self._replicas = {node: self._replicas.get(node) or _Progress(offset) for node in nodes}
        for node, progress in self._replicas.items():
            before, progress.acknowledged = progress.acknowledged, self._linked.get(node, -1)
            is_silent = (
                node not in self._linked or 0 <= before == progress.acknowledged < progress.owed_offset
            )
            progress.silent_ms = progress.silent_ms + passed_ms if is_silent else 0
            progress.is_sample &= progress.acknowledged >= 0 and passed_ms < 2 * LOOK_MS
            if node in ctx.state.members and progress.acknowledged >= progress.owed_offset:
                self._end_round(progress, offset)
            elif record.history:
                progress.owed_ms += passed_ms
                ahead = sum(self._linked.get(other, -1) >= progress.owed_offset for other in nodes)
                progress.lag_ms = progress.lag_ms + passed_ms if ahead + 1 >= _copies_to_keep(record) else 0
                progress.keeps_up &= node in self._linked and progress.owed_ms < LATE_MS
        self._find_late(record)
        self._find_slow()
        for node, progress in self._replicas.items():
            self._consider_joining(record, node, progress)
        owing = [node for node in nodes if 0 <= self._linked.get(node, -1) < offset]
        if any(self._replicas[node].owed_ms < LATE_MS for node in owing):
            ctx.local.append(RequestAcks())
        was_yielding, reason = self._shard.is_yielding, self._why_yield(record)
        self._shard.is_yielding = bool(reason)
        if reason and not was_yielding:
            ctx.log(LogLevel.WARNING, f"Asking the replicas to take over, because {reason}.")
            if reason == BAD_DISK:
                self._pause_for_successor(record)
        polled = [
            each for each in peers if reason or was_yielding or not self._is_settled(record, each.node_id)
        ]
        self._shard.poll(polled)
        self._is_quiet = not polled and all(
            node in record.in_sync and each.acknowledged >= offset for node, each in self._replicas.items()
        )

    def _end_round(self, progress: _Progress, offset: int) -> None:
        if progress.is_sample:
            others_ms = progress.owed_ms - progress.lag_ms
            progress.pace.add_round(self._ctx.now_ms, others_ms=others_ms, lag_ms=progress.lag_ms)
        progress.keeps_up, progress.is_sample = progress.owed_ms < LATE_MS, offset > progress.owed_offset
        progress.owed_offset, progress.owed_ms, progress.lag_ms = offset, 0, 0

    def _find_late(self, record: ShardRecord) -> None:
        """While enough others keep up, no replica is late for time that they take too."""
        punctual = sum(each.owed_ms < LATE_MS for each in self._replicas.values()) + 1
        is_compared = punctual >= _copies_to_keep(record)
        for each in self._replicas.values():
            each.is_late = (each.lag_ms if is_compared else each.owed_ms) >= LATE_MS

    def _find_slow(self) -> None:
        ctx, before = self._ctx, self.slow
        for node, progress in self._replicas.items():
            if (copy_id := self._copy_id(node)) != progress.copy_id:
                progress.copy_id, progress.pace = copy_id, Pace()
        self.slow = frozenset(node for node, each in self._replicas.items() if each.pace.is_slow(ctx.now_ms))
        for node in sorted(self.slow - before):
            ctx.log(
                LogLevel.WARNING, f"Replica {node} is slow: it keeps acknowledging long after the others."
            )

    def _may_spare_slow(self, record: ShardRecord, nodes: Iterable[NodeId]) -> bool:
        """Whether enough of these nodes are neither slow nor late."""
        return sum(self._is_sound(node) and node not in self.slow for node in nodes) >= _copies_to_keep(
            record
        )

    def _is_settled(self, record: ShardRecord, node: NodeId) -> bool:
        report = self._shard.reports.get(node)
        if report is None or report.record is None or not report.record.has_same_content(record):
            return False
        return (node, report.status.copy_id) in record.copies or not self._replicas[node].join

    def _consider_joining(self, record: ShardRecord, node: NodeId, progress: _Progress) -> None:
        now_ms, copy_id = self._ctx.now_ms, self._copy_id(node)
        is_spared = node in self.slow and self._may_spare_slow(record, record.in_sync)
        if is_spared or not (copy_id and progress.keeps_up) or (node, copy_id) in record.copies:
            progress.join = None
        elif progress.join is None or progress.join[0] != copy_id:
            is_needed = sum(map(self._is_sound, record.in_sync)) < record.minimum
            if is_needed or now_ms >= progress.dropped_ms + progress.rejoin_pause_ms:
                progress.join, self._changed_ms = (copy_id, self._ctx.host.data_offset()), now_ms

    def _copy_id(self, node: NodeId) -> int:
        report = self._shard.reports.get(node)
        return report.status.copy_id if report else 0

    def _has_joined(self, record: ShardRecord, node: NodeId, join: tuple[int, int]) -> bool:
        """The acknowledgement shows that its files have the data, and the report that this copy has it."""
        copy_id, offset = join
        if self._copy_id(node) != copy_id or self._linked.get(node, -1) < offset:
            return False
        return self._shard.reports[node].status.position >= (record.epoch, offset)

    def _is_sound(self, node: NodeId) -> bool:
        """Whether writes can go on waiting for this node."""
        member, progress = self._ctx.state.members.get(node), self._replicas.get(node)
        if member is None or progress is None:
            return member is not None
        return not progress.is_late and (node in self._linked or answers(member))

    def _count_silent(self, for_ms: int) -> int:
        """How many live nodes of the shard seem not to get our stream. A cut link may look open for long."""
        silent = {node for node, each in self._replicas.items() if each.silent_ms >= for_ms}
        return sum(not each.failed and each.node_id in silent for each in self._shard.peers())

    def _why_yield(self, record: ShardRecord) -> str:
        """Why another node would serve the shard better; "" if none would."""
        ctx = self._ctx
        self._was_connected |= sum(node in self._linked for node in self._replicas) + 1 >= record.minimum
        if not record.is_active:
            return ""
        if self._health.down is DownReason.MINORITY and not self._health.holds:
            return "this node cannot reach a majority of the voters"
        patience_ms = max(
            ctx.settings.node_timeout_ms - LATE_MS, LATE_MS
        )  # a successor needs that to drop us
        responsive = sum(each.silent_ms < patience_ms for each in self._replicas.values())
        if self._was_connected and responsive + 1 < record.minimum <= self._count_silent(patience_ms):
            return "this node's stream does not reach them"
        keeping_up = sum(each.keeps_up for each in self._replicas.values())
        has_bad_disk = keeping_up >= record.minimum and self._host.has_bad_disk()
        return BAD_DISK if has_bad_disk else ""

    def _pause_for_successor(self, record: ShardRecord) -> None:
        """Stop the stream. A replica that got more of it than the winner would need a full sync."""
        ctx = self._ctx
        if ctx.manual.active or ctx.now_ms < self._next_pause_ms:
            return
        for node, report in self._shard.reports.items():
            if report.status.is_willing and node in record.in_sync and node in ctx.state.members:
                self._next_pause_ms = ctx.now_ms + YIELD_PAUSE_PERIOD_MS
                self._manual.pause(ctx.state.members[node], YIELD_PAUSE_MS)
                return

    # changing the record

    def _wanted(self, record: ShardRecord) -> ShardRecord:
        ctx = self._ctx
        settings, have_leases_ended = ctx.settings, ctx.now_ms > self._leases_end_ms
        is_moving = bool(record.moves or self.moves.moving)  # the other shard relies on our record
        if self._is_retiring or not (
            settings.minimum_copies or is_moving or self._host.has_undecided_parts()
        ):
            return record.retired()
        wanted = self.moves.wanted(record)._replace(history=ctx.host.history())
        if not record.history:
            wanted = wanted._replace(start_offset=self._ctx.host.data_offset())
        copies = {**dict(record.copies), ctx.me.node_id: self._shard.copy_id}
        for node, progress in self._replicas.items():
            if progress.join and self._has_joined(record, node, progress.join):
                copies[node] = progress.join[0]
        sound = {node: copy_id for node, copy_id in copies.items() if self._is_sound(node)}
        size = sum(each.shard_id == record.shard for each in ctx.state.members.values())
        kept = min(record.minimum, settings.minimum_of(size))
        minimum = max(kept, settings.minimum_of(len(sound))) or record.minimum
        wanted = wanted._replace(minimum=minimum)
        if not record.is_active and len(copies) < minimum:
            return wanted
        if not have_leases_ended and record.is_active:
            ctx.decisions["earlier lease awaited"] += sound != copies
        elif self._may_spare_slow(wanted, sound):
            copies = {node: copy_id for node, copy_id in sound.items() if node not in self.slow}
        elif len(sound) >= minimum:
            copies = sound
        # A floor would keep the replicas from taking over, which they may if they can write without us.
        elif self._host.has_held_reads() and self._count_silent(1) < minimum:
            wanted = wanted._replace(floor=DataPosition(record.epoch, self._ctx.host.data_offset()))
        return wanted.with_copies(copies)

    def _change(self, led: ShardRecord, found: ShardRecord) -> ShardRecord:
        if not (self._ctx.is_leader and found.has_same_leader(led)) or found.is_retired:
            self._ctx.decisions["replaced primary stopped"] += 1
            return found
        wanted = self._wanted(found)
        self._is_retiring = wanted.is_retired
        self._proposed |= wanted.in_sync
        for node in (found.in_sync - wanted.in_sync) & self._replicas.keys():
            self._delay_rejoin(node)
        return wanted

    def _delay_rejoin(self, node: NodeId) -> None:
        """Each time that a slow replica is dropped, writes have paused. So it stays out for longer."""
        now_ms, progress = self._ctx.now_ms, self._replicas[node]
        is_repeated = now_ms - progress.dropped_ms < progress.rejoin_pause_ms + REJOIN_MS_MAX
        doubled_ms = min(max(2 * progress.rejoin_pause_ms, REJOIN_MS), REJOIN_MS_MAX)
        is_slow = self._linked.get(node, -1) >= 0
        progress.dropped_ms, progress.rejoin_pause_ms = now_ms, doubled_ms if is_repeated and is_slow else 0

    def _chosen(self, _record: ShardRecord, _leases_end_ms: int) -> None:
        self._proposed, self._changed_ms = frozenset(), self._ctx.now_ms
        self._due_ms = min(self._due_ms, self._changed_ms + EAGER_LOOK_MS)
