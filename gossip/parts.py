"""The parts of the core: how they are connected, and when each runs.

A part gets the parts that it calls in its constructor, so they are built from the bottom up. It runs when
`gossip.core` passes it an input, or when its timer is due. Some parts also watch the state that others
change. They run after every input, in the order of `apply_consequences`.
"""

from collections.abc import Callable

from gossip.admin import Admin
from gossip.bus.detector import FailureDetector
from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.gossip_section import GossipSection
from gossip.bus.handshake import Handshake
from gossip.bus.heartbeats import PERIOD_MS, Heartbeats
from gossip.bus.introductions import Introductions
from gossip.bus.links import BusLinks
from gossip.bus.sender import Sender
from gossip.bus.silence import Silence
from gossip.context import Context, TimedTask
from gossip.durable.protocol import DurableProtocol
from gossip.effects import LogLevel
from gossip.elections.election import Candidate, Voter
from gossip.elections.failover import ManualFailover, RoleChanges
from gossip.elections.lag import ReplicaLag
from gossip.elections.presence import LivenessCheck
from gossip.elections.replica_migration import ReplicaMigration
from gossip.elections.succession import Succession
from gossip.epochs import Epochs
from gossip.fencing.confirmation import RejoinConfirmation
from gossip.fencing.data_loss import DataLoss
from gossip.health import Health
from gossip.messages import MessageFlag
from gossip.nodes_conf import record_of
from gossip.ownership.claims import SlotClaims
from gossip.ownership.handover import SlotHandover
from gossip.ownership.lost_claims import LostClaims
from gossip.ownership.split_shard import SplitShard
from gossip.reception import Receiver
from gossip.records import DurableHost
from gossip.settings import Settings, Sockets
from gossip.voting.voter_change import VoterChange
from gossip.voting.voter_choice import VoterChoice
from gossip.voting.voter_sync import VoterSync

ALIVE_FRACTION = 3


