"""Whether this node may serve: the cluster's state as CLUSTER INFO and redirects show it.

The state is down, and clients are refused, when (in order of precedence):
- another node has our id (`gossip.bus.duplicate_ids`);
- this node was paused or restarted, and a majority has not confirmed it (`gossip.fencing.confirmation`);
- this node is a primary, but not the one that its shard's record names (`gossip.durable`), unless a manual
  failover has paused its clients: they wait for the winner's claim, and are then redirected;
- most of the voters (`gossip.voters`) cannot be reached: we may be the ones cut off, and the majority may
  elect replacements for us;
- slots are not covered, or their owner has failed, and full coverage is required.

A refused connection or a dark machine (`gossip.bus.silence`) brings a verdict long before the node timeout.
That serves to replace a primary sooner, and must stop nobody else. So a failed owner's slots count as covered
until we have waited for it for the node timeout. And a primary with slots stops early only if it can be
replaced: it has replicas, and the voters that it has lost are a majority.

A primary that serves slots also counts silence as unreachability: it stops as soon as it has not heard from a
majority for the node timeout. Suspicion alone comes up to half a timeout later, because it is counted from
a PING, and a member that has just answered gets its next PING only after half the timeout. The majority
counts the same way on its own links. So one side of a partition may be early and the other late, and the old
primary and its successor would both accept writes (as in Redis). Silence is counted from the start of the
partition at the latest, and the other side cannot suspect us until a timeout after that. So a primary that
is cut off has stopped before its successor is elected. The writes it acknowledged until then are still lost,
as replication is asynchronous. Only a voter's own messages end its silence, not gossip about it, so we ping
the silent in good time (`gossip.bus.heartbeats`).

The time left until then is the primary's *lease*, whether it votes or not. When the voters change, it keeps
that lease, and so serves on while it pings the new ones. `gossip.voting.voter_change` waits for that.

A primary that loses the majority may only have been busy, or the network may have paused. So at first it
*holds* its clients' requests, and refuses them only once they have waited for HOLD_MS. No successor could
have served them much sooner. If the majority is back by then, they wait on until the primary serves.

A primary waits before it reports ok again. After being in a minority it waits for the node timeout, clamped
to 0.5 to 5 s, so that it can learn whether it was replaced. It skips that wait if it had been in the minority
since it started, because a majority has then just confirmed it. A primary restarted with slots waits
WRITABLE_DELAY_MS, and for replicas that may have more data (`gossip.elections.succession`,
`gossip.fencing.data_loss`). A node that never owned slots has nothing to be wrong about and does not wait, so
a new cluster is up as soon as it is complete. A promoted replica does not wait either, since a majority has
just elected it. A complete roll call ends these delays (`gossip.fencing.confirmation`).

Source: `cluster-require-full-coverage`; the Redis cluster specification, "Availability".
"""

from enum import Enum

from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.heartbeats import PERIOD_MS, Heartbeats
from gossip.bus.sender import Sender
from gossip.bus.silence import VOTERS_MS, Silence
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.elections.succession import Succession
from gossip.fencing.confirmation import RejoinConfirmation
from gossip.fencing.data_loss import DataLoss
from gossip.member import Member
from gossip.messages import NodeId
from gossip.slots import SlotSet

ALL_SLOTS = SlotSet.all()
WRITABLE_DELAY_MS = 2_000
# A quorum check later than this means that we were stalled, and have not yet read what others sent.
LATE_MS = 20
REACH_OUT_FRACTION = 4
"""A primary pings others when only the node timeout divided by this is left until it loses the majority."""
AHEAD_FRACTION = 8
"""It then pings enough of them to gain the node timeout divided by this."""
REACH_OUT_AGAIN_MS = 100
HOLD_MS = VOTERS_MS


