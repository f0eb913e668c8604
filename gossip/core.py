"""The gossip core: what a node of the cluster knows, and what it does when something happens.

The core is a state machine without I/O. An adapter reports what happened and when, and the core changes its
state and records effects. The adapter fetches them with `drain` and carries them out in order.
`gossip.effects` describes each effect and their order.

    link = core.accepted(peer_ip, local_ip, now_ms)      a connection to our bus port
    core.link_opened(link, now_ms) / link_failed(…)      the result of an OpenLink
    core.receive(link, message, now_ms)                  a decoded frame
    core.link_closed(link, now_ms) / bad_frame(…)        the end of a link
    core.tick(now_ms)                                    at `next_deadline_ms()` at the latest
    core.meet(…), core.failover(…), …                    an operator's command
    effects = core.drain()                               after every one of these

Rules for the adapter. Times are Unix milliseconds and never run backwards. Call `drain` directly after each
input (but see `has_local_effects`), and carry out its local effects without waiting. For example, a
PauseWrites must apply before any client command runs, because the core has already read the matching offset.
A Persist finishes before the next effect starts. After any wait, call `woke_up` before serving clients.

The parts are modules that each open with their theory; gossip/README.md maps their folders.
They share a `Context` and do not know the core. `gossip.parts` connects them and decides when each runs.

Source: the Redis cluster specification.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from random import Random

from gossip.admin import FailoverMode, SlotAction
from gossip.bus.duplicate_ids import DuplicateIds
from gossip.context import Context
from gossip.durable.moves import SlotMoves
from gossip.effects import Effect, LogLevel
from gossip.health import DownReason
from gossip.member import Link, LinkId, Member, lineage_from
from gossip.messages import NOTES, Header, Message, MessageType, Module, NodeFlag, NodeId, Publish
from gossip.ownership.handover import QuorumQuery
from gossip.parts import Parts
from gossip.placement import VOTERS_MIN
from gossip.records import CommitRule, DataPosition, DurableHost, SavedPosition, ShardRecord
from gossip.settings import Host, Settings, Sockets
from gossip.slots import SlotSet
from gossip.state import Backup, ClusterState

REST_FRACTION = 20


class _Input:
    """Wraps one input and applies its consequences on exit. A refused input has changed nothing."""

    __slots__ = ("_apply_consequences", "_ctx")

    def __init__(self, ctx: Context, apply_consequences: Callable[[], None]) -> None:
        self._ctx = ctx
        self._apply_consequences = apply_consequences

    def __enter__(self) -> Context:
        return self._ctx

    def __exit__(self, refused: type[BaseException] | None, *_details: object) -> None:
        if refused is None:
            self._apply_consequences()


class Core:
    """One node's part in the cluster. `state` is for reading; only the core changes it."""

    def __init__(
        self,
        settings: Settings,
        state: ClusterState,
        host: Host,
        rng: Random,
        now_ms: int,
        run: int,
        durable_host: DurableHost | None = None,
        sockets: Sockets | None = None,
    ) -> None:
        """Start up, alone or with the members that `state` loaded from a file.

        `run` is this process's run id: unique among all processes of all nodes, and never 0. Without a
        `durable_host` the node keeps no records, like Redis. Without `sockets` it finds a
        dark machine only by the node timeout.
        """
        assert run
        self._ctx = Context(state, settings, host, rng, now_ms, run)
        self.state = state
        state.me.lineage = lineage_from(run)
        self._parts = Parts(self._ctx, durable_host, sockets)
        self._frame = _Input(self._ctx, self._parts.apply_consequences)
        self._parts.start()

    def _input(self, now_ms: int) -> _Input:
        self._parts.pass_time(now_ms)
        return self._frame

    # time

    def next_deadline_ms(self) -> int:
        """When `tick` is due at the latest; there is always something to wait for."""
        next_ms = self._ctx.timers.next_ms()
        assert next_ms is not None
        return next_ms

    def rest_ms(self) -> int:
        """How long the adapter may leave its links unread, to save CPU (`gossip.pacing`)."""
        ctx, count = self._ctx, len(self.state.members)
        if not ctx.is_large or ctx.is_gathering or ctx.me.named_vote:
            return 0
        return min(ctx.pace.rest_ms(ctx.me, count, ctx.now_ms), ctx.settings.node_timeout_ms // REST_FRACTION)

    def tick(self, now_ms: int) -> None:
        """Run the timers that are due."""
        self._parts.pass_time(now_ms)
        self._parts.run_timers()
        self._parts.apply_consequences()

    def woke_up(self, now_ms: int) -> bool:
        """Whether this process did not run for so long that it may have been replaced; if so, drain before
        serving.

        Cheap enough for every turn of an event loop. It keeps a primary that was stopped from acknowledging
        the requests waiting in its sockets (`gossip.fencing.confirmation`, `gossip.bus.silence`).
        """
        has_stalled = self._parts.pass_time(now_ms)
        if has_stalled:
            self._parts.apply_consequences()
        return has_stalled

    # links

    def accepted(self, peer_ip: str, local_ip: str, now_ms: int) -> LinkId:
        """Register a peer's connection to our bus port, and return the link's id."""
        with self._input(now_ms):
            return self._parts.links.accept(peer_ip, local_ip)

    def link_opened(self, link_id: LinkId, now_ms: int) -> None:
        """Report that an OpenLink has succeeded."""
        with self._input(now_ms) as ctx:
            link = ctx.links.get(link_id)
            if link is None or link.member is None:
                self._parts.silence.probed(link_id, is_open=True, is_answered=True)
                return
            self._parts.links.opened(link)
            member = link.member
            member.refused_since_ms = 0
            member.own_flags = 0  # a different server may be running there now
            kind = MessageType.MEET if member.wants_meet else MessageType.PING
            self._parts.outgoing.greet(link, kind)
            member.wants_meet = False

    def link_failed(self, link_id: LinkId, now_ms: int, *, refused: bool) -> None:
        """Report that an OpenLink has failed; `refused`: the host answered that nothing listens there."""
        with self._input(now_ms) as ctx:
            link = ctx.links.get(link_id)
            if link is None or link.member is None:
                self._parts.silence.probed(link_id, is_open=False, is_answered=refused)
                return
            member = link.member
            if refused:
                self._parts.detector.refused(member)
            else:
                member.refused_since_ms = 0
            self._parts.links.failed(link)

    def link_closed(self, link_id: LinkId, now_ms: int) -> None:
        """A link was closed by its peer or by an error."""
        with self._input(now_ms) as ctx:
            if (link := ctx.links.get(link_id)) is not None:
                ctx.pace.note(link.member, ctx.now_ms)
                self._parts.links.lost(link)

    def bad_frame(self, link_id: LinkId, problem: str, now_ms: int) -> None:
        """A link delivered an invalid frame: close it."""
        with self._input(now_ms) as ctx:
            if (link := ctx.links.get(link_id)) is not None:
                who = link.member.label if link.member is not None else link.peer_ip
                ctx.log(LogLevel.WARNING, f"Closing cluster bus link with {who}: {problem}")
                self._parts.links.close(link)

    def watch_machine(self, member: Member, now_ms: int) -> None:
        """Keep the member's `is_silent` current from now on. RoutesChanged follows each change."""
        with self._input(now_ms):
            self._parts.silence.watch(member)

    # messages

    def receive(self, link_id: LinkId, message: Message, now_ms: int) -> None:
        """A message came on a link."""
        self._parts.pass_time(now_ms)
        link = self._ctx.links.get(link_id)
        if link is not None and not self._parts.copies.is_copy:
            self._parts.reception.receive(link, message)
        self._parts.apply_consequences()

    # for an adapter that sends and delivers published messages itself, in place of `publish` and `Deliver`

    def identify(self, link_id: LinkId, now_ms: int) -> bool:
        """Whether a link's messages come from a member. If so, that holds until the link is closed."""
        with self._input(now_ms) as ctx:
            link = ctx.links.get(link_id)
            return (
                link is not None and not self._parts.copies.is_copy and self._parts.reception.identify(link)
            )

    def heard(self, link_id: LinkId, at_ms: int, now_ms: int) -> None:
        """Record that an identified link delivered its latest message at `at_ms`."""
        with self._input(now_ms) as ctx:
            if (link := ctx.links.get(link_id)) is not None and link.member is not None:
                self._parts.reception.heard(
                    link.member, max(link.member.data_received_ms, min(at_ms, now_ms))
                )

    def header(self) -> Header:
        """Our header, for peers that take no light messages."""
        return self._parts.outgoing.header()

    # the operator

    def meet(self, ip: str, port: int, bus_port: int, now_ms: int) -> None:
        """CLUSTER MEET. Raises ClusterError, like all commands."""
        with self._input(now_ms):
            self._parts.copies.check_is_none()
            self._parts.handshake.meet(ip, port, bus_port)

    def forget(self, node_id: NodeId, now_ms: int) -> None:
        """CLUSTER FORGET."""
        with self._input(now_ms):
            self._parts.voter_change.check_may_leave(node_id, "forget")
            self._parts.admin.forget(node_id)
            self._parts.voter_choice.look()

    def release_voter(self, node_id: NodeId, now_ms: int) -> bool:
        """Precedes `forget`. True while the node is a voter that is being replaced."""
        with self._input(now_ms):
            return self._parts.voter_choice.release(node_id)

    def set_voters(self, version: int, nodes: Sequence[NodeId], now_ms: int) -> None:
        """CLUSTER VOTERS SET: start a change from this version. Without nodes, the primaries vote."""
        with self._input(now_ms):
            self._parts.voter_change.propose(version, nodes)

    def force_voters(self, nodes: Sequence[NodeId], now_ms: int) -> None:
        """CLUSTER VOTERS FORCE."""
        with self._input(now_ms):
            self._parts.voter_change.force(nodes)

    @property
    def next_voters(self) -> frozenset[NodeId] | None:
        """The voters that a change in progress leads to; None if we know of no change."""
        return self._parts.voter_change.next_voters

    def add_slots(self, slots: Iterable[int], now_ms: int) -> None:
        """CLUSTER ADDSLOTS and ADDSLOTSRANGE; the slots are in range."""
        with self._input(now_ms):
            before = self.state.me.slots
            self._parts.admin.add_slots(slots)
            self._admit(self.state.me.slots - before)

    def _admit(self, slots: SlotSet) -> None:
        if slots and (moves := self.moves):
            moves.admit(slots)

    def del_slots(self, slots: Iterable[int], now_ms: int) -> None:
        """CLUSTER DELSLOTS and DELSLOTSRANGE; the slots are in range."""
        with self._input(now_ms):
            self._parts.admin.del_slots(slots)

    def flush_slots(self, now_ms: int) -> None:
        """CLUSTER FLUSHSLOTS."""
        with self._input(now_ms):
            self._parts.admin.flush_slots()

    def set_slot(
        self,
        slot: int,
        action: SlotAction,
        node_id: NodeId,
        now_ms: int,
        *,
        told: bool = False,
        synced: bool = True,
    ) -> bool:
        """CLUSTER SETSLOT; `node_id` is "" for STABLE. `told`: our primary propagated the command.

        `synced`: a new owner is on disk before it is announced, and all consequences apply at once.
        Returns whether to propagate the command to our replicas.
        """
        with self._input(now_ms):
            concerns_shard = self._parts.admin.set_slot(slot, action, node_id, told=told, synced=synced)
            if action is SlotAction.NODE and node_id == self.state.me.node_id:
                self._admit(SlotSet([slot]))
            return concerns_shard

    @property
    def slots_concluded(self) -> bool:
        """Whether all consequences of slot commands have been applied, above all the routing update."""
        return self._parts.admin.concluded

    def conclude_slots(self, now_ms: int) -> None:
        """Apply the pending consequences of slot commands now."""
        with self._input(now_ms):
            self._parts.admin.conclude_now()

    def check_set_slot(self, slot: int, action: SlotAction, node_id: NodeId) -> None:
        """Raises ClusterError if `set_slot` would refuse now."""
        self._parts.admin.check_set_slot(slot, action, node_id)

    def slots_begin_to_leave(self, slots: SlotSet, target: NodeId, now_ms: int) -> None:
        """Report that a migration starts copying these slots to `target`, which claims them at its end."""
        with self._input(now_ms):
            self._parts.handover.begin(slots, target)

    def slots_stay(self, slots: SlotSet) -> None:
        """Report the end of an atomic migration. May be called while effects are being carried out."""
        self._parts.handover.end(slots)

    def inherit_exports(self, slots: SlotSet) -> SlotSet:
        """The primary that we have replaced was exporting these slots. Returns those that it has handed over,
        whose keys are stale here. May be called while effects are being carried out.
        """
        return self.state.give_up(slots - self._ctx.recorded_slots)

    def take_slots(self, slots: SlotSet, above_epoch: int, now_ms: int) -> None:
        """Finish an atomic migration: take the slots with a config epoch above `above_epoch` and all known
        ones, and announce it. Not allowed while our config epoch is frozen (`hold_epoch`).
        """
        with self._input(now_ms):
            self._parts.handover.take(slots, above_epoch)

    def hold_epoch(self, granted: SlotSet) -> None:
        """Freeze our config epoch while `granted` is not empty. These slots were granted to a node that may
        have taken them under a greater epoch, and a new epoch of ours would take them back.
        """
        self._ctx.epoch_held = bool(granted)
        self.state.settle_taken(granted)

    def insist_on(self, slots: SlotSet, source: NodeId, now_ms: int) -> None:
        """Record that a majority has confirmed the slots taken from `source` as ours."""
        with self._input(now_ms):
            self._parts.handover.confirmed(slots, source)

    def keep_slots(self, now_ms: int) -> None:
        """Renew our claim after a cancelled export, above any that its target may have made."""
        with self._input(now_ms):
            self._parts.handover.keep()

    def ask_majority(self, on_settled: Callable[[], None], now_ms: int) -> QuorumQuery:
        """Calls `on_settled` once a majority of voters has seen our claims and answered, which may never
        happen (`gossip.ownership.handover`). The callback must not issue commands to the core.
        """
        with self._input(now_ms):
            return self._parts.handover.ask(on_settled)

    def forget_question(self, question: QuorumQuery, now_ms: int) -> None:
        """Cancel a question from `ask_majority`."""
        with self._input(now_ms):
            self._parts.handover.forget(question)

    def replicate(self, node_id: NodeId, now_ms: int) -> None:
        """CLUSTER REPLICATE."""
        with self._input(now_ms):
            self._parts.admin.replicate(node_id)

    def replicate_no_one(self, now_ms: int) -> None:
        """CLUSTER REPLICATE NO ONE."""
        with self._input(now_ms):
            self._parts.admin.replicate_no_one()

    def failover(self, mode: FailoverMode, now_ms: int, *, may_lose: bool = True) -> None:
        """CLUSTER FAILOVER. Without `may_lose`, FORCE does not override the shard's record."""
        with self._input(now_ms):
            self._parts.copies.check_is_none()
            self._parts.admin.failover(mode, may_lose=may_lose)

    def reset(self, now_ms: int, *, hard: bool) -> None:
        """CLUSTER RESET."""
        with self._input(now_ms):
            if self.state.others() and not self._parts.copies.is_copy:
                self._parts.voter_change.check_may_leave(self.state.me.node_id, "reset")
            self._parts.admin.reset(hard=hard)
            self._parts.voter_change.restart()
            self._parts.copies.reset()

    def set_config_epoch(self, epoch: int, now_ms: int) -> None:
        """CLUSTER SET-CONFIG-EPOCH."""
        with self._input(now_ms):
            self._parts.epochs.set_first(epoch)

    def bump_epoch(self, now_ms: int) -> tuple[bool, int]:
        """CLUSTER BUMPEPOCH: whether our config epoch changed, and what it is now."""
        with self._input(now_ms) as ctx:
            if bumped := self._parts.epochs.bump():
                # The next node to take slots from us needs a greater epoch, so it must know ours.
                self._parts.outgoing.broadcast_pong()
            return bumped, ctx.me.config_epoch

    def save_config(self, now_ms: int) -> None:
        """CLUSTER SAVECONFIG."""
        with self._input(now_ms) as ctx:
            ctx.save(fsync=True)

    def note_backup(self, last: Backup | None, now_ms: int) -> Backup | None:
        """Records the cluster's last good backup and returns the record. A time in the future is a clock
        error and counts as now; otherwise the backup would never become old.
        """
        with self._input(now_ms) as ctx:
            ctx.state.last_backup = last and last._replace(at_s=min(last.at_s, now_ms // 1000))
            ctx.save()
            return ctx.state.last_backup

    def note_archive(self, until_ms: int, now_ms: int) -> None:
        """Records how far the archive of changes reaches; 0 retires it. Reports come all the time, so only
        the first and the retirement cause a save. After a crash, the lag may be overstated until the next.
        """
        with self._input(now_ms) as ctx:
            if bool(until_ms) != bool(ctx.state.archived_until_ms):
                ctx.save()
            ctx.state.archived_until_ms = until_ms

    def adopt_keys(self, slots: SlotSet, now_ms: int) -> None:
        """Make the configuration agree with the slots whose keys were loaded from disk. Once, at start."""
        with self._input(now_ms):
            self._parts.admin.adopt_keys(slots)

    def keep_keys(self, slots: SlotSet, now_ms: int) -> None:
        """Keep the keys of those slots from an OldKeysFound whose owners lack some of our keys."""
        with self._input(now_ms):
            self._parts.admin.keep_keys(slots)

    def lost_data(self, now_ms: int) -> None:
        """Wait for our replicas, because there was no data to load and no file explains why.

        Once, at start.
        """
        with self._input(now_ms):
            self._parts.data_loss.begin()

    def loaded_files(self, now_ms: int) -> None:
        """Wait for our replicas, because they may have newer data than was loaded. Once, at start."""
        with self._input(now_ms):
            self._parts.data_loss.begin(is_empty=False)

    def stopping(self, now_ms: int) -> None:
        """Report that the process has made its last change, and is about to exit."""
        with self._input(now_ms) as ctx:
            self._parts.lag.require(ctx.host.data_offset())

    def contest_primary(self, now_ms: int) -> bool:
        """Replace our restarted primary unless it has served, because our data is newer than what it has
        loaded. Returns False if we may not.
        """
        with self._input(now_ms):
            return self._parts.succession.contest()

    def publish(self, messages: Iterable[tuple[bytes, bytes, bool]], now_ms: int) -> None:
        """Forward messages published here to every node, or (SPUBLISH) to our shard. Each message is a tuple
        of channel, payload and whether the channel is a shard channel.

        Peers that support light messages (Shoal and Valkey) get those. A full header only repeats the
        heartbeats, and costs the receiver many times as much to process as the message itself.
        """
        with self._input(now_ms):
            for channel, payload, sharded in messages:
                members = self.state.shard() if sharded else self.state.others()
                self._pass_on(members, channel, payload, sharded=sharded)

    def send_note(self, members: Iterable[Member], payload: bytes, now_ms: int, topic: int = NOTES) -> None:
        """Send bytes to the adapters of members that are Shoal nodes. A note may be lost."""
        with self._input(now_ms):
            note = Module(None, topic, 0, payload)
            for member in members:
                self._parts.outgoing.send(member.link if member.run else member.inbound_link, note)

    def _pass_on(self, members: Iterable[Member], channel: bytes, payload: bytes, *, sharded: bool) -> None:
        light = full = None
        for member in members:
            if member.own_flags & NodeFlag.LIGHT_PUBLISH_SUPPORTED:
                light = light or Publish(None, channel, payload, sharded)
                self._parts.outgoing.send(member.link, light)
            else:
                full = full or Publish(self._parts.outgoing.header(), channel, payload, sharded)
                self._parts.outgoing.send(member.link, full)

    @property
    def settings(self) -> Settings:
        return self._ctx.settings

    @settings.setter
    def settings(self, settings: Settings) -> None:
        """CONFIG SET."""
        self._parts.reconfigure(settings)

    # reading

    def knows_owners(self, slots: SlotSet) -> bool:
        """Whether the ownership of these slots is certain: their owners, and all primaries that have not
        failed, have answered since we started.
        """
        state = self.state
        owners = state.owners_of(slots - state.unclaimed)
        heard = all(each.reached or each.failed or each.myself for each in state.slot_owners())
        return heard and slots == SlotSet.joined(part for each, part in owners if each.reached or each.myself)

    @property
    def version(self) -> int:
        """Changes whenever the state does, except for members' times and links, and offsets other than 0."""
        return self._ctx.version

    @property
    def unsaved(self) -> bool:
        """Whether a save has been put off (`gossip.context`, `note_archive`); the adapter saves on exit."""
        return self._ctx.unsaved or bool(self.state.archived_until_ms)

    @property
    def has_local_effects(self) -> bool:
        """Whether effects on this node are pending.

        If not, an adapter that has more inputs at hand may pass them in before it drains.
        """
        return bool(self._ctx.local)

    def drain(self) -> list[Effect]:
        """The pending effects, in order."""
        return self._ctx.take()

    @property
    def ok(self) -> bool:
        """The cluster's state as seen here; while it is not ok, keys are not served."""
        return self._ctx.ok

    @property
    def down(self) -> DownReason:
        """Why the cluster state is not ok."""
        return self._parts.health.down

    @property
    def holds_requests(self) -> bool:
        """Whether requests are to wait, though the state is not ok. RoutesChanged follows each change."""
        return self._parts.health.holds

    def keep_whole(self) -> None:
        """Record in nodes.conf whether our files hold what we acknowledge. Call this before each
        acknowledgement, and on a leader whenever the answer may have changed.
        """
        ctx = self._ctx
        if not (ctx.me.is_replica or ctx.is_leader) or (whole := ctx.host.whole()) == self.state.whole:
            return
        if self.state.whole or not ctx.is_learner:  # a learner's files may lack what it acknowledged earlier
            self.state.whole = "" if ctx.is_learner else whole
            ctx.save(fsync=True)

    def forget_whole(self, now_ms: int) -> None:
        """Withdraw what `keep_whole` has recorded, because the files are gone or damaged. Once, at start."""
        with self._input(now_ms) as ctx:
            if self.state.whole:
                self.state.whole = ""
                ctx.save(fsync=True)

    @property
    def may_follow(self) -> bool:
        """Whether this replica may receive and acknowledge its primary's stream."""
        record, primary = self._ctx.record, self._ctx.me.primary
        if (
            record is not None
            and primary is not None
            and not (record.history and record.primary == primary.node_id)
        ):
            return False
        is_held = self._parts.durable is not None and self._parts.durable.shard.holds_position
        return self._parts.copies.may_follow and not (self._ctx.me.doubts or is_held)

    def knows_history(self, history: int) -> bool:
        """Whether this replica may take this history: with a `record`, only the recorded one."""
        is_known = (record := self._ctx.record) is None or history == record.history
        self._ctx.decisions["unrecorded stream refused"] += not is_known
        return is_known

    def ping_primary(self, now_ms: int) -> None:
        """Ask for a heartbeat that `knows_history` lacks."""
        with self._input(now_ms) as ctx:
            if ctx.me.primary is not None:
                self._parts.outgoing.ping(ctx.me.primary.link)

    @property
    def may_confirm(self) -> bool:
        """Whether this replica's acknowledgements may count towards confirming writes."""
        if (record := self._ctx.record) is not None and record.is_active:
            return self._ctx.me.is_replica and self.position_to_save() is not None
        return (primary := self._ctx.me.primary) is not None and not primary.failed

    @property
    def leads(self) -> bool:
        """Whether this primary may confirm writes. A manual failover's pause lets the last ones finish."""
        if self._ctx.is_recorded:
            is_up = self._ctx.ok or self.holds_requests or self.down is DownReason.UNCOVERED
            return self._ctx.is_leader and is_up
        return self._ctx.ok

    # the durable mode (`gossip.durable`)

    @property
    def record(self) -> ShardRecord | None:
        """Our shard's record, if it is reserved or active."""
        return self._ctx.record

    @property
    def elects_any_replica(self) -> bool:
        """Whether our shard's failovers follow Redis's rule, and so can lose writes. Two nodes have none."""
        primary = self.state.my_primary
        has_replicas = primary is None or bool(primary.replicas)
        return has_replicas and not self._ctx.is_recorded and len(self.state.members) >= VOTERS_MIN

    @property
    def commit_rule(self) -> CommitRule:
        return CommitRule() if self._parts.durable is None else self._parts.durable.rule

    @property
    def moves(self) -> SlotMoves | None:
        """Our shard's handovers, while this process leads it. A call may bring `next_deadline_ms` forward."""
        return None if self._parts.durable is None else self._parts.durable.moves

    @property
    def closed_slots(self) -> SlotSet:
        """Requests for these slots must wait. RoutesChanged follows each change."""
        return SlotSet() if self._parts.durable is None else self._parts.durable.closed_slots

    def renew_lease(self, now_ms: int) -> None:
        """Ask for a lease that covers all commands that have run so far, until it is granted."""
        with self._input(now_ms):
            if self._parts.durable is not None:
                self._parts.durable.lease.want()

    def count_acks(self, now_ms: int) -> None:
        """Takes the lease that the replicas may just have granted."""
        self._parts.pass_time(now_ms)
        self._parts.apply_consequences()

    def data_position(self) -> DataPosition:
        return DataPosition() if self._parts.durable is None else self._parts.durable.shard.position()

    def position_to_save(self) -> SavedPosition | None:
        """Our position, if it is in the recorded stream. The files must state its epoch before this node
        acknowledges or confirms anything, and then each offset for as long as the history lasts.
        """
        record, position = self._ctx.record, self.data_position()
        if record is None or (record.epoch, record.history) != (position.epoch, self._ctx.host.history()):
            return None
        return SavedPosition(record.shard, record.epoch, record.history, position.offset)

    @property
    def is_in_sync(self) -> bool:
        """Whether the record vouches for this process's data."""
        return self._ctx.is_recorded and not self._ctx.is_learner

    @property
    def slow_replicas(self) -> frozenset[NodeId]:
        """On a leader, the replicas that it keeps out of the record unless it needs them."""
        return frozenset() if self._parts.durable is None else self._parts.durable.slow_replicas

    @property
    def election_wait(self) -> tuple[str, str] | None:
        """If our shard needs an election and this node does not win it: a code for why, and a sentence."""
        if self._parts.durable is not None and (why := self._parts.durable.candidate.hindrance):
            return why.name.lower().replace("_", "-"), why.value
        return self._parts.candidate.waits_for

    @property
    def decisions(self) -> Counter[str]:
        """How often each safety rule has refused or delayed something."""
        return self._ctx.decisions

    # statistics and links

    @property
    def copies(self) -> DuplicateIds:
        """Whether this node is a copy of another, and which copies of members were refused."""
        return self._parts.copies

    def peer_of(self, link_id: LinkId) -> NodeId | None:
        """The id of the node at the other end of a link; None while unknown."""
        link = self._ctx.links.get(link_id)
        return link.member.node_id if link is not None and link.member is not None else None

    @property
    def links(self) -> list[Link]:
        """All open links and those being opened, oldest first (CLUSTER LINKS)."""
        return list(self._ctx.links.values())

    @property
    def sent(self) -> Counter[MessageType]:
        """How many messages of each type were sent (CLUSTER INFO)."""
        return self._ctx.sent

    @property
    def received(self) -> Counter[MessageType]:
        """How many messages of each type were received (CLUSTER INFO)."""
        return self._ctx.received

    @property
    def pausing_for_failover(self) -> bool:
        """Whether writes are paused for a manual failover by one of our replicas."""
        return self._ctx.manual.paused

    @property
    def may_use_grant(self) -> bool:
        """Not while we have granted slots ourselves: two nodes could each wait for the other's claim."""
        return not (self._ctx.epoch_held or self.pausing_for_failover)

    def count_failure_reports(self, node_id: NodeId, now_ms: int) -> int:
        """CLUSTER COUNT-FAILURE-REPORTS."""
        with self._input(now_ms):
            return self._parts.detector.count_reports(self._parts.admin.member(node_id))

    def replicas(self, node_id: NodeId) -> list[Member]:
        """CLUSTER REPLICAS."""
        return self._parts.admin.replicas(node_id)