class Parts:
    """All parts of one node's core. `durable` is None on a node that keeps no records."""

    def __init__(self, ctx: Context, durable_host: DurableHost | None, sockets: Sockets | None) -> None:
        self._ctx = ctx
        state = self._state = ctx.state
        self.outgoing = Sender(ctx)
        self.links = BusLinks(ctx)
        self.epochs = Epochs(ctx)
        self.detector = FailureDetector(ctx, self.outgoing, self.links)
        self.silence = Silence(ctx, sockets, outgoing=self.outgoing, links=self.links, detector=self.detector)
        # Nodes that start together do not ping together.
        first_ms = ctx.now_ms + ctx.rng.randrange(PERIOD_MS)
        heartbeats = self._heartbeats = Heartbeats(ctx, self.outgoing, first_ms)
        ctx.timers.at(TimedTask.REPLICA_MIGRATION, first_ms)  # in step, so that the node wakes once for both
        self._introductions = Introductions(ctx, self.outgoing)
        self.copies = DuplicateIds(ctx, self.outgoing, self.links)
        self.handshake = Handshake(ctx, self.links, self.copies)
        self._manual = ManualFailover(ctx, self.outgoing)
        self.lag = ReplicaLag(ctx, self.outgoing)
        self._roles = RoleChanges(ctx, self.outgoing, self._manual, self.lag)
        presence = LivenessCheck(ctx)
        self._voter = Voter(ctx, self.outgoing, presence, self.copies, self.lag)
        self.candidate = Candidate(
            ctx,
            outgoing=self.outgoing,
            epochs=self.epochs,
            roles=self._roles,
            presence=presence,
            lag=self.lag,
            voter=self._voter,
        )
        self.succession = Succession(ctx, self.outgoing, self.candidate)
        self._migration = ReplicaMigration(ctx, self._roles)
        self._confirmation = RejoinConfirmation(ctx, self.outgoing)
        self.data_loss = DataLoss(ctx)
        self.health = Health(
            ctx,
            outgoing=self.outgoing,
            silence=self.silence,
            confirmation=self._confirmation,
            data_loss=self.data_loss,
            succession=self.succession,
            copies=self.copies,
            heartbeats=heartbeats,
        )
        self._lost_claims = LostClaims(
            ctx,
            outgoing=self.outgoing,
            roles=self._roles,
            epochs=self.epochs,
            health=self.health,
            data_loss=self.data_loss,
        )
        self._split_shard = SplitShard(ctx, self.outgoing, self.health, self._lost_claims)
        self._claims = SlotClaims(
            ctx,
            outgoing=self.outgoing,
            roles=self._roles,
            epochs=self.epochs,
            health=self.health,
            lost_claims=self._lost_claims,
            split_shard=self._split_shard,
        )
        self.handover = SlotHandover(ctx, self.outgoing, self.epochs)
        voter_sync = VoterSync(
            ctx,
            outgoing=self.outgoing,
            links=self.links,
            handshake=self.handshake,
            claims=self._claims,
            health=self.health,
            on_adopted=self._voters_changed,
        )
        self.voter_change = VoterChange(
            ctx,
            outgoing=self.outgoing,
            sync=voter_sync,
            health=self.health,
            voter=self._voter,
            copies=self.copies,
        )
        self.voter_choice = VoterChoice(ctx, self.voter_change)
        self.admin = Admin(
            ctx,
            outgoing=self.outgoing,
            handshake=self.handshake,
            epochs=self.epochs,
            roles=self._roles,
            manual=self._manual,
            candidate=self.candidate,
        )
        self.durable: DurableProtocol | None = None
        if durable_host is None:
            state.records, state.registers = {}, {}
        else:
            ctx.capabilities |= MessageFlag.KEEPS_RECORDS
            self.durable = DurableProtocol(
                ctx,
                durable_host,
                outgoing=self.outgoing,
                presence=presence,
                epochs=self.epochs,
                roles=self._roles,
                manual=self._manual,
                claims=self._claims,
                handover=self.handover,
                health=self.health,
                duplicates=self.copies,
                on_retired=self.candidate.reset,
            )
        self.reception = Receiver(
            ctx=ctx,
            outgoing=self.outgoing,
            links=self.links,
            epochs=self.epochs,
            detector=self.detector,
            silence=self.silence,
            introductions=self._introductions,
            copies=self.copies,
            handshake=self.handshake,
            gossip_section=GossipSection(ctx, self.detector, self.handshake),
            manual=self._manual,
            lag=self.lag,
            voter=self._voter,
            candidate=self.candidate,
            confirmation=self._confirmation,
            health=self.health,
            lost_claims=self._lost_claims,
            claims=self._claims,
            handover=self.handover,
            voter_sync=voter_sync,
            voter_change=self.voter_change,
            durable=self.durable,
        )
        self._duties: dict[TimedTask, Callable[[], None]] = {
            TimedTask.ALIVE: self._stay_awake,
            TimedTask.HEARTBEAT: self._beat,
            TimedTask.CONNECT: self.links.greet,
            TimedTask.INTRODUCE: self._introductions.proceed,
            TimedTask.ANNOUNCE: self.outgoing.broadcast_pong,
            TimedTask.VERDICT: self.detector.announce,
            TimedTask.SILENCE: self.silence.proceed,
            TimedTask.SAVE: ctx.save_late,
            TimedTask.HEALTH: self._recheck,
            TimedTask.QUORUM: self.health.watch_quorum,
            TimedTask.CONFIRM: self._confirmation.proceed,
            TimedTask.SLOTS: self.admin.conclude,
            TimedTask.ELECTION: self.candidate.proceed,
            TimedTask.VOTE: self._voter.proceed,
            TimedTask.VOTERS: self.voter_change.proceed,
            TimedTask.FIRST_VOTERS: self.voter_choice.look,
            TimedTask.MANUAL_FAILOVER: self._manual.proceed,
            TimedTask.REPLICA_MIGRATION: self._migration.check,
            TimedTask.DISPUTE: self.copies.proceed,
            TimedTask.RECORD: self._only_wake,
        }

    def start(self) -> None:
        """Begin with the members that were loaded, if any."""
        ctx = self._ctx
        self._state.lead_with(tls=ctx.settings.tls_first)
        self._announce()
        for member in self._state.others():
            member.created_ms = ctx.now_ms
            member.pfail = False
            # Timestamps from the last run are meaningless now, but whether they were set still matters.
            member.ping_sent_ms = 0
            member.pong_received_ms = ctx.now_ms if member.pong_received_ms else 0
            member.failed_ms = ctx.now_ms if member.failed else 0
            ctx.timers.by(member, ctx.now_ms)
        self._stay_awake()
        self.voter_change.restart()
        self._confirmation.begin(paused=False)
        self.apply_consequences()

    def reconfigure(self, settings: Settings) -> None:
        """Adopt new settings, and recompute every deadline."""
        ctx = self._ctx
        ctx.settings = settings
        self._state.lead_with(tls=settings.tls_first)
        before = record_of(self._state, ctx.me), ctx.capabilities, ctx.me.is_durable
        self._announce()
        self.silence.reconfigure()
        # In a large cluster, heartbeats take minutes to reach all nodes.
        if (record_of(self._state, ctx.me), ctx.capabilities, ctx.me.is_durable) != before:
            self.outgoing.broadcast_pong()
        for member in self._state.members.values():
            if not member.myself:
                ctx.timers.by(member, ctx.now_ms)
        ctx.timers.by(TimedTask.HEARTBEAT, ctx.now_ms)
        self._stay_awake()
        ctx.save()
        ctx.recheck()
        self.apply_consequences()

    def _announce(self) -> None:
        """Copy the announced addresses and names from the settings to our own member."""
        me, settings = self._ctx.me, self._ctx.settings
        me.ip = settings.announce_ip or me.ip
        me.port, me.plain_port = settings.client_port, settings.client_plain_port
        me.bus_port = settings.peer_bus_port
        me.hostname, me.human_nodename = settings.announce_hostname, settings.announce_human_nodename
        me.client_ipv4, me.client_ipv6 = settings.announce_client_ipv4, settings.announce_client_ipv6
        me.client_port, me.client_tls_port = settings.announce_client_port, settings.announce_client_tls_port
        me.availability_zone = settings.availability_zone
        me.no_failover = settings.replica_no_failover
        me.is_durable = settings.minimum_copies > 0 and self.durable is not None

    def pass_time(self, now_ms: int) -> bool:
        """Set the time; returns whether it jumped so far that this node may have been replaced."""
        ctx, settings = self._ctx, self._ctx.settings
        gap_ms = now_ms - ctx.now_ms
        if gap_ms > 0:
            ctx.now_ms = now_ms
        if PERIOD_MS < gap_ms <= settings.node_timeout_ms:  # no rest lasts longer than a heartbeat's period
            self.detector.extend_waits(gap_ms - PERIOD_MS)
        if gap_ms <= (settings.machine_timeout_ms if self.silence.is_on else settings.node_timeout_ms):
            return False
        if gap_ms > settings.node_timeout_ms:
            ctx.log(LogLevel.WARNING, f"This node was paused for {gap_ms} milliseconds.")
            if ctx.ok and ctx.me.is_primary:
                ctx.served_ms = ctx.now_ms - gap_ms
            self.detector.shift(gap_ms)
            self._confirmation.begin(paused=True)
        if self.silence.is_on:  # before messages that have waited in the sockets pass for signs of life
            self.silence.proceed()
            self.health.update()
        return True

    def run_timers(self) -> None:
        """Run the timers that are due. Each belongs to a task or to a member."""
        ctx = self._ctx
        while (key := ctx.timers.pop(ctx.now_ms)) is not None:
            if isinstance(key, TimedTask):
                self._duties[key]()
            elif key.handshake and self.handshake.expired(key):
                self.handshake.forget(key)
            elif not self.copies.is_copy:
                self.detector.examine(key)

    def apply_consequences(self) -> None:
        """Apply the consequences of an input until nothing more changes."""
        ctx = self._ctx
        if ctx.me.is_replica and not self.copies.disputed:
            self.succession.as_replica()
            if not ctx.me.doubts:
                self._roles.refresh()
            if ctx.manual.active:
                self._manual.proceed()
            self.candidate.proceed()
        self._voter.proceed()
        if self.durable is not None and (self._state.has_named_voters or self.durable.is_engaged):
            self.durable.proceed()
        if self._state.taken:
            self._claims.take_back()
        if self._lost_claims.stranded or self._state.importing:
            self._lost_claims.take_what_is_left()
        if self._split_shard.lost:
            self._split_shard.proceed()
        while ctx.recheck_wanted:
            ctx.recheck_wanted = False
            self._confirmation.proceed()
            self.health.update()
        if ctx.me.is_primary:
            self.succession.as_primary()

    def _voters_changed(self) -> None:
        """Restarts pending quorum checks with the new voters."""
        self.voter_change.restart()
        self.candidate.reset()
        self.detector.voters_changed()
        self.handover.voters_changed()
        if self.durable is not None:
            self.durable.voters_changed()
        if self._confirmation.active:
            self._confirmation.ask()

    def _only_wake(self) -> None:
        """Does nothing: the timer only wakes the core."""

    def _recheck(self) -> None:
        self._ctx.recheck_wanted = True

    def _beat(self) -> None:
        """Send the heartbeats that are due.

        In a large cluster, also does what would otherwise wake the node between two heartbeats.
        """
        self._heartbeats.proceed()
        self.lag.look()
        self.voter_choice.look()
        self.silence.resume()
        if self._ctx.is_large:
            self._stay_awake()
            self.health.look_ahead()

    def _stay_awake(self) -> None:
        period_ms = max(self._ctx.settings.node_timeout_ms // ALIVE_FRACTION, 10)
        self._ctx.timers.at(TimedTask.ALIVE, self._ctx.now_ms + period_ms)