class DownReason(Enum):
    """Why the cluster's state is not ok, for the log and for people."""

    NOT = "ok"
    DISPUTED = "another node has this node's ID"
    PAUSED = "this node was paused and is waiting to be confirmed by a majority of masters"
    REJOINING = "this node restarted and is waiting to learn the current configuration"
    EMPTY = "this node restarted, and its replicas may have newer data"
    UNELECTED = "this node restarted or was replaced, and its durable shard has not elected it"
    UNCOVERED = "not all slots are served"
    MINORITY = "most masters cannot be reached"


class Health:
    """Decides whether this node may serve.

    `down` is the current verdict; `Context.ok` is the same as a boolean. While the node `holds`, it is down,
    but its clients' requests are to wait.
    """

    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        silence: Silence,
        confirmation: RejoinConfirmation,
        data_loss: DataLoss,
        succession: Succession,
        copies: DuplicateIds,
        heartbeats: Heartbeats,
    ) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._silence = silence
        self._heartbeats = heartbeats
        self._copies = copies
        self._confirmation = confirmation
        self._data_loss = data_loss
        self._succession = succession
        self._writable_ms = ctx.now_ms + WRITABLE_DELAY_MS if ctx.me.slots else ctx.now_ms
        self._in_minority = False
        self._was_confirming = False
        self._was_refused = False  # as a copy, since the last roll call
        self._was_away = bool(ctx.me.slots)  # since we last served
        self._minority_ms: int | None = None
        self._quorum_due_ms = 0
        self._majority_ms = 0  # when we had last heard from a majority, as of `_is_minority`
        self._kept_ms = 0  # the same for the voters of earlier stages
        self._held_ms = 0
        self.holds = False
        self.down = DownReason.REJOINING if ctx.me.slots else DownReason.UNCOVERED

    def update(self) -> None:
        """Re-evaluate the state; called when anything it depends on has changed or a delay has ended."""
        ctx = self._ctx
        down = self._judge()
        if ctx.me.owns_slots:
            self._await_silence()
        if ctx.me.is_replica:
            # A promoted replica has been elected by a majority, so it need not wait.
            self._writable_ms, self._minority_ms = ctx.now_ms, None
        if down is DownReason.NOT and not ctx.ok and ctx.me.is_primary:
            ready_ms = self._ready_ms()
            if ctx.now_ms < ready_ms:
                ctx.timers.by(TimedTask.HEALTH, ready_ms)
                down = DownReason.REJOINING
        if down is DownReason.NOT and not ctx.is_recorded and self._data_loss.holds():
            down = DownReason.EMPTY
        if down is DownReason.NOT and self._succession.holds():
            down = DownReason.REJOINING
        holds = self._may_hold(down)
        if (down, holds) != (self.down, self.holds):
            self.down, self.holds = down, holds
            ctx.routes_changed = True
        ok = down is DownReason.NOT
        if ok != ctx.ok:
            if ctx.state.leaving and not ctx.served_ms:
                # Migrations from before our start are over: slots not claimed by now stay here.
                ctx.state.leaving.clear()
                ctx.save()
            if ctx.me.is_primary and down is not DownReason.PAUSED:
                ctx.served_ms = ctx.now_ms
            ctx.ok = ok
            if ok and self._was_away and ctx.me.owns_slots:
                self._confirmation.end_roll_call()
                self._outgoing.broadcast_pong()  # a verdict on us ends with this news
            self._was_away &= not ok
            level = LogLevel.NOTICE if ok else LogLevel.WARNING
            ctx.log(level, f"Cluster state changed: {'ok' if ok else 'fail'}")

    def _may_hold(self, down: DownReason) -> bool:
        ctx = self._ctx
        if not ctx.me.owns_slots or self._confirmation.active:
            return False
        if down is not DownReason.MINORITY:
            return self.holds and down is DownReason.REJOINING
        if ctx.ok:
            self._held_ms = 0
        return (ctx.ok or self.holds) and self._held_ms < HOLD_MS

    def _count_hold(self) -> None:
        """Counts looks, so our stalls do not count. Nor does time without clients, who may be cut off too."""
        ctx = self._ctx
        is_old = ctx.now_ms >= ctx.served_ms + ctx.settings.node_timeout_ms
        if is_old or ctx.host.has_waiting_clients() or ctx.host.has_pending_writes():
            self._held_ms += REACH_OUT_AGAIN_MS
            ctx.recheck_wanted |= self._held_ms >= HOLD_MS

    def _judge(self) -> DownReason:
        ctx = self._ctx
        in_minority = self._is_minority()
        confirming, self._was_confirming = self._was_confirming, self._confirmation.active
        if (in_minority or self._in_minority) and not (confirming or self._confirmation.active):
            self._minority_ms = ctx.now_ms
            if ctx.ok:
                self._confirmation.lost_majority()
            elif not in_minority and ctx.me.owns_slots:
                self._confirmation.ask()
        self._in_minority = in_minority
        self._was_away |= in_minority or self._confirmation.active
        if self._copies.disputed:
            if self._copies.original:
                self._minority_ms, self._was_refused = ctx.now_ms, True  # we may have been replaced
            return DownReason.DISPUTED
        if self._was_refused and self._copies.may_feed:
            self._was_refused = False
            if ctx.me.owns_slots and not ctx.ok:
                self._confirmation.ask()
        if self._confirmation.active:
            return DownReason.PAUSED if self._confirmation.paused else DownReason.REJOINING
        if in_minority:
            return DownReason.MINORITY
        if ctx.awaits_election and not (ctx.ok and ctx.manual.paused):
            return DownReason.UNELECTED
        if ctx.settings.require_full_coverage and not self._is_covered():
            return DownReason.UNCOVERED
        if not ctx.state.size:
            return DownReason.UNCOVERED
        return DownReason.NOT

    def rejoin(self) -> None:
        """Ask a majority before serving, since we turn out to be a primary with slots."""
        self._ctx.ok = False
        self._writable_ms = self._ctx.now_ms + WRITABLE_DELAY_MS
        self._confirmation.begin(paused=False)

    @property
    def in_touch(self) -> bool:
        """Whether we have been in the majority long enough to know if we had been replaced."""
        away = self._in_minority or self._confirmation.active
        return not away and self._ctx.now_ms >= self._ready_ms()

    def heard(self, sender: Member) -> None:
        """Called for any message from a member."""
        if (self._in_minority and sender.votes) or (sender.failed and self.down is DownReason.UNCOVERED):
            self._ctx.recheck_wanted = True

    def look_ahead(self) -> None:
        """Put off a check that is due before the next heartbeat, if we have heard enough since it was set."""
        is_near = self._ctx.now_ms < self._quorum_due_ms < self._ctx.now_ms + PERIOD_MS
        if is_near and self._ctx.me.owns_slots and not (self._in_minority or self._is_minority()):
            self._await_silence()

    def watch_quorum(self) -> None:
        """Check that we still hear from a majority; called when it may have been silent for too long."""
        ctx = self._ctx
        if not ctx.me.owns_slots:
            return
        if self.holds:
            self._count_hold()
        in_minority = self._is_minority()
        if in_minority or ctx.now_ms >= self._majority_ms + self._patience_ms:
            ahead_ms = ctx.settings.node_timeout_ms // AHEAD_FRACTION
            self._heartbeats.keep_in_touch(ctx.now_ms - self._patience_ms + ahead_ms)
        if in_minority == self._in_minority:
            self._await_silence()
        elif in_minority and ctx.now_ms - self._quorum_due_ms > LATE_MS:
            # We were stalled ourselves: first read what the others sent meanwhile.
            self._look_again(ctx.now_ms + LATE_MS)
        else:
            ctx.recheck_wanted = True

    def _await_silence(self) -> None:
        """Schedule the next check: to ping the silent, or for when we would lose the majority."""
        ctx = self._ctx
        if ctx.state.is_majority_with_us(()):
            return
        again_ms = ctx.now_ms + REACH_OUT_AGAIN_MS
        if ctx.now_ms < self._quorum_due_ms < again_ms:
            again_ms = self._quorum_due_ms  # frequent updates must not put it off
        if self._in_minority:
            self._look_again(again_ms)
        else:
            reach_out_ms = max(self._majority_ms + self._patience_ms, again_ms)
            self._look_again(min(reach_out_ms, self._majority_ms + self.lease_ms))

    def _look_again(self, due_ms: int) -> None:
        self._quorum_due_ms = max(due_ms, self._ctx.now_ms + 1)
        self._ctx.timers.at(TimedTask.QUORUM, self._quorum_due_ms)

    @property
    def lease_ms(self) -> int:
        """The silence allowed: healthy members answer within half the node timeout, or the PING interval."""
        settings = self._ctx.settings
        return max(settings.node_timeout_ms, settings.heartbeat_ms + settings.node_timeout_ms // 2)

    @property
    def _patience_ms(self) -> int:
        """The silence after which we ping."""
        return self.lease_ms - self._ctx.settings.node_timeout_ms // REACH_OUT_FRACTION

    def _is_minority(self) -> bool:
        ctx = self._ctx
        lost = [voter for voter in ctx.state.voters() if voter.pfail or voter.failed]
        if not ctx.me.owns_slots:
            return ctx.state.is_alone_without(lost)
        if lost and ctx.me.replicas and ctx.state.is_majority([voter.node_id for voter in lost]):
            return True
        self._majority_ms = max(self._heard_majority_ms(), self._kept_ms)
        return self._silence.is_cut_off() or self._majority_ms <= ctx.now_ms - self.lease_ms

    def _heard_majority_ms(self) -> int:
        """The latest time since which we have heard from a majority of the present stage."""
        return min(map(self._heard_ms, self._ctx.state.voter_set.sets))

    def _heard_ms(self, voters: frozenset[NodeId]) -> int:
        now_ms, state = self._ctx.now_ms, self._ctx.state
        # A voter that has just died still counts here: we may not have heard from all the others lately.
        heard_ms = [
            now_ms if each.myself else each.data_received_ms or (0 if voters else each.created_ms)
            for each in state.members_of(voters)
        ]
        quorum = state.quorum_of(voters)
        return sorted(heard_ms)[-quorum] if len(heard_ms) >= quorum else 0

    def keep_lease(self) -> None:
        """Keep the lease that we have until it ends; call this before the voter set changes."""
        if self._ctx.me.owns_slots:
            self._kept_ms = max(self._heard_majority_ms(), self._kept_ms)

    def relies_on_kept_lease(self) -> bool:
        """Whether we may serve for longer than the voters of the present stage allow."""
        return self._kept_ms > max(self._heard_majority_ms(), self._ctx.now_ms - self.lease_ms)

    def _is_covered(self) -> bool:
        ctx = self._ctx
        if missed_ms := [_missed_since_ms(each) for each in ctx.state.slot_owners() if each.failed]:
            lapse_ms = min(missed_ms) + ctx.settings.node_timeout_ms
            if ctx.now_ms >= lapse_ms:
                return False
            ctx.timers.by(TimedTask.HEALTH, lapse_ms)
        return ctx.state.assigned == ALL_SLOTS

    def _ready_ms(self) -> int:
        """The earliest time at which a primary may become ok again."""
        if self._confirmation.roll_call_ms >= (self._minority_ms or 1):
            return 0
        if self._minority_ms is None:
            return self._writable_ms
        return max(self._writable_ms, self._minority_ms + self._ctx.settings.rejoin_delay_ms)


def _missed_since_ms(failed: Member) -> int:
    """When we began to wait for it. Its last message may be much older, since healthy members say little."""
    return max(failed.data_received_ms, min(failed.ping_sent_ms or failed.failed_ms, failed.failed_ms))
