"""Elections in a shard with a record: an eligible node writes itself into it, with a new epoch.

Every node but the leader is a possible candidate, also a primary that has restarted. An election leaves the
in-sync nodes as they are. So a winner that nobody hears confirms nothing, and the next one replaces it.

When to stand is a matter of availability only. A node stands when the recorded primary

- says that it does not lead, asks to be replaced, or was reset;
- is lost to this node and to a majority of the voters; or
- is lost to so many replicas that they can write without it, and it cannot write without them.

A node that relies on others' reports, or wants to retire a reservation, first *closes the stream*: it records
a new epoch without a leader. Nodes that know this value acknowledge nothing, so their reports are final.

FORCE and TAKEOVER elect a node that is not eligible too. It is then the only one in sync.
"""

from collections.abc import Callable
from functools import partial

from gossip.bus.sender import Sender
from gossip.context import Context, ManualFailoverState, TimedTask
from gossip.durable.eligibility import Hindrance, hindrance, rank
from gossip.durable.proposer import Proposer
from gossip.durable.shard import OwnShard
from gossip.durable.stand_in import HandBack, needs_stand_in
from gossip.effects import AdoptMinimum, LogLevel, StartHistory
from gossip.elections.failover import RoleChanges
from gossip.epochs import Epochs
from gossip.member import Member, lineage_from
from gossip.messages import NodeId, NodeStatus, RecordMessage, RecordStep
from gossip.records import DurableHost, ShardRecord
from gossip.settings import StreamState

PING_AFTER_MS_MIN = 300
PINGS_PER_TIMEOUT = 15
"""A silent primary is pinged this often, so that it is suspected soon after the node timeout."""
POLL_MS = 100
POSITIONS_WAIT_MS = 200
RANK_DELAY_MS = 200
HESITATION_MS = 200
"""A live leader may be about to recover, as when a partition has just healed."""
QUIET_MS = 1_000


