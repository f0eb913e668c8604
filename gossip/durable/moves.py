"""Hands slots from one shard with a record to another, by two-phase commit. The source's record decides.

    source                                        target
    closes the slots, and sends a grant     ──▶   records EXPECTED, and makes the keys part of its data
    records GIVEN                           ◀──   is *ready* once that data is confirmed
                                            ──▶   records TAKEN, and claims the slots
    deletes the keys, and drops the move    ◀──
                                            ──▶   drops the move once a majority knows its claim

A grant exists only in the leader's memory. Until the target is ready the source may withdraw it, and an
election does so too. The target then drops the move, and deletes the keys. All other state is in the records,
so a successor carries on.

For each move in its record, a leader asks the other shard's nodes for theirs. Each side acts only on chosen
values, which stay true whoever reports them, and however late.

EXPECTED and GIVEN *bar* the slots: whatever gossip says, the shard does not serve them. They stay barred
until a move brings them here, or an operator assigns them.
"""

from dataclasses import dataclass

from gossip.bus.sender import Sender, open_links
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel, SlotsLost
from gossip.member import NO_SLOTS, Member
from gossip.messages import RecordMessage, RecordStep
from gossip.ownership.handover import QuorumQuery, SlotHandover
from gossip.records import Grant, Move, MoveState, ShardRecord
from gossip.slots import SlotSet
from gossip.state import slots_of

ASK_MS = 50
NUMBER_BITS = 63


@dataclass(slots=True)
class _Progress:
    """What we have heard of a recorded move. A peer that `has_ended` it will never record it again."""

    peer_state: MoveState | None = None
    has_ended: bool = False
    is_ready: bool = False
    ask_ms: int = 0
    claim: QuorumQuery | None = None


