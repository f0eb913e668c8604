"""A failover, from the leader election until the last replica follows the new primary.

    wait_start           we ask for votes
    select_slave         we lead; the replicas report their offsets, and we choose the best
    send_slaveof_noone   we tell it to become a primary
    wait_promotion       it reports that it is one: from here on the new configuration applies everywhere
    reconf_slaves        we tell the other replicas to follow it, `parallel-syncs` at a time

Clients are sent to the new primary as soon as it is promoted, not when the last replica follows it. If the
leader dies before that, nothing has changed, and another sentinel starts again. If it dies later, some
replicas are left misconfigured, and any sentinel fixes them (`gossip.sentinel.reconfiguration`).

*In an operator's failover* the primary is healthy. We send it FAILOVER, which pauses writes until the
replica has all of them, so nothing is lost. If the primary refuses, the replica is promoted as if the primary
were dead, but only if its link is up. We still ask for votes, to make sure that no other sentinel leads in
this epoch. If no majority can be reached, the operator's command is enough.
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.discovery import Discovery
from gossip.sentinel.effects import Crash, Follow, HandOver, Level, SaveRole
from gossip.sentinel.election import Election
from gossip.sentinel.links import InstanceLinks
from gossip.sentinel.model import (
    Failover,
    FailoverStep,
    Instance,
    Master,
    Reconfiguration,
    Replica,
    Role,
    SimulatedFailure,
)
from gossip.sentinel.replica_selection import choose

ELECTION_MS = 1_000
"""A live sentinel answers at once; without a majority by then we try again in another epoch."""
ORDERED_ELECTION_MS = 500
OFFSETS_WAIT_MS = 100
HAND_OVER_MS = 2_000
_RETRY_MS = 100
_LEADER_IS_GONE_MS = 50
_EPOCHS_APART = 1_000


class Failovers:
    def __init__(
        self, ctx: SentinelContext, links: InstanceLinks, discovery: Discovery, election: Election
    ) -> None:
        self._ctx = ctx
        self._links = links
        self._discovery = discovery
        self._election = election

    def look(self, master: Master) -> None:
        """Take whatever step is due."""
        if self._ctx.tilt_ms:
            return
        if master.failover is None and master.odown_ms:
            self._begin_when_due(master)
        before = None
        while (failover := master.failover) is not None and failover.step is not before:
            before = failover.step
            match before:
                case FailoverStep.WAIT_START:
                    self._await_votes(master, failover)
                case FailoverStep.SELECT_SLAVE:
                    self._select(master, failover)
                case FailoverStep.SEND_SLAVEOF_NOONE:
                    self._promote(master, failover)
                case FailoverStep.WAIT_PROMOTION:
                    self._await_promotion(master, failover)
                case FailoverStep.RECONF_SLAVES:
                    self._reconfigure(master, failover)

    # the beginning

    def _begin_when_due(self, master: Master) -> None:
        ctx = self._ctx
        if master.waits_for:
            leader = master.peers.get(master.waits_for)
            if leader is None or leader.is_down or leader.link.dead:
                master.waits_for = ""
                master.not_before_ms = min(master.not_before_ms, ctx.now_ms + _LEADER_IS_GONE_MS)
        if not master.not_before_ms:
            master.not_before_ms = ctx.now_ms + self._election.turn_ms(master)
            for replica in master.replicas.values():
                self._links.ask_info(replica.link)
        if ctx.now_ms < master.not_before_ms:
            ctx.timers.by(master, master.not_before_ms)
        elif master.lacks_replica and choose(ctx.state, master, ctx.now_ms) is None:
            ctx.timers.by(master, ctx.now_ms + ctx.state.periods.ping_period)
        else:
            self.begin(master, ordered=False)

    def begin(self, master: Master, *, ordered: bool) -> None:
        """Stand for leader: take the next epoch and ask for votes."""
        ctx = self._ctx
        ctx.state.current_epoch += 1
        epoch = ctx.state.current_epoch
        ctx.save()
        ctx.event(Level.WARNING, "+new-epoch", str(epoch))
        ctx.event(Level.WARNING, "+try-failover", master)
        master.waits_for = ""
        master.failover = Failover(epoch, ctx.now_ms, ctx.now_ms, ordered)
        self._election.stand(master, master.failover)
        ctx.look_at(master)

    def _await_votes(self, master: Master, failover: Failover) -> None:
        ctx = self._ctx
        patience_ms = ORDERED_ELECTION_MS if failover.ordered else ELECTION_MS
        is_late = ctx.now_ms - failover.changed_ms >= patience_ms
        is_lost = self._election.is_lost(master, failover.epoch)
        if self._election.is_won(master, failover.epoch):
            self._lead(master, failover)
        elif failover.ordered and is_late and not is_lost:
            # Nobody voted. A large random step avoids an epoch used on the other side of a partition.
            ctx.state.current_epoch += 1 + ctx.rng.randrange(_EPOCHS_APART)
            failover.epoch = ctx.state.current_epoch
            ctx.save()
            ctx.event(Level.WARNING, "+new-epoch", str(failover.epoch))
            self._lead(master, failover)
        elif is_late or is_lost:
            self._abort(master, "-failover-abort-not-elected", master)
            master.attempts += 1
            longest_ms = ctx.state.periods.election_timeout
            wait_ms = min(_RETRY_MS << min(master.attempts, 10), longest_ms)
            master.not_before_ms = ctx.now_ms + wait_ms // 2 + ctx.rng.randrange(wait_ms)
            ctx.look_at(master)
        else:
            ctx.timers.by(master, failover.changed_ms + patience_ms)

    def _lead(self, master: Master, failover: Failover) -> None:
        ctx = self._ctx
        master.attempts = 0
        master.led_epoch = failover.epoch
        ctx.event(Level.WARNING, "+elected-leader", master)
        if SimulatedFailure.CRASH_AFTER_ELECTION in ctx.state.simulated:
            ctx.local.append(Crash("after its election"))
        self._go_to(master, failover, FailoverStep.SELECT_SLAVE)

    # the new primary

    def _select(self, master: Master, failover: Failover) -> None:
        """Choose the replica. Offsets stop growing once the primary is dead, so fresh ones are final."""
        ctx = self._ctx
        due_ms = failover.changed_ms + OFFSETS_WAIT_MS
        if not failover.ordered and ctx.now_ms < due_ms and self._are_offsets_awaited(master):
            ctx.timers.by(master, due_ms)
            return
        replica = choose(ctx.state, master, ctx.now_ms, ordered=failover.ordered)
        if replica is None:
            self._abort(master, "-failover-abort-no-good-slave", master)
            master.lacks_replica = True
            master.not_before_ms = ctx.now_ms + ctx.state.periods.ping_period
            ctx.look_at(master)
            return
        master.lacks_replica = False
        ctx.event(Level.WARNING, "+selected-slave", replica)
        failover.promoted = replica
        self._go_to(master, failover, FailoverStep.SEND_SLAVEOF_NOONE, replica)

    def _are_offsets_awaited(self, master: Master) -> bool:
        """Whether a live replica has yet to report its offset since the primary went down."""
        return any(
            replica.link.info_pending and replica.info_ms < master.sdown_ms and not replica.is_down
            for replica in master.replicas.values()
        )

    def _promote(self, master: Master, failover: Failover) -> None:
        ctx = self._ctx
        replica = failover.promoted
        assert replica is not None
        if not replica.link.is_open:
            self._abort_when_late(master, failover)
            return
        if failover.ordered and master.link.is_open and not master.is_down:
            failover.handing_over = True
            ctx.network.append(HandOver(master.link.id, replica.address, HAND_OVER_MS))
        else:
            ctx.network.append(Follow(replica.link.id, None))
        self._links.ask_info(replica.link)
        self._go_to(master, failover, FailoverStep.WAIT_PROMOTION, replica)

    def handed_over(self, master: Master, refusal: str) -> None:
        """The primary's reply to FAILOVER; `refusal` is "" if it accepted."""
        ctx, failover = self._ctx, master.failover
        if not refusal or failover is None or not failover.handing_over or failover.promoted is None:
            return
        ctx.log(Level.WARNING, f"{master.name} refused a coordinated failover: {refusal}")
        failover.is_refused = True
        ctx.look_at(master)

    def _await_promotion(self, master: Master, failover: Failover) -> None:
        ctx = self._ctx
        replica = failover.promoted
        assert replica is not None
        if replica.role_reported is Role.MASTER and replica.info_ms >= failover.changed_ms:
            self._promoted(master, failover, replica)
            return
        if failover.handing_over and failover.is_refused and replica.info_ms >= failover.changed_ms:
            if not replica.link_up and master.role_reported is Role.MASTER:
                self._abort(master, "-failover-abort-no-good-slave", master)
                return
            failover.handing_over = False
            ctx.network.append(Follow(replica.link.id, None))
        ctx.look_at(replica.link)
        self._abort_when_late(master, failover)

    def _abort_when_late(self, master: Master, failover: Failover) -> None:
        limit_ms = master.settings.failover_timeout_ms
        if failover.handing_over:
            limit_ms = min(limit_ms, 2 * HAND_OVER_MS)
        due_ms = failover.changed_ms + limit_ms
        if self._ctx.now_ms >= due_ms:
            self._abort(master, "-failover-abort-slave-timeout", master)
            master.not_before_ms = self._ctx.now_ms + self._ctx.state.periods.ping_period
        else:
            self._ctx.timers.by(master, due_ms)

    def _promoted(self, master: Master, failover: Failover, replica: Replica) -> None:
        ctx = self._ctx
        master.config_epoch = failover.epoch
        ctx.save()
        ctx.event(Level.WARNING, "+promoted-slave", replica)
        if SimulatedFailure.CRASH_AFTER_PROMOTION in ctx.state.simulated:
            ctx.local.append(Crash("after the promotion"))
        self._go_to(master, failover, FailoverStep.RECONF_SLAVES)
        was_well = failover.handing_over
        if was_well:
            ctx.network.extend(SaveRole(link.id) for link in (replica.link, master.link) if link.is_open)
        self._discovery.switch(master, replica.address, leads=True)
        if not was_well:
            self._recall(master)

    def _recall(self, master: Master) -> None:
        """Send REPLICAOF to the old primary, which may only be paused. It reads its existing sockets before
        new clients, so the first thing it learns on resuming is that it is a replica.
        """
        for replica in master.replicas.values():
            if replica.was_master and replica.link.is_open:
                replica.ordered_ms = self._ctx.now_ms
                self._ctx.network.append(Follow(replica.link.id, master.address))

    # the other replicas

    def _reconfigure(self, master: Master, failover: Failover) -> None:
        ctx = self._ctx
        if master.is_down:  # the new primary has died, too
            self._end(master, failover)
            return
        others = [each for each in master.replicas.values() if not each.was_master]
        for replica in others:
            self._follow_up(master, replica)
        left = [
            each for each in others
            if each.reconfiguration is not Reconfiguration.DONE and not each.is_down and not each.link.dead
        ]  # fmt: skip
        is_late = ctx.now_ms - failover.changed_ms > master.settings.failover_timeout_ms
        if is_late and left:
            ctx.event(Level.WARNING, "+failover-end-for-timeout", master)
        busy = sum(each.reconfiguration is not Reconfiguration.NONE for each in left)
        for replica in left:
            if replica.reconfiguration is Reconfiguration.NONE and replica.link.is_open:
                if busy >= master.settings.parallel_syncs and not is_late:
                    break
                busy += 1
                self._redirect(master, replica)
        if not left or is_late:
            self._end(master, failover)
        else:
            ctx.timers.by(master, ctx.now_ms + ctx.state.periods.ping_period)

    def _follow_up(self, master: Master, replica: Replica) -> None:
        """Track the progress of a replica that was told to follow the new primary."""
        ctx = self._ctx
        follows = replica.role_reported is Role.REPLICA and replica.master_address == master.address
        if follows and replica.reconfiguration in (Reconfiguration.NONE, Reconfiguration.SENT):
            replica.reconfiguration = Reconfiguration.IN_PROGRESS
            ctx.event(Level.NOTICE, "+slave-reconf-inprog", replica)
        if follows and replica.link_up and replica.reconfiguration is Reconfiguration.IN_PROGRESS:
            replica.reconfiguration = Reconfiguration.DONE
            ctx.event(Level.NOTICE, "+slave-reconf-done", replica)
        late_ms = ctx.state.periods.slave_reconf_timeout
        if replica.reconfiguration is Reconfiguration.SENT and ctx.now_ms - replica.ordered_ms > late_ms:
            replica.reconfiguration = Reconfiguration.NONE
            ctx.event(Level.NOTICE, "-slave-reconf-sent-timeout", replica)

    def _redirect(self, master: Master, replica: Replica) -> None:
        ctx = self._ctx
        replica.reconfiguration = Reconfiguration.SENT
        replica.ordered_ms = ctx.now_ms
        ctx.event(Level.NOTICE, "+slave-reconf-sent", replica)
        ctx.network.append(Follow(replica.link.id, master.address))
        self._links.ask_info(replica.link)

    def _end(self, master: Master, _failover: Failover) -> None:
        self._ctx.event(Level.WARNING, "+failover-end", master)
        master.failover = None
        for replica in master.replicas.values():
            replica.reconfiguration = Reconfiguration.NONE
        self._ctx.look_at(master)

    # steps

    def _go_to(
        self, master: Master, failover: Failover, step: FailoverStep, about: Instance | None = None
    ) -> None:
        ctx = self._ctx
        failover.step = step
        failover.changed_ms = ctx.now_ms
        level = Level.WARNING if about is None else Level.NOTICE
        ctx.event(level, f"+failover-state-{step.value.replace('_', '-')}", about or master)
        ctx.look_at(master)

    def _abort(self, master: Master, type: str, about: Instance) -> None:
        self._ctx.event(Level.WARNING, type, about)
        master.failover = None
