"""Incoming messages: who sent one, and which parts of the core learn of it, in which order.

A link is tied to a member by the first header that names one. Of a stranger's messages, only heartbeats
count: they are answered, and a MEET starts a handshake. A member's header is read first, whatever the
message's type. Its heartbeat is then answered, and applied last: address, role, claims, gossip, extensions.

Only a PONG on our own link proves that the member has seen our PING, so only that confirms anything.

Source: the Redis cluster specification, "Heartbeat and gossip messages".
"""

from dataclasses import dataclass

from gossip.bus.detector import FailureDetector
from gossip.bus.duplicate_ids import DuplicateIds, is_refusal
from gossip.bus.gossip_section import GossipSection
from gossip.bus.handshake import Handshake
from gossip.bus.introductions import Introductions
from gossip.bus.links import BusLinks
from gossip.bus.sender import Sender
from gossip.bus.silence import Silence
from gossip.context import Context
from gossip.durable.protocol import DurableProtocol
from gossip.effects import Deliver, DeliverNote, LogLevel
from gossip.elections.election import Candidate, Voter
from gossip.elections.failover import ManualFailover
from gossip.elections.lag import ReplicaLag
from gossip.epochs import Epochs
from gossip.fencing.confirmation import RejoinConfirmation
from gossip.health import Health
from gossip.member import Link, Member, lineage_from
from gossip.messages import (
    NOTE_TOPICS,
    REQUIRED_OFFSETS,
    SEARCH_REQUESTS,
    AuthAck,
    AuthRequest,
    Fail,
    Header,
    ManualFailoverStart,
    Message,
    MessageFlag,
    MessageType,
    Module,
    NodeFlag,
    Ping,
    Publish,
    RecordMessage,
    Update,
    VoterMessage,
    type_of,
)
from gossip.ownership.claims import SlotClaims
from gossip.ownership.handover import SlotHandover
from gossip.ownership.lost_claims import LostClaims
from gossip.voters import NEVER_NAMED
from gossip.voting.voter_change import VoterChange
from gossip.voting.voter_sync import VoterSync

_FIRST_TAG = NEVER_NAMED.tag


