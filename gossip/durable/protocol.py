"""Connects the parts of the protocol to the core: who gets which message, and who acts after an input."""

from collections.abc import Callable
from functools import partial

from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.sender import Sender
from gossip.context import Context, TimedTask
from gossip.durable.candidate import RecordCandidate
from gossip.durable.keeper import LEASE_MS, RecordKeeper
from gossip.durable.leader import LOOK_MS, Leader
from gossip.durable.lease import Lease
from gossip.durable.moves import SlotMoves
from gossip.durable.proposer import Proposer
from gossip.durable.shard import OwnShard, answers
from gossip.durable.stand_in import HandBack
from gossip.effects import CommitRuleChanged
from gossip.elections.failover import ManualFailover, RoleChanges
from gossip.elections.presence import LivenessCheck
from gossip.epochs import Epochs
from gossip.health import Health
from gossip.member import NO_SLOTS, Link, Member
from gossip.messages import NodeId, RecordMessage, RecordStep
from gossip.ownership.claims import SlotClaims
from gossip.ownership.handover import SlotHandover
from gossip.records import CommitRule, DurableHost, ShardRecord

_WITHOUT_RECORD = CommitRule()
_NEVER = CommitRule(in_sync=frozenset(), needed=1)


class DurableProtocol:
    """`on_retired` is called when Redis's elections apply to our shard again."""

    def __init__(
        self,
        ctx: Context,
        host: DurableHost,
        *,
        outgoing: Sender,
        presence: LivenessCheck,
        epochs: Epochs,
        roles: RoleChanges,
        manual: ManualFailover,
        claims: SlotClaims,
        handover: SlotHandover,
        health: Health,
        duplicates: DuplicateIds,
        on_retired: Callable[[], None],
    ) -> None:
        self._ctx = ctx
        self._host = host
        self._outgoing = outgoing
        self._epochs = epochs
        self._claims = claims
        self._handover = handover
        self._health = health
        self._duplicates = duplicates
        self._on_retired = on_retired
        self._keeper = RecordKeeper(ctx, outgoing, presence)
        shard = self.shard = OwnShard(ctx, host, outgoing, presence)
        proposer = self._proposer = Proposer(ctx, shard)
        self.lease = Lease(ctx, host, shard)
        self._hand_back = HandBack(ctx, outgoing, shard, manual)
        self.candidate = RecordCandidate(
            ctx,
            host=host,
            outgoing=outgoing,
            shard=shard,
            proposer=proposer,
            epochs=epochs,
            roles=roles,
            hand_back=self._hand_back,
            on_elected=lambda leases_end_ms: self._lead(leases_end_ms, ctx.host.history()),
        )
        self._new_leader = partial(
            Leader, ctx, host=host, shard=shard, proposer=proposer, health=health, manual=manual
        )
        self._leader: Leader | None = None
        self._is_reserving = False
        self._version = shard.version
        self.rule = _WITHOUT_RECORD
        self.closed_slots = NO_SLOTS

    @property
    def moves(self) -> SlotMoves | None:
        return self._leader.moves if self._leader is not None and self._ctx.is_leader else None

    @property
    def slow_replicas(self) -> frozenset[NodeId]:
        return frozenset() if self._leader is None else self._leader.slow

    @property
    def is_engaged(self) -> bool:
        """Whether our shard had a record at the last `proceed`."""
        return bool(self._version)

    def voters_changed(self) -> None:
        self._keeper.voters_changed()
        self._proposer.cancel()
        self.lease.voters_changed()
        if self._ctx.is_leader:  # voters that were named by force have not inherited the record
            self._proposer.doubt(self.shard.version + 1)

    # messages

    def receive(self, link: Link, sender: Member, message: RecordMessage) -> None:
        ctx = self._ctx
        is_ours = message.shard == ctx.me.shard_id == self.shard.shard_id
        if not ctx.state.voter_set.current or self._duplicates.disputed:
            return
        if ctx.state.is_other_stage(message.header.voters_tag):
            self._outgoing.send_voters([link])
        elif message.step is RecordStep.STATUS:
            if is_ours:
                self.shard.heard(sender, message)
                if sender.slots and not message.header.replica_of:
                    self._outbid_if_replaced(sender, message.record)
            if not message.is_reply:
                self.shard.answer(link, message)
        elif message.step is RecordStep.MOVE:
            if message.record is not None:
                self._heard_of_move(link, message, message.record)
        elif message.step is RecordStep.HAND_BACK:
            self._hand_back.requested(sender)
        elif message.is_reply:
            if is_ours and sender.votes:
                self._answered(sender, message)
        elif ctx.me.votes:
            self._outgoing.send(link, self._keeper.answer(sender, message))

    def _outbid_if_replaced(self, primary: Member, its_record: ShardRecord | None) -> None:
        """Between two primaries of one shard, the record decides and not the config epoch."""
        ctx = self._ctx
        is_replaced = ctx.record and its_record and its_record.has_same_leader(ctx.record) and ctx.is_leader
        if is_replaced and not ctx.epoch_held and (slots := self._claims.inherited_from(primary)):
            self._handover.take(slots, primary.config_epoch)

    def _heard_of_move(self, link: Link, message: RecordMessage, theirs: ShardRecord) -> None:
        moves, known = self.moves, self.shard.known
        if moves is not None:
            moves.heard(message, theirs)
        if message.is_reply or known is None:
            return
        if moves is None and self.shard.has_lost_primary(known) and not self.candidate.has_vacancy:
            self._proposer.doubt(known.version + 1)  # without slots, only a move calls for an election
        is_closed = moves is not None and not moves.is_open(message.number)
        reply = message._replace(header=self._outgoing.header(), shard=known.shard, record=known)
        self._outgoing.send(link, reply._replace(is_reply=True, agrees=is_closed))

    def _answered(self, voter: Member, reply: RecordMessage) -> None:
        ctx = self._ctx
        for entry, config_epoch, slots in reply.view:
            if (owner := ctx.state.members.get(entry.node)) and not owner.myself and not ctx.is_leader:
                self._claims.merge(owner, config_epoch, slots)
        if reply.shard != ctx.me.shard_id:
            return
        self._proposer.answered(voter, reply)
        if reply.step is RecordStep.LEASE:
            self.lease.answered(voter, reply)
        elif reply.step is RecordStep.INQUIRE:
            self.candidate.answered(voter, reply)
        if reply.step in (RecordStep.LEASE, RecordStep.INQUIRE) and reply.record is not None:
            # Without a record we hear from a voter only if its copy made it refuse a vote, however old it is.
            self._proposer.doubt(reply.record.version if ctx.record else self.shard.version + 1)

    # after every input

    def proceed(self) -> None:
        ctx, shard = self._ctx, self.shard
        self._step()
        while shard.to_self:
            self._answered(ctx.me, self._keeper.answer(ctx.me, shard.to_self.popleft()))
            self._step()
        moves = self.moves
        if (record := ctx.record) is not None and record.barred & ctx.me.slots:
            self._claims.give_up(record.barred - record.moving - (moves.admitted if moves else NO_SLOTS))
        if (rule := self._rule()) != self.rule:
            self.rule = rule
            ctx.local.append(CommitRuleChanged())
        if (closed := moves.closed if moves else NO_SLOTS) != self.closed_slots:
            self.closed_slots, ctx.routes_changed = closed, True

    def _step(self) -> None:
        ctx, shard = self._ctx, self.shard
        if shard.shard_id != ctx.me.shard_id:
            shard.enter()
            ctx.state.whole = ""
            ctx.save(fsync=True)
            self._proposer.cancel()
            self.candidate.reset()
            ctx.recheck_wanted = ctx.routes_changed = True
        record = ctx.record
        if self._leader is not None and not ctx.is_leader:
            self._leader, ctx.leads_epoch, shard.is_yielding = None, 0, False
            self.lease.end()
        ctx.is_learner = record is not None and record.is_active and not shard.is_intact(record)
        if self._version != shard.version:
            self._version = shard.version
            if record is None:
                self.candidate.reset()
                ctx.is_taking_over = False
                self._on_retired()
        if not ctx.state.voter_set.current or self._duplicates.disputed:
            self._proposer.cancel()
            return
        if record is None:
            self._reserve_if_due()
        elif self._leader is None:
            self.candidate.proceed(record)
        else:
            self._leader.proceed(record, has_clients=self.lease.is_in_use)
            self.lease.proceed(record, self._leader.awaited(record))
            self._hand_back.proceed(record)
        self._proposer.proceed()

    def _lead(self, leases_end_ms: int, old_history: int) -> None:
        ctx, record = self._ctx, self._ctx.record
        assert record is not None
        ctx.leads_epoch, ctx.is_taking_over = record.epoch, False
        leases_end_ms = max(leases_end_ms, ctx.now_ms - self._host.stream_silence_ms(ctx.now_ms) + LEASE_MS)
        moves = SlotMoves(ctx, self._outgoing, self._handover, leases_end_ms)
        self._leader = self._new_leader(moves=moves, leases_end_ms=leases_end_ms, old_history=old_history)

    def _rule(self) -> CommitRule:
        ctx, record = self._ctx, self._ctx.record
        if record is None:
            return _WITHOUT_RECORD
        if self._leader is None:
            return _NEVER
        if not record.is_active:
            return CommitRule(self._leader.awaited(record))
        needed = max(record.minimum, ctx.settings.minimum_copies) - 1
        return CommitRule(
            awaited=self._leader.awaited(record),
            in_sync=record.in_sync - {ctx.me.node_id},
            needed=needed,
            floor_offset=record.floor.offset if record.floor.epoch == record.epoch else -1,
            lease_until_ms=self.lease.until_ms,
            renew_from_ms=self.lease.until_ms - self.lease.renew_before_ms,
            awaits_acks=self.lease.awaits_acks,
            has_live_replicas=sum(map(answers, self.shard.peers())) >= needed,
        )

    # a shard's first record

    def _reserve_if_due(self) -> None:
        ctx = self._ctx
        register = ctx.state.registers.get(ctx.me.shard_id)
        if ctx.me.votes and register and register.accepted and not register.accepted.is_retired:
            self._proposer.doubt(self.shard.version + 1)  # we would refuse our own vote
        if ctx.me.is_primary and 0 < ctx.settings.minimum_copies <= len(ctx.me.replicas) + 1:
            if not self._proposer.is_busy and self._may_reserve():
                self._proposer.propose(self._reserve, self._reserved)
            ctx.timers.by(TimedTask.RECORD, ctx.now_ms + LOOK_MS)

    def _may_reserve(self) -> bool:
        """Whether we serve with the files and replicas that a write needs, and all can keep a record."""
        ctx = self._ctx
        if not (ctx.me.is_primary and ctx.settings.minimum_copies and self._health.in_touch):
            return False
        if ctx.me.unproven or ctx.manual.active or self._host.awaits_files():
            return False
        if any(map(self._may_still_serve, ctx.state.others())):
            return False
        has_replicas = ctx.host.replicas_in_step() + 1 >= ctx.settings.minimum_copies
        return has_replicas and all(each.keeps_records or each.failed for each in ctx.state.others())

    def _may_still_serve(self, member: Member) -> bool:
        """A primary that we replaced without a record stops only once it misses the majority."""
        ctx = self._ctx
        is_recent = member.failed and ctx.now_ms <= member.failed_ms + ctx.settings.node_timeout_ms
        return is_recent and member.is_primary and member.shard_id == ctx.me.shard_id

    def _reserve(self, found: ShardRecord) -> ShardRecord:
        ctx = self._ctx
        self._is_reserving = not found.is_active and self._may_reserve()
        if not self._is_reserving:
            return found
        # Files may hold positions from records that were dropped with the named voters.
        ctx.state.current_epoch = max(ctx.state.greatest_epoch(), found.epoch)
        epoch, minimum = self._epochs.next_for_election(), ctx.settings.minimum_copies
        return ShardRecord(
            found.shard, 0, epoch, ctx.me.node_id, ctx.host.history(), self._ctx.host.data_offset(), minimum
        )

    def _reserved(self, _record: ShardRecord, leases_end_ms: int) -> None:
        if self._is_reserving:
            self._lead(leases_end_ms, 0)