class SlotMoves:
    """One leader's moves. It adds none until the leases of earlier leaders have ended.

    `admitted` slots are barred still, but an operator is bringing them here.
    """

    def __init__(self, ctx: Context, outgoing: Sender, handover: SlotHandover, leases_end_ms: int) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._handover = handover
        self._leases_end_ms = leases_end_ms
        self._knows_members_ms = ctx.now_ms + ctx.settings.node_timeout_ms
        self._grants: dict[int, SlotSet] = {}
        self._new: dict[int, Move] = {}  # until a chosen value has them
        self._recorded: dict[Move, _Progress] = {}
        self.admitted = self._discarded = NO_SLOTS

    @property
    def _record(self) -> ShardRecord:
        record = self._ctx.record
        assert record is not None
        return record

    @property
    def moving(self) -> SlotSet:
        return self._record.moving | self._new_slots

    @property
    def _new_slots(self) -> SlotSet:
        return SlotSet.joined(move.slots for move in self._new.values())

    @property
    def closed(self) -> SlotSet:
        """The slots whose requests would run here, and must wait."""
        barred, state = self._record.barred | self._new_slots, self._ctx.state
        return barred and barred & (state.me.slots | slots_of(state.importing))

    def is_open(self, number: int) -> bool:
        """Whether this move is in the record, or may still enter it."""
        return number in self._grants or number in self._new or self.is_recorded(number)

    def is_recorded(self, number: int) -> bool:
        return self._record.move(number) is not None

    # what the adapter asks for

    def grant(self, slots: SlotSet) -> Grant:
        """The slots must stay closed until they are another shard's, or `withdraw` has been called."""
        number = self._ctx.rng.getrandbits(NUMBER_BITS)
        self._grants[number] = slots
        return Grant(number, self._record.epoch)

    def withdraw(self, number: int) -> bool:
        """Returns False if that is too late: the slots will move."""
        self._ctx.decisions["grant withdrawn"] += self._grants.pop(number, None) is not None
        return not self.is_open(number)

    def expect(self, grant: Grant, slots: SlotSet, source: Member) -> bool:
        """Start to record EXPECTED. Returns False if the grant cannot be used now."""
        ctx = self._ctx
        if not self._record.is_active or slots & (self.moving | ctx.me.slots | slots_of(ctx.state.importing)):
            return False
        self.admitted -= slots
        self._new[grant.number] = Move(grant.number, MoveState.EXPECTED, source.shard_id, grant.epoch, slots)
        self._wake()
        return True

    def set_ready(self, number: int) -> None:
        """The keys of this expected move are confirmed."""
        for move, progress in self._recorded.items():
            if move.number == number:
                progress.is_ready, progress.ask_ms = True, 0
        self._wake()

    def admit(self, slots: SlotSet) -> bool:
        """Lift the bar from slots that come here in another way. Returns whether they are free already."""
        self.admitted |= slots & self._record.barred
        self._wake()
        return not slots & (self._record.barred | self.moving)

    def _wake(self) -> None:
        self._ctx.timers.by(TimedTask.RECORD, self._ctx.now_ms)

    # the other shard

    def heard(self, message: RecordMessage, theirs: ShardRecord) -> None:
        """`agrees` means in a request that the target is ready, and in a reply that the move is not open."""
        number, counterpart = message.number, theirs.move(message.number)
        slots = self._grants.pop(number, None) if message.agrees and not message.is_reply else None
        if slots and slots == (slots & self._ctx.me.slots) - self.moving - self._record.barred:
            self._new[number] = Move(number, MoveState.GIVEN, theirs.shard, theirs.epoch, slots)
            self._ctx.log(
                LogLevel.NOTICE, f"Giving slots {slots} to shard {theirs.shard}, which has their keys"
            )
        for move, progress in self._recorded.items():
            if (move.number, move.peer) != (number, theirs.shard):
                continue
            if counterpart is None:
                is_final = theirs.epoch > move.peer_epoch or message.agrees or theirs.is_retired
                progress.has_ended |= is_final and theirs.epoch >= move.peer_epoch
            elif counterpart.state is not MoveState.EXPECTED:
                progress.peer_state = counterpart.state

    def _peers(self, move: Move) -> list[Member]:
        return [each for each in self._ctx.state.others() if each.shard_id == move.peer]

    def _is_orphaned(self, move: Move) -> bool:
        """Whether the other shard's nodes have all been forgotten, or have joined other shards."""
        return self._ctx.now_ms >= self._knows_members_ms and not self._peers(move)

    # following the record

    def proceed(self) -> None:
        ctx, record = self._ctx, self._record
        self._new = {number: move for number, move in self._new.items() if record.move(number) is None}
        self._recorded = {move: self._recorded.get(move) or _Progress() for move in record.moves}
        self._discard(record.barred - record.moving - self.admitted)
        self.admitted = record.barred & (self.admitted | (slots_of(ctx.state.importing) - record.moving))
        for move, progress in self._recorded.items():
            if move.state is MoveState.TAKEN:
                self._claim(move, progress)
            if ctx.now_ms >= progress.ask_ms:
                progress.ask_ms = ctx.now_ms + ASK_MS
                request = RecordMessage(self._outgoing.header(), RecordStep.MOVE, record.shard, record=record)
                request = request._replace(number=move.number, agrees=progress.is_ready)
                self._outgoing.send_all(open_links(self._peers(move)), request)
            ctx.timers.by(TimedTask.RECORD, progress.ask_ms)

    def _discard(self, foreign: SlotSet) -> None:
        """Delete these slots' keys. A successor may have missed the deletions."""
        ctx, state = self._ctx, self._ctx.state
        unchecked, self._discarded = foreign - self._discarded, foreign
        if unchecked:
            state.settle_taken(unchecked)
            if stale := SlotSet(filter(ctx.host.count_keys_in_slot, unchecked)):
                ctx.decisions["keys of barred slots deleted"] += 1
                for slot in stale:
                    state.importing.pop(slot, None)
                ctx.local.append(SlotsLost(stale))

    def _claim(self, move: Move, progress: _Progress) -> None:
        """Claim the slots, and again if an election in the source's shard has outbid us."""
        ctx = self._ctx
        if lacking := move.slots - ctx.me.slots:
            progress.claim = None
            if ctx.epoch_held:
                return
            epochs = [owner.config_epoch for owner, _ in ctx.state.owners_of(lacking)]
            self._handover.take(lacking, max(epochs, default=0))
        progress.claim = progress.claim or self._handover.ask(self._wake)

    # changing the record

    def wanted(self, record: ShardRecord) -> ShardRecord:
        """The record after the next step of each move."""
        if not (record.moves or self._new or self.admitted):
            return record
        moves, barred = [], record.barred - (self.admitted - record.moving)
        for move in record.moves:
            progress = self._recorded.get(move)
            if progress is None:  # we have yet to see it chosen
                moves.append(move)
            elif move.state is MoveState.EXPECTED and progress.peer_state is MoveState.GIVEN:
                moves.append(move._replace(state=MoveState.TAKEN))
                barred -= move.slots
            elif self._is_over(move, progress):
                continue
            elif self._is_orphaned(move) and move.state is not MoveState.TAKEN:  # ours may be the only keys
                barred -= move.slots & self._ctx.me.slots if move.state is MoveState.GIVEN else move.slots
            else:
                moves.append(move)
        if self._ctx.now_ms > self._leases_end_ms:
            moves += [move for move in self._new.values() if record.move(move.number) is None]
            barred |= self._new_slots
        return record._replace(moves=tuple(moves), barred=barred)

    def _is_over(self, move: Move, progress: _Progress) -> bool:
        if move.state is MoveState.TAKEN:  # a source that has given its last slots may never record anything
            is_gone = all(each.failed and not each.slots for each in self._peers(move))
            return (progress.has_ended or is_gone) and progress.claim is not None and progress.claim.settled
        is_taken = progress.peer_state is MoveState.TAKEN and not move.slots & self._ctx.me.slots
        return progress.has_ended or is_taken
