"""How the voter set changes, without an outage and without two majorities that share no node.

One node, the *coordinator*, sends each of these requests until enough nodes have replied:

    PREPARE   the old voters promise to accept no lower ballot, and report what they have accepted
    ACCEPT    they accept the highest proposal reported, or else ours     ──▶ the joint stage
    COLLECT   they have saved the joint stage, and send their views
    INSTALL   the new voters save the sum of those views
    RELEASE   the primaries no longer rely on the old voters alone        ──▶ the next version

The first two are one round of Paxos, so competing changes agree on one successor. PREPARE also needs
a majority of the new voters, without which the joint stage would stop the cluster. A new proposal to leave
Redis's rule needs every member, and all must know the same members. Then only one proposal is ever accepted,
although the primaries may change meanwhile.

After COLLECT, the old voters alone decide nothing more, and the coordinator knows the epochs, claims
and shards' records that any majority of them knew. A voter holds its view back while the result of
an earlier vote is open, because the new voters would not wait for that winner (`gossip.elections.election`).

A primary that is cut off serves until its lease ends (`gossip.health`). New voters may have missed it for
longer than the old ones, and could replace it sooner. So RELEASE waits for every primary with slots, or until
all leases from before COLLECT have ended. When the cluster leaves Redis's rule, it also waits for every
member that has not failed.

The coordinator keeps nothing on disk. A voter that has accepted a proposal, or is in the joint stage, takes
over after a while; several coordinators do no harm. A proposal that nobody has accepted ends with its
proposer, or expires.

Source: Lamport, "Paxos Made Simple".
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from zlib import crc32

from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.sender import Sender, open_links
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.elections.election import Voter
from gossip.errors import ClusterError
from gossip.health import Health
from gossip.member import Link, Member
from gossip.messages import NodeId, VoterMessage, VoterStep
from gossip.state import random_node_id
from gossip.voters import VOTERS_MAX, Proposal, VoterSet, format_voters
from gossip.voting.voter_sync import VoterSync

TAKE_OVER_RESENDS = 5
EXPIRY_MS_MIN = 10_000
LEASE_MARGIN_MS = 100
"""For messages that were under way during COLLECT."""
FORCE_STEPS = 16
"""How many versions the lost voters may have agreed on unnoticed."""
BALLOT_MAX = 2**64 - 1


@dataclass(slots=True)
class _Round:
    """A request of ours, the nodes that have agreed to it, and the highest proposal that they reported.

    `blank` are those that reported none.
    """

    request: VoterMessage
    resend_ms: int = 0
    agreed: set[NodeId] = field(default_factory=set)
    highest: Proposal | None = None
    blank: set[NodeId] = field(default_factory=set)


class VoterChange:
    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        sync: VoterSync,
        health: Health,
        voter: Voter,
        copies: DuplicateIds,
    ) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._sync = sync
        self._health = health
        self._voter = voter
        self._copies = copies
        self._wanted: VoterSet | None = None  # the joint stage that an operator has asked us for
        self._expires_ms = 0
        self._round: _Round | None = None
        self._rival_ballot = 0
        self._stage_ms = 0  # when we entered the present stage
        self._leases_end_ms = 0

    @property
    def next_voters(self) -> frozenset[NodeId] | None:
        """The set that a change in progress leads to, as far as we know; None if there is no change."""
        state = self._ctx.state
        return (state.accepted.joint if state.accepted else self._wanted or state.voter_set).next

    def restart(self) -> None:
        """Drop what belongs to an earlier stage, and watch over an unfinished change."""
        self._wanted, self._rival_ballot, self._stage_ms = None, 0, self._ctx.now_ms
        self._stand_by()

    # the operator

    def propose(self, version: int, nodes: Sequence[NodeId], cause: str = "user request") -> None:
        """CLUSTER VOTERS SET. Raises ClusterError."""
        ctx, state = self._ctx, self._ctx.state
        present, ids = state.voter_set, self._check_ids(nodes)
        if version != present.version:
            raise ClusterError(f"The version of the voters is {present.version}, not {version}")
        if self.next_voters not in (None, ids):
            raise ClusterError("Another change of the voters is in progress")
        if self.next_voters is not None or not (ids or present.current):
            return
        if not present.current:
            self._check_members()
        self.require_majorities(ids)
        origin = present.origin if present.current else random_node_id(ctx.rng)
        self._wanted = present._replace(origin=origin, next=ids)
        self._expires_ms = ctx.now_ms + max(2 * ctx.settings.node_timeout_ms, EXPIRY_MS_MIN)
        ctx.log(LogLevel.NOTICE, f"Proposing {format_voters(ids)} as the voters ({cause}).")
        self.proceed()

    def require_majorities(self, new: frozenset[NodeId] | None) -> None:
        """Raises ClusterError if a change to these voters could not finish now."""
        for which, voters in (("current", self._ctx.state.voter_set.current), ("new", new)):
            if voters is not None and not self._is_reachable(voters):
                raise ClusterError(f"A majority of the {which} voters must be reachable")

    def force(self, nodes: Sequence[NodeId]) -> None:
        """CLUSTER VOTERS FORCE. Raises ClusterError."""
        state = self._ctx.state
        present, ids = state.voter_set, self._check_ids(nodes)
        if ids and not present.named:
            raise ClusterError("No voters are named. Use CLUSTER VOTERS SET, or CLUSTER FAILOVER TAKEOVER")
        if present.named or self.next_voters is not None:
            self._ctx.log(LogLevel.WARNING, "Replacing the voters without a majority (user request).")
            origin = (state.accepted.joint if state.accepted else present).origin
            self._announce(VoterSet(origin, present.version + FORCE_STEPS, ids))

    def check_may_leave(self, node_id: NodeId, verb: str) -> None:
        """Raises ClusterError if the node is a named voter, or about to become one."""
        if node_id in self._ctx.state.voter_set.named or node_id in (self.next_voters or ()):
            raise ClusterError(f"Can't {verb} a voter. Replace it first with CLUSTER VOTERS SET")

    def _check_ids(self, nodes: Sequence[NodeId]) -> frozenset[NodeId]:
        state = self._ctx.state
        if self._copies.disputed:
            raise ClusterError("Another node has this node's ID")
        if len(nodes) > VOTERS_MAX:
            raise ClusterError(f"A cluster can have at most {VOTERS_MAX} named voters")
        for node in nodes:
            member = state.members.get(node)
            if (member is None or member.handshake) and node not in state.voter_set.named:
                raise ClusterError(f"Unknown node {node}")
            if member is not None and member.keeps_records is False and (state.registers or state.records):
                raise ClusterError(f"Node {node} is too old to keep the records of durable shards")
            if nodes.count(node) > 1:
                raise ClusterError(f"Node {node} specified multiple times")
        return frozenset(nodes)

    def _is_reachable(self, voters: frozenset[NodeId]) -> bool:
        state = self._ctx.state
        return state.is_majority_of(
            voters, {node for node, each in state.members.items() if not each.unreachable}
        )

    def _check_members(self) -> None:
        for member in self._ctx.state.others():
            if member.unreachable or member.no_address:
                raise ClusterError(f"Naming voters needs every node, but {member.node_id} is unreachable")
            if member.data_received_ms and not member.voters_tag:
                raise ClusterError(f"Node {member.node_id} does not support named voters")

    # every node

    def receive(self, link: Link, sender: Member, message: VoterMessage) -> None:
        """Handle a member's request or reply."""
        state = self._ctx.state
        if message.step is VoterStep.STATE or message.voter_set != state.voter_set or self._copies.disputed:
            return
        if state.registers and state.voter_set.next and not sender.keeps_records:
            return  # a node without records would not pass them on
        if message.registers:  # as a voter, we answer from them without saving again
            state.merge_registers(message.registers)
            self._ctx.save(fsync=True)
        if message.is_reply:
            self._count(sender, message)
            self._advance()
            return
        before = state.promised, state.accepted
        if (reply := self._answer(message)) is not None:
            self._outgoing.send(link, reply)
        if before != (state.promised, state.accepted):
            self._stand_by()

    def _answer(self, request: VoterMessage) -> VoterMessage | None:
        """The reply to a request, or None if it has to be repeated later."""
        ctx, state = self._ctx, self._ctx.state
        reply = VoterMessage(self._outgoing.header(), request.step, state.voter_set, is_reply=True)
        match request.step:
            case VoterStep.PREPARE | VoterStep.ACCEPT:
                after = request.ballot, request.proposal or state.accepted
                if request.ballot >= state.promised and after != (state.promised, state.accepted):
                    state.promised, state.accepted = after
                    ctx.save(fsync=True)
                return reply._replace(ballot=state.promised, proposal=state.accepted, members=self._members())
            case VoterStep.COLLECT:
                is_open = self._voter.awaits_winner(self._stage_ms)
                return None if is_open else self._with_view(reply)
            case VoterStep.INSTALL:
                self._sync.merge(request.view, state.voter_set)
                ctx.save(fsync=True)
                return reply
            case _:
                return None if self._health.relies_on_kept_lease() else reply

    def _with_view(self, message: VoterMessage) -> VoterMessage:
        state = self._ctx.state
        registers = tuple(state.registers.values()) if state.voter_set.next else ()
        return message._replace(view=self._outgoing.view(), registers=registers)

    def _members(self) -> int:
        """A checksum of the members' ids, where they must be equal."""
        state = self._ctx.state
        if state.voter_set.current:
            return 0
        return crc32("".join(sorted(each.node_id for each in (state.me, *state.others()))).encode())

    def _stand_by(self) -> None:
        """Leave the change to another node for a random time, which is longer if many may take over."""
        ctx = self._ctx
        self._round = None
        if self.next_voters is None:
            ctx.timers.cancel(TimedTask.VOTERS)
        else:
            resends = TAKE_OVER_RESENDS + ctx.rng.random() * max(len(ctx.state.voters()), TAKE_OVER_RESENDS)
            ctx.timers.at(TimedTask.VOTERS, ctx.now_ms + int(resends * ctx.resend_ms))

    # the coordinator

    def proceed(self) -> None:
        """On a timer: take over, repeat our request, or give up."""
        ctx, state = self._ctx, self._ctx.state
        self._drop_hopeless()
        if self._wanted and not state.accepted and ctx.now_ms >= self._expires_ms:
            self._give_up()
        is_ours = self._round or self._wanted or state.accepted or ctx.me.votes or not state.size
        if self.next_voters is None or self._copies.disputed or not is_ours:
            self._stand_by()
            return
        if self._round is None and state.voter_set.next is not None:
            self._begin(VoterStep.COLLECT)
        elif self._round is None:
            number = (max(state.promised, self._rival_ballot) >> 32) + 1
            self._begin(VoterStep.PREPARE, min(number << 32 | crc32(ctx.me.node_id.encode()), BALLOT_MAX))
        self._advance()

    def _drop_hopeless(self) -> None:
        """Drop an accepted proposal whose voters are gone, if the promises show that it was not chosen."""
        state, round_, new = self._ctx.state, self._round, self.next_voters
        if state.accepted is None or round_ is None or new is None or self._is_reachable(new):
            return
        if state.is_majority_of(state.voter_set.current, round_.blank):
            state.accepted = self._wanted = None
            self._ctx.save(fsync=True)
            self._ctx.log(
                LogLevel.WARNING, "The voters were not changed, because the new ones are unreachable."
            )

    def _give_up(self) -> None:
        reason = "another node has proposed a change too"
        if self._round is not None:
            silent = ", ".join(each.node_id for each in self._awaited(self._round)[:VOTERS_MAX])
            reason = f"these nodes do not answer, or know other members: {silent}"
        self._ctx.log(LogLevel.WARNING, f"The voters were not changed, because {reason}.")
        self._wanted = None

    def _begin(self, step: VoterStep, ballot: int = 0, proposal: Proposal | None = None) -> None:
        header, voter_set = self._outgoing.header(), self._ctx.state.voter_set
        request = VoterMessage(header, step, voter_set, ballot=ballot, proposal=proposal)
        self._round = _Round(self._with_view(request) if step is VoterStep.INSTALL else request)

    def _advance(self) -> None:
        """Take every step that is due. We answer our own requests first, so a ballot is never used twice."""
        ctx = self._ctx
        while (round_ := self._round) is not None:
            if ctx.me.node_id not in round_.agreed and (reply := self._answer(round_.request)):
                self._count(ctx.me, reply)
            elif self._is_complete(round_):
                self._conclude(round_)
            else:
                if ctx.now_ms >= round_.resend_ms:
                    round_.resend_ms = ctx.now_ms + ctx.resend_ms
                    links = open_links(each for each in self._awaited(round_) if not self._is_silent(each))
                    self._outgoing.send_all(links, round_.request._replace(header=self._outgoing.header()))
                ctx.timers.at(TimedTask.VOTERS, round_.resend_ms)
                return

    @staticmethod
    def _is_silent(member: Member) -> bool:
        return member.unreachable and member.ping_sent_ms > member.data_received_ms

    def _count(self, sender: Member, reply: VoterMessage) -> None:
        round_ = self._round
        if round_ is None or reply.step is not round_.request.step or reply.ballot < round_.request.ballot:
            return
        if reply.ballot > round_.request.ballot:
            self._rival_ballot = reply.ballot
            self._stand_by()
            return
        if reply.step is VoterStep.PREPARE:
            if reply.proposal is None:
                round_.blank.add(sender.node_id)
            elif round_.highest is None or reply.proposal.ballot > round_.highest.ballot:
                round_.highest = reply.proposal
            if round_.highest is None and reply.members != self._members():
                return
        elif reply.proposal != round_.request.proposal:  # the refusal of an earlier ACCEPT
            return
        self._sync.merge(reply.view, reply.voter_set)
        round_.agreed.add(sender.node_id)

    def _awaited(self, round_: _Round) -> list[Member]:
        """The members that a request is for and that have not agreed yet."""
        state = self._ctx.state
        old, new = state.voter_set.current, round_.highest.joint.next if round_.highest else self.next_voters
        assert new is not None
        members: Sequence[Member]
        match round_.request.step:
            case VoterStep.PREPARE | VoterStep.RELEASE if not old:
                members = state.others()
            case VoterStep.PREPARE:
                members = [*state.members_of(old), *state.members_of(new)]
            case VoterStep.INSTALL:
                members = state.members_of(new)
            case VoterStep.RELEASE:
                members = state.slot_owners()
            case _:
                members = state.members_of(old)
        return [each for each in dict.fromkeys(members) if each.node_id not in round_.agreed]

    def _is_complete(self, round_: _Round) -> bool:
        state, agreed = self._ctx.state, round_.agreed
        old, new = state.voter_set.current, round_.highest.joint.next if round_.highest else self.next_voters
        assert new is not None
        match round_.request.step:
            case VoterStep.PREPARE:
                if not old and not all(each.failed and round_.highest for each in self._awaited(round_)):
                    return False
                return (
                    state.is_majority_of(old, agreed)
                    and state.is_majority_of(new, agreed)
                    and self._is_reachable(new)
                )
            case VoterStep.INSTALL:
                return state.is_majority_of(new, agreed)
            case VoterStep.RELEASE:
                if not old and not all(each.failed for each in self._awaited(round_)):
                    return False
                have_ended = self._ctx.now_ms > self._leases_end_ms
                return have_ended or all(each.node_id in agreed for each in state.slot_owners())
            case _:
                return state.is_majority_of(old, agreed)

    def _conclude(self, round_: _Round) -> None:
        request = round_.request
        match request.step:
            case VoterStep.PREPARE:
                joint = round_.highest.joint if round_.highest else self._wanted
                assert joint is not None
                self._begin(VoterStep.ACCEPT, request.ballot, Proposal(request.ballot, joint))
            case VoterStep.ACCEPT:
                assert request.proposal is not None
                self._announce(request.proposal.joint)
                self._begin(VoterStep.COLLECT)
            case VoterStep.COLLECT:
                self._leases_end_ms = self._ctx.now_ms + self._health.lease_ms + LEASE_MARGIN_MS
                self._begin(VoterStep.INSTALL)
            case VoterStep.INSTALL:
                self._begin(VoterStep.RELEASE)
            case _:
                origin, version, _, voters = request.voter_set
                assert voters is not None
                self._announce(VoterSet(origin, version + 1, voters))

    def _announce(self, voter_set: VoterSet) -> None:
        self._sync.adopt(voter_set)
        self._outgoing.send_voters(open_links(self._ctx.state.others()))