@dataclass(frozen=True, slots=True, kw_only=True)
class Receiver:
    ctx: Context
    outgoing: Sender
    links: BusLinks
    epochs: Epochs
    detector: FailureDetector
    silence: Silence
    introductions: Introductions
    copies: DuplicateIds
    handshake: Handshake
    gossip_section: GossipSection
    manual: ManualFailover
    lag: ReplicaLag
    voter: Voter
    candidate: Candidate
    confirmation: RejoinConfirmation
    health: Health
    lost_claims: LostClaims
    claims: SlotClaims
    handover: SlotHandover
    voter_sync: VoterSync
    voter_change: VoterChange
    durable: DurableProtocol | None

    def receive(self, link: Link, message: Message) -> None:
        ctx, header = self.ctx, message.header
        ctx.received[type_of(message)] += 1
        identity = header
        if link.member is None:
            identity = link.stranger = header or link.stranger
        sender = self._sender(link, identity)
        if sender is not link.member and sender is not None and identity is not None:
            kind = message.type if isinstance(message, Ping) else None
            if not self._recognize(link, sender, identity, kind):
                return
        if (
            header is not None
            and (ctx.state.voters_tag > _FIRST_TAG or header.voters_tag > _FIRST_TAG)
            and not self.voter_sync.admit(link, sender, header, message)
        ):
            return
        if sender is not None and (link.inbound or sender is link.member):
            if header is not None:
                self._observe(sender, header)
            self.heard(sender, ctx.now_ms)
        if isinstance(message, Ping):
            self._heartbeat(link, sender, message)
        elif sender is not None:
            self._from_member(link, sender, message)
        elif isinstance(message, Fail):
            text = f"Ignoring FAIL message from unknown node {message.header.sender} about {message.node}"
            ctx.log(LogLevel.NOTICE, text)

    def identify(self, link: Link) -> bool:
        """Whether the link is tied to a member. Ties it if its stranger has become one."""
        if link.member is None and link.stranger and (sender := self._sender(link, link.stranger)):
            self._recognize(link, sender, link.stranger, None)
        return self._sender(link, None) is not None

    def heard(self, sender: Member, at_ms: int) -> None:
        """Record that a member was alive at that time."""
        if sender.voters_tag in (self.ctx.state.voters_tag, 0):  # see `gossip.voting.voter_sync`
            sender.data_received_ms = at_ms
            self.health.heard(sender)
        if sender.link is None and not sender.queued:
            self.ctx.timers.by(sender, self.ctx.now_ms)

    def _sender(self, link: Link, header: Header | None) -> Member | None:
        """The member that sent the message; None for an unknown node."""
        if header is None:
            return link.member if link.member is not None and not link.member.handshake else None
        member = self.ctx.state.members.get(header.sender)
        return None if member is None or member.handshake else member

    def _recognize(self, link: Link, sender: Member, header: Header, kind: MessageType | None) -> bool:
        """Whether to process a message whose sender is new on this link; `kind` is the heartbeat type."""
        if sender.myself:
            self._met_ourselves(link, sender, header, kind)
            return False
        if link.member is None:
            if self.copies.refuse(link, sender, header, kind):
                return False
            self.links.adopt(link, sender)
        return True

    def _met_ourselves(self, link: Link, me: Member, header: Header, kind: MessageType | None) -> None:
        """Handle our own id in a header: we met ourselves, now have a member's address, or have a copy."""
        member = link.member
        if header.run != self.ctx.run:
            self.copies.note(me, header.ip or link.peer_ip, header.port)
        if link.inbound and kind in (MessageType.PING, MessageType.MEET):
            self.outgoing.ping(link, MessageType.PONG)  # the other end learns that it has not found a member
        elif member is not None and member.handshake:
            self.handshake.forget(member)
        elif member is not None and member.link is link:
            self.handshake.answered_by_another(member)

    def _observe(self, sender: Member, header: Header) -> None:
        if header.message_flags & MessageFlag.EXT_DATA:
            sender.extensions = True
        if header.flags != sender.own_flags:
            self.outgoing.learn_dialect(sender, header.flags)
        self.epochs.observe(sender, header)
        sender.says_ok, sender.voters_tag = header.state_ok, header.voters_tag
        sender.is_durable = header.is_durable
        sender.keeps_records = bool(header.message_flags & MessageFlag.KEEPS_RECORDS)
        sender.searches = bool(header.run and header.message_flags & MessageFlag.SEARCHES)
        if sender.run in (None, header.run):  # the process at its address
            sender.unproven, sender.doubts = header.unproven, header.doubts
            sender.lineage = None if header.replica_of else header.lineage or lineage_from(header.run)
        if bool(header.offset) != bool(sender.offset):
            self.ctx.version += 1
        sender.offset = header.offset
        sender.offset_ms = self.ctx.now_ms
        self.lag.observe(sender, header)
        if header.message_flags & MessageFlag.PAUSED:
            self.manual.observe(sender, header)

    def _heartbeat(self, link: Link, sender: Member | None, ping: Ping) -> None:
        """PING, PONG or MEET."""
        header = ping.header
        if sender is not None:
            self.lost_claims.heard(link, sender, ping)
        if ping.type is not MessageType.PONG:
            if ping.type is MessageType.MEET or not self.ctx.me.ip:
                self.handshake.learn_own_address(link)
            elif sender is not None:
                self.handshake.pinged_by_member(link)
            if sender is None and ping.type is MessageType.MEET:
                self.handshake.met(link, header)
                self.introductions.expect()
            if not (sender and sender.newcomer and self.introductions.welcome(link, sender)):
                self.outgoing.answer(link, ping)
        if not link.inbound:
            member = link.member
            assert member is not None
            if ping.type is MessageType.PONG:
                link.unanswered = max(link.unanswered - 1, 0)
                self.links.greeted(link)
                if is_refusal(ping):
                    link.run = header.run
                    self._refused(member, sender, ping)
                    return
            if member.handshake:
                if not self.handshake.finish(link, header):
                    return
                sender = member
                self.introductions.met(member)
                sender.data_received_ms = self.ctx.now_ms
                self._observe(sender, header)
            elif member is not sender:
                self.handshake.answered_by_another(member, sender, header)
                return
            if link.run is None or self.copies.refusals:
                link.run = header.run
                self.copies.admit(header.sender)
        if sender is not None:
            self._learn(link, sender, ping)

    def _refused(self, member: Member, sender: Member | None, ping: Ping) -> None:
        """The answering peer knows another node by our id."""
        if member.handshake:
            self.handshake.forget(member)
        elif member is sender:
            self.detector.answered(member)
        self.copies.refused(ping.header.sender, ping.gossip[0])

    def _learn(self, link: Link, sender: Member, ping: Ping) -> None:
        """Apply everything in a member's heartbeat."""
        header = ping.header
        if sender.no_failover != bool(header.flags & NodeFlag.NOFAILOVER):
            sender.no_failover = not sender.no_failover
            self.ctx.save_news(sender)
        if ping.type is not MessageType.PONG:
            self.handshake.update_address(sender, link, header)
        elif not link.inbound:
            if sender.extensions and ping.extensions.shard_id is None:
                sender.silent_pongs += 1
            self.detector.answered(sender)
        if sender.failed and sender.says_ok and not sender.ping_sent_ms:
            self.outgoing.ping(sender.link, brief=True)  # its answer clears the verdict
        self.claims.learn_role(sender, header)
        self.claims.compare(sender, header)
        self.claims.leave_sub_replica()
        # Out of touch, we may have been replaced, and a new epoch would undo that.
        if header.config_epoch == self.ctx.me.config_epoch and self.health.in_touch:
            self.epochs.resolve_collision(sender)
        self.gossip_section.listen(sender, ping)
        if sender.is_replica and sender.primary is None:  # the gossip may have introduced its primary
            self.claims.learn_role(sender, header)
        sender.heartbeat_tag = header.voters_tag
        if ping.extensions.shard_id == self.ctx.me.shard_id:
            self.claims.heard_from_own_shard(sender)
        self.gossip_section.read_extensions(sender, ping.extensions)
        if ping.type is MessageType.PONG and not link.inbound and sender.node_id in self.ctx.state.members:
            self.confirmation.answered(sender, link, ping)
            self.handover.answered(sender, link)

    def _from_member(self, link: Link, sender: Member, message: Message) -> None:
        match message:
            case Fail(node=node):
                if (about := self.ctx.state.members.get(node)) is not None:
                    self.detector.told(about, sender)
                    self.confirmation.told(about, sender)
            case Update():
                self.claims.updated(message)
            case AuthRequest(header=header):
                self.ctx.pace.note(sender, self.ctx.now_ms)
                self.candidate.rival_asked(sender, header)
                self.voter.asked(sender, header)
            case AuthAck(header=header):
                self.candidate.voted(sender, header)
            case ManualFailoverStart():
                self.manual.requested(link, sender)
            case Publish(channel=channel, payload=payload, sharded=sharded):
                self.ctx.local.append(Deliver(channel, payload, sharded))
            case Module(module_id=module_id, payload=payload) if module_id in NOTE_TOPICS:
                self.ctx.local.append(DeliverNote(sender.node_id, payload, module_id))
            case Module(module_id=module_id, payload=payload) if module_id == SEARCH_REQUESTS:
                self.silence.requested(self.ctx.state.members.get(payload.decode("latin-1")))
            case Module(module_id=module_id, payload=payload) if module_id == REQUIRED_OFFSETS:
                self.lag.told(payload)
            case VoterMessage() if sender is link.member:
                self.voter_change.receive(link, sender, message)
            case RecordMessage() if sender is link.member and self.durable is not None:
                self.durable.receive(link, sender, message)
            case Module() | Ping() | VoterMessage() | RecordMessage():
                pass
