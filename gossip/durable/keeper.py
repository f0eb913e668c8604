"""A voter's part: it keeps a copy of each shard's record, and gives leases.

As an acceptor of Paxos, it answers no ballot lower than one that it has seen, and saves before it replies.
It knows nothing of data: which change is right is up to the proposer. It checks only that a node which is to
lead knows who owns its slots by now, as in Redis's elections.

A lease is a voter's promise to report, to whoever is elected next, how long the old primary may still answer
reads. Leases are not saved. After a start or a change of the voters, every shard counts as just having one.
"""

from gossip.bus.sender import Sender, gossip_entries
from gossip.context import Context
from gossip.elections.presence import LivenessCheck
from gossip.member import Member, same_shard
from gossip.messages import Header, MemberView, RecordMessage, RecordStep
from gossip.records import Register, ShardRecord

LEASE_MS = 300


class RecordKeeper:
    def __init__(self, ctx: Context, outgoing: Sender, presence: LivenessCheck) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._presence = presence
        self._leased_ms: dict[str, int] = {}  # by shard
        self._since_ms = ctx.now_ms

    def voters_changed(self) -> None:
        self._leased_ms, self._since_ms = {}, self._ctx.now_ms

    def answer(self, sender: Member, request: RecordMessage) -> RecordMessage:
        """The reply to any request but STATUS."""
        ctx, shard, record = self._ctx, request.shard, request.record
        register = before = ctx.state.registers.get(shard) or Register(shard)
        view: tuple[MemberView, ...] = ()
        if record is None:
            agrees = request.step is RecordStep.PREPARE and request.number >= register.promised
            if agrees:
                register = register._replace(promised=request.number)
            view = self._unknown_claims(sender, request.header)
        elif request.step is RecordStep.ACCEPT:
            agrees = record.version >= register.promised and self._may_lead(sender, request.header, record)
            if agrees:
                register = Register(shard, record.version, record)
            else:
                view = self._unknown_claims(sender, request.header)
        elif request.step is RecordStep.LEASE:
            agrees = self._lease(register.accepted, record)
        else:
            primary = ctx.state.members.get(record.primary)
            agrees = primary is None or not (primary.myself or self._presence.answers(primary))
        if register != before:
            ctx.state.registers[shard] = register
            ctx.save(fsync=True)
        return RecordMessage(
            self._outgoing.header(),
            request.step,
            shard,
            is_reply=True,
            number=request.number,
            record=register.accepted,
            agrees=agrees,
            promised=register.promised,
            lease_ms=max(self._leased_ms.get(shard, self._since_ms) + LEASE_MS - ctx.now_ms, 0),
            view=view,
        )

    def _lease(self, accepted: ShardRecord | None, held: ShardRecord) -> bool:
        if accepted is not None and accepted.version > held.version and not accepted.has_same_leader(held):
            self._ctx.decisions["lease refused"] += 1
            return False
        self._leased_ms[held.shard] = self._ctx.now_ms
        return True

    def _may_lead(self, sender: Member, header: Header, record: ShardRecord) -> bool:
        """Whether the sender may elect itself or reserve the record; True for any other change."""
        if record.primary != sender.node_id or record.is_retired or (record.is_active and record.history):
            return True
        if self._newer_owners(sender, header):
            self._ctx.decisions["outdated claim refused"] += 1
            return False
        return record.is_active or not self._has_open_vote(sender)

    def _has_open_vote(self, primary: Member) -> bool:
        """Whether a vote of ours by Redis's rule may still count, or have elected a silent replica."""
        ctx = self._ctx
        if ctx.may_have_replaced(primary) or ctx.now_ms < ctx.withholds_until_ms:
            return True
        has_silent = any(each.unreachable or not (each.reached or each.myself) for each in primary.replicas)
        return has_silent and ctx.state.last_vote_epoch > primary.config_epoch

    def _newer_owners(self, sender: Member, header: Header) -> list[Member]:
        state = self._ctx.state
        owners = [owner for owner, _ in state.owners_of(header.slots - state.unclaimed)]
        return [each for each in owners if each is not sender and each.config_epoch > header.config_epoch]

    def _unknown_claims(self, sender: Member, header: Header) -> tuple[MemberView, ...]:
        """The claims by which the sender's shard has lost or gained slots without its knowledge."""
        state = self._ctx.state
        owners = self._newer_owners(sender, header)
        owners += [
            each
            for each in state.slot_owners()
            if same_shard(each, sender) and each not in owners and each.slots - header.slots
        ]
        return tuple(
            MemberView(entry, each.config_epoch, each.slots - state.unclaimed)
            for each, entry in zip(owners, gossip_entries(owners), strict=True)
        )