class RecordCandidate:
    """`on_elected` gets the time at which all earlier leases have ended."""

    def __init__(
        self,
        ctx: Context,
        *,
        host: DurableHost,
        outgoing: Sender,
        shard: OwnShard,
        proposer: Proposer,
        epochs: Epochs,
        roles: RoleChanges,
        hand_back: HandBack,
        on_elected: Callable[[int], None],
    ) -> None:
        self._ctx = ctx
        self._host = host
        self._outgoing = outgoing
        self._shard = shard
        self._proposer = proposer
        self._epochs = epochs
        self._roles = roles
        self._hand_back = hand_back
        self._on_elected = on_elected
        self._polled_ms = self._closed_epoch = 0
        self._proposal: ShardRecord | None = None
        self.reset()

    def reset(self) -> None:
        """Forget a vacancy that has ended."""
        self.hindrance: Hindrance | None = None
        self._logged: Hindrance | None = None
        self._vacancy: tuple[int, int] | None = None  # the record's epoch, and since when it lacks a leader
        self._step_back()
        self._voters: dict[NodeId, tuple[int, bool]] = {}  # when each answered, and if it lost the primary

    def _step_back(self) -> None:
        self._ready_since_ms = self._ranked_since_ms = 0
        self._ctx.routes_changed |= self._shard.holds_position
        self._shard.holds_position = False

    @property
    def has_vacancy(self) -> bool:
        return self._vacancy is not None

    def answered(self, voter: Member, reply: RecordMessage) -> None:
        if self._vacancy is not None and reply.number == self._vacancy[0]:
            self._voters[voter.node_id] = self._ctx.now_ms, reply.agrees

    def proceed(self, record: ShardRecord) -> None:
        ctx = self._ctx
        self._attend_to_primary(record)
        is_vacant = self._is_ordered or self._is_vacant(record)
        if self._vacancy is not None and not (is_vacant and self._vacancy[0] == record.epoch):
            self.reset()
        if is_vacant and self._vacancy is None:
            self._vacancy, self._polled_ms = (record.epoch, ctx.now_ms), 0
        is_settled = not is_vacant and self._shard.is_intact(record) and ctx.host.stream() is StreamState.UP
        period_ms = ctx.settings.node_timeout_ms if is_settled else POLL_MS  # nobody repeats a retirement
        if ctx.now_ms >= self._polled_ms + period_ms:
            self._polled_ms = ctx.now_ms
            self._shard.poll(self._shard.peers())
            if is_vacant:
                self._shard.ask_voters(RecordStep.INQUIRE, record.epoch, record)
        ctx.timers.by(TimedTask.RECORD, self._polled_ms + period_ms)
        if is_vacant:
            self._stand(record)

    def _attend_to_primary(self, record: ShardRecord) -> None:
        """Ping the recorded primary when it is silent, and follow it where no claim makes us do so."""
        ctx, primary, mine = (
            self._ctx,
            self._ctx.state.members.get(record.primary),
            self._ctx.state.my_primary,
        )
        silence_ms = max(ctx.settings.node_timeout_ms // PINGS_PER_TIMEOUT, PING_AFTER_MS_MIN)
        due_ms = ctx.now_ms + silence_ms
        if primary is not None and not primary.myself:
            if ctx.now_ms < primary.data_received_ms + silence_ms:
                due_ms = primary.data_received_ms + silence_ms
            elif not primary.ping_sent_ms:
                self._outgoing.ping(primary.link, brief=True)
            if primary is not mine and primary.is_primary and primary.shard_id == record.shard:
                has_claimed = primary.config_epoch >= record.epoch and (
                    primary.slots or not (mine and mine.slots)
                )
                if has_claimed and not ctx.me.slots:
                    self._roles.follow(primary)
            elif primary.shard_id != record.shard and primary.primary and self._is_left_behind(record):
                self._roles.follow(primary.primary)
        ctx.timers.by(TimedTask.RECORD, due_ms)

    def _is_left_behind(self, record: ShardRecord) -> bool:
        """Whether we are a replaced primary without slots. Its keys are stale, whatever claims say."""
        me = self._ctx.me
        return me.is_primary and not me.slots and me.node_id not in record.in_sync

    @property
    def _is_ordered(self) -> bool:
        return self._ctx.manual.may_ask or self._ctx.is_taking_over

    @property
    def _may_lose(self) -> bool:
        return self._ctx.is_taking_over or (self._ctx.manual.may_lose and self._ctx.host.has_data())

    def _is_vacant(self, record: ShardRecord) -> bool:
        """Whether the shard may need an election. As in Redis, a primary without slots may stay away."""
        if self._has_resigned(record):
            return True
        mine = self._ctx.state.my_primary
        return (
            mine is not None
            and (mine.myself or self._ctx.has_slots_at_stake)
            and self._shard.has_lost_primary(record)
        )

    def _has_resigned(self, record: ShardRecord) -> bool:
        ctx, primary = self._ctx, self._ctx.state.members.get(record.primary)
        if primary is None or primary.myself:
            return primary is not None
        if self._was_reset(primary, record):
            return True
        status = self._shard.statuses(record).get(record.primary)
        if status is None:
            return False
        if not status.copy_id:  # it has left the shard; if we are its replica, we will too
            return primary is not ctx.me.primary
        return not status.is_leader or (status.is_yielding and not self._host.has_bad_disk())

    def _was_reset(self, primary: Member, record: ShardRecord) -> bool:
        """Whether it runs as an empty primary of another shard. It then answers strangers' PINGs only."""
        shard = primary.said and primary.said.shard_id
        has_left = primary.is_primary and not primary.pfail and shard not in (None, record.shard)
        return has_left and not primary.slots - self._ctx.state.unclaimed

    def _statuses(self, record: ShardRecord) -> dict[NodeId, NodeStatus]:
        """The reports and our own status. A node that was forgotten has no data."""
        forgotten = record.in_sync - self._ctx.state.members.keys() if self._has_waited else ()
        own = {self._ctx.me.node_id: self._shard.status()}
        return dict.fromkeys(forgotten, NodeStatus()) | self._shard.statuses(record) | own

    @property
    def _has_waited(self) -> bool:
        ctx = self._ctx
        return self._vacancy is not None and ctx.now_ms >= self._vacancy[1] + ctx.settings.node_timeout_ms

    def _lacks_data(self, record: ShardRecord) -> Hindrance | None:
        return hindrance(record, self._ctx.me.node_id, self._statuses(record), has_waited=self._has_waited)

    def _is_reluctant(self, record: ShardRecord) -> bool:
        ctx = self._ctx
        return record.is_active and ctx.settings.replica_no_failover and record.primary != ctx.me.node_id

    def _hindrance(self, record: ShardRecord) -> Hindrance | None:
        ctx = self._ctx
        if record.is_active and not self._may_lose and (lack := self._lacks_data(record)):
            return lack
        if self._is_ordered:
            return None
        if self._is_reluctant(record) and not needs_stand_in(record, self._statuses(record)):
            return Hindrance.NO_FAILOVER
        since_ms = self._shard.fresh_since_ms
        voters = {node: has_lost for node, (at_ms, has_lost) in self._voters.items() if at_ms >= since_ms}
        if not ctx.state.is_majority(voters):
            return Hindrance.NO_MAJORITY
        if self._has_resigned(record) or ctx.state.is_majority([node for node in voters if voters[node]]):
            return None
        lost = [each.has_lost_primary for each in self._statuses(record).values() if each.copy_id]
        return None if lost.count(False) + 1 < record.minimum <= lost.count(True) else Hindrance.PRIMARY_ALIVE

    def _stand(self, record: ShardRecord) -> None:
        ctx, before, self.hindrance = self._ctx, self.hindrance, self._hindrance(record)
        assert self._vacancy is not None
        if self.hindrance is not None:
            self._step_back()
            ctx.decisions[self.hindrance.name.lower().replace("_", " ")] += self.hindrance is not before
            if self.hindrance is not self._logged and ctx.now_ms >= self._vacancy[1] + QUIET_MS:
                self._logged = self.hindrance
                ctx.log(LogLevel.NOTICE, f"Currently unable to failover: {self.hindrance.value}")
            return
        self._ready_since_ms = self._ready_since_ms or ctx.now_ms
        due_ms = ctx.now_ms if self._is_ordered else self._await_turn(record)
        if ctx.now_ms < due_ms:
            ctx.timers.by(TimedTask.RECORD, due_ms)
        else:
            self._proposer.propose(partial(self._elect, record), self._chosen)

    def _await_turn(self, record: ShardRecord) -> int:
        """Returns when to stand. Siblings stop their streams first, or a loser could get ahead of the winner.

        A yielding leader stops its own: it yields only to replicas that keep up.
        """
        ctx, statuses = self._ctx, self._statuses(record)
        is_yielding = any(each.is_yielding for each in statuses.values())
        siblings = record.in_sync - {record.primary}
        live = [each for each in self._shard.peers() if each.node_id in siblings and not each.unreachable]
        if live and not (is_yielding or self._ranked_since_ms):
            if not self._shard.holds_position:
                self._shard.holds_position = ctx.routes_changed = True
                self._shard.poll(live)
            may_grow = any(
                each.node_id not in statuses or statuses[each.node_id].is_following for each in live
            )
            if may_grow and ctx.now_ms < self._ready_since_ms + POSITIONS_WAIT_MS:
                return self._ready_since_ms + POSITIONS_WAIT_MS
        self._ranked_since_ms = self._ranked_since_ms or ctx.now_ms
        delay_ms = rank(record, ctx.me.node_id, statuses) * max(RANK_DELAY_MS, self._proposer.patience_ms)
        return self._ranked_since_ms + delay_ms + HESITATION_MS * is_yielding

    def _elect(self, judged: ShardRecord, found: ShardRecord) -> ShardRecord:
        ctx, me = self._ctx, self._ctx.me.node_id
        self._proposal = None
        if not found.has_same_content(judged) or self._vacancy is None or self._hindrance(found):
            ctx.decisions["outdated candidate stopped"] += 1
            return found
        if not (found.is_active or found.history):
            return found.retired()
        ctx.state.current_epoch = max(ctx.state.greatest_epoch(), found.epoch)
        epoch = self._epochs.next_for_election()
        closed = found._replace(epoch=epoch, history=0, start_offset=0)
        needs_no_reports = found.primary == me or self._shard.is_intact(found) or self._may_lose
        if found.history and not (found.is_active and needs_no_reports):
            ctx.decisions["stream closed first"] += 1
            self._closed_epoch = epoch
            return closed
        ctx.log(LogLevel.NOTICE, f"Starting a failover election for epoch {epoch}.")
        if found.primary != me:
            self._hand_back.owed_to = (
                found.primary if self._is_reluctant(found) and not self._is_ordered else ""
            )
        others = {} if self._lacks_data(found) else dict(found.copies)
        floor = min(found.floor, self._shard.position())
        elected = closed._replace(primary=me, floor=floor)
        self._proposal = elected.with_copies({**others, me: self._shard.copy_id})
        return self._proposal

    def _chosen(self, record: ShardRecord, leases_end_ms: int) -> None:
        ctx, mine = self._ctx, self._ctx.state.my_primary
        if self._vacancy is not None and record.epoch == self._closed_epoch:
            self._vacancy = record.epoch, self._vacancy[1]  # the same vacancy goes on
        if self._proposal is None or mine is None:
            return
        if not (self._host.is_usable() or self._may_lose):
            return  # a full sync from the old primary has begun meanwhile
        ctx.log(LogLevel.NOTICE, "Failover election won: I'm the new master.")
        if not ctx.epoch_held:
            ctx.me.config_epoch = record.epoch if record.epoch > mine.config_epoch else self._epochs.next()
            ctx.log(LogLevel.NOTICE, f"configEpoch set to {ctx.me.config_epoch} after successful failover")
        ctx.decisions["stand-in elected"] += bool(self._hand_back.owed_to)
        self._on_elected(leases_end_ms)
        if ctx.settings.minimum_of(2 * record.minimum) < record.minimum:  # too low in a shard of any size
            ctx.decisions["minimum inherited"] += 1
            ctx.local.append(AdoptMinimum(record.minimum))
        if mine.myself:
            ctx.me.unproven, ctx.me.lineage = False, lineage_from(ctx.run + ctx.now_ms)
            if ctx.manual.may_ask:  # FORCE holds for one election
                ctx.manual = ManualFailoverState()
            ctx.local.append(StartHistory())
            self._outgoing.broadcast_pong()
        else:
            self._roles.promote()
        self.reset()
