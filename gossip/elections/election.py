"""How a failed primary is replaced: by the replica that a majority of the voters elects.

The voter's rules (`Voter`; `gossip.voters` says who is one). It votes once per epoch, and never in an epoch
older than its current one. It votes only for a replica whose primary has failed, or on FORCE_ACK (a manual
failover). It does not vote for a second replica of the same primary within two node timeouts, so that the
winner has time to announce itself (unless the primary has been re-elected since). It refuses a replica whose
claim to any slot is older than the owner's config epoch, and one whose shard has a record (`gossip.durable`).
The vote is on disk before it is sent.
While the primary still answers the voter, the vote is postponed; it is given once the primary stops
answering, if still needed (the request may arrive before the voter notices that its link to the dead primary
is closed). It is also postponed for a replica that is behind (`gossip.elections.lag`).

A request counts only in its own stage of the voter set; in a new stage the candidate starts over. A candidate
that is a named voter asks itself too, by the same rules. Its own vote does not keep it from voting for a
sibling in a later epoch, or two such candidates would block each other. It then withdraws its own votes, and
does not ask while that sibling may still win.

The candidate's steps (`Candidate`):

    primary fails ──▶ GATHER offsets of the other replicas ──▶ WAIT by rank ──▶ ASK every voter
                                                                                  │ majority  │ timeout
                                                                               promoted     again later

These start when the primary is not only marked failed but gone (`gossip.elections.presence`), or when the
replica contests it (`gossip.elections.succession`). Such a request has FORCE_ACK, for voters that do not know
that rule. The others postpone their votes while the primary responds with current data. The candidate asks
again as after a collision, because nodes that have just started may have no links yet.

A replica's rank is the number of live siblings with a greater offset, or with the same offset and a smaller
id. So ranks differ, and two replicas do not split the votes. The best replica asks at once, and rank k asks
after k * RANK_DELAY_MS: ample time for a better one to be elected and announce it.

When several primaries fail together, their replicas' elections would collide in one epoch, in which each
voter votes once. So the shards take turns in the order of their primaries' ids, going round from the shard
that asked last. A shard's turn comes as soon as all before it are replaced, so each election takes only a
round trip. When more than FEW_SHARDS wait, it is enough that the one before has asked: a request goes to the
voters first, so they get the requests in the order of their epochs, and give several votes with one write to
disk. A shard that does not ask loses its turn after SHARD_DELAY_MS, or later in a large cluster.

In a large cluster, requests go only to primaries, voters and the replicas that may be candidates too. A
manual failover, during which clients wait, first asks just over a majority, and the others after SPARE_MS.

Redis waits half a second plus a random delay before any replica asks. We wait only where we must, and meet
the purposes of that delay as follows:
- The offsets must be known. When its primary fails, a candidate pings its live siblings and waits at most
  OFFSETS_WAIT_MS for their answers. The primary is dead, so the offsets no longer change.
- The FAIL must have reached the voters, which ignore a request while they think the primary healthy. The
  candidate sends FAIL again right before its request, on the same link, which keeps order.
- Elections must not collide. The turns above see to that. A candidate that hears another request in its
  epoch, or of a later epoch, may get no more votes. It asks again in a new epoch when its turn comes, but not
  before two turns' time, doubled with each request. A voter may vote again for the candidate it chose
  before (redis-server would not, for two node timeouts). Votes are counted separately for every epoch we
  asked in.

Offsets are comparable only within one history. A node that was made a replica of the failed primary but never
received its stream may have the history of an earlier, replaced primary. It ranks after its siblings.

An attempt without a majority expires after max(2 * node timeout, 2000) ms, and the next one starts after
twice that. A replica does not stand if it never had its shard's data, if it has been cut off from its primary
for more than `replica_validity_factor` node timeouts, or if it received writes that it cannot apply and so
knows to be missing. Data belongs to a shard, not to one primary: a replica that has just switched to a new
primary can replace it, should it die at once. A manual failover accepts any data, including stale data and
data that a restarted replica loaded from its files.

Source: the Redis cluster specification, "Replica election and promotion", "Masters reply to replica vote
request", "Replica rank".
"""

from dataclasses import dataclass, field
from operator import attrgetter

from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.sender import Sender, open_links
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.elections.failover import RoleChanges
from gossip.elections.lag import ReplicaLag
from gossip.elections.presence import LivenessCheck
from gossip.epochs import Epochs
from gossip.member import Member
from gossip.messages import (
    AuthAck,
    AuthRequest,
    Fail,
    Header,
    MessageFlag,
    NodeId,
    RecordMessage,
    RecordStep,
)
from gossip.records import ShardRecord
from gossip.settings import StreamState

RANK_DELAY_MS = 500
SHARD_DELAY_MS = 100
SHARD_DELAY_MS_PER_MEMBER = 4
SHARD_DELAY_MS_MAX = 1_000
FEW_SHARDS = 4
JITTER_MS = 2
"""Keeps our request from overtaking the one that we have just heard."""
SPARE_VOTERS = 2
SPARE_MS = 50
OFFSETS_WAIT_MS = 200
RELOG_MS = 10_000
QUIET_MS = 5_000
RECHECK_MS = 1_000
LOOK_PERIOD_MS = 100


def _is_connecting(member: Member) -> bool:
    """Whether it is a voter that we cannot ask yet, as just after our start."""
    return member.votes and member.link is not None and not (member.link.is_open or member.unreachable)


def _is_manual(request: Header) -> bool:
    return bool(request.message_flags & MessageFlag.FORCE_ACK) and not request.doubts


class Voter:
    def __init__(
        self, ctx: Context, outgoing: Sender, presence: LivenessCheck, copies: DuplicateIds, lag: ReplicaLag
    ) -> None:
        self._ctx = ctx
        self._lag = lag
        self._copies = copies
        self.own_votes: set[int] = set()  # the epochs in which we voted for ourselves
        self._outgoing = outgoing
        self._presence = presence
        self._postponed: tuple[Member, Header] | None = None
        if ctx.state.last_vote_epoch > max(each.config_epoch for each in ctx.state.members.values()):
            ctx.withholds_until_ms = ctx.now_ms + ctx.settings.vote_ms  # nodes.conf does not say for whom

    def asked(self, candidate: Member, header: Header) -> None:
        """Handle an AUTH REQUEST: vote now or later, or log why not."""
        ctx = self._ctx
        if not ctx.me.votes:
            return
        primary = candidate.primary
        if not header.run and primary and primary.failed and primary.requires_more(header.offset):
            # Valkey 9.1 sets the flag for its best replica too, so it does not show a manual failover.
            header = header._replace(message_flags=header.message_flags & ~MessageFlag.FORCE_ACK)
        refusal = self._refusal(candidate, header)
        if not (refusal or _is_manual(header)) and self._lag.warn(candidate, header) and header.doubts:
            refusal = "it is behind"  # it asks again if its primary's new process has even less
        if refusal:
            ctx.log(LogLevel.WARNING, f"Failover auth denied to {candidate.label}: {refusal}")
            if record := self._record_of(candidate):
                ctx.decisions["vote refused for a record"] += 1
                news = RecordMessage(self._outgoing.header(), RecordStep.INQUIRE, record.shard, is_reply=True)
                self._outgoing.send(candidate.link, news._replace(record=record))
        elif why := self._why_wait(candidate, header):
            ctx.log(LogLevel.NOTICE, f"Failover auth for {candidate.label} postponed: {why}")
            self._postponed = candidate, header
            ctx.timers.by(TimedTask.VOTE, ctx.now_ms + LOOK_PERIOD_MS)
        else:
            self._vote(candidate)

    def proceed(self) -> None:
        """Give the postponed vote once nothing prevents it."""
        if self._postponed is None:
            return
        candidate, header = self._postponed
        if not self._ctx.me.votes or self._refusal(candidate, header):
            self._postponed = None
        elif self._why_wait(candidate, header):
            self._ctx.timers.by(TimedTask.VOTE, self._ctx.now_ms + LOOK_PERIOD_MS)
        else:
            self._vote(candidate)

    def _why_wait(self, candidate: Member, header: Header) -> str:
        """Why the vote is postponed, "" if it is not."""
        primary = candidate.primary
        assert primary is not None
        if _is_manual(header) or (header.doubts and primary.unproven):
            return ""
        if primary.myself or self._presence.answers(primary):
            return "its master responds"
        is_behind = primary.requires_more(max(header.offset, candidate.offset))
        return "it is behind" if is_behind and self._ctx.now_ms < self._lag.wait_ends_ms(primary) else ""

    def _vote(self, candidate: Member) -> None:
        ctx = self._ctx
        assert candidate.primary is not None
        self._postponed = None
        ctx.state.last_vote_epoch = ctx.state.current_epoch
        ctx.save_epochs()
        if candidate.myself:
            self.own_votes.add(ctx.state.current_epoch)
            ctx.withholds_until_ms = ctx.now_ms + ctx.settings.vote_ms
            ctx.timers.by(TimedTask.ELECTION, ctx.now_ms + 1)
        else:
            if candidate.primary is ctx.me.primary:
                self.own_votes.clear()
            candidate.primary.voted_ms = ctx.now_ms
            candidate.primary.voted_for = candidate.node_id
            candidate.primary.voted_epoch = ctx.state.current_epoch
            self._outgoing.send(candidate.link, AuthAck(self._outgoing.header()))
        text = f"Failover auth granted to {candidate.label} for epoch {ctx.state.current_epoch}"
        ctx.log(LogLevel.NOTICE, text)

    def awaits_winner(self, voted_by_ms: int) -> bool:
        """Whether a vote that we gave by that time may still elect a primary that we do not know of."""
        return any(
            each.voted_ms <= voted_by_ms and self._ctx.now_ms < self._ctx.vote_ends_ms(each)
            for each in self._ctx.state.slot_owners()
        )

    def _record_of(self, candidate: Member) -> ShardRecord | None:
        """The record that we keep for the candidate's shard, unless it is retired."""
        shard = (candidate.said and candidate.said.shard_id) or candidate.shard_id
        register = self._ctx.state.registers.get(shard) or self._ctx.state.registers.get(candidate.shard_id)
        return register.accepted if register and register.accepted and register.accepted.minimum else None

    def _refusal(self, candidate: Member, header: Header) -> str:
        """Why we do not vote for the candidate, "" if we do."""
        ctx = self._ctx
        current = ctx.state.current_epoch
        primary = candidate.primary
        if ctx.state.is_other_stage(header.voters_tag):
            return "it has another version of the voters"
        if ctx.state.has_named_voters and self._copies.disputed:
            return "another node has my ID"
        if self._record_of(candidate):
            return "its shard has a record"
        if header.current_epoch < current:
            return f"reqEpoch ({header.current_epoch}) < curEpoch({current})"
        if ctx.state.last_vote_epoch == current:
            return f"already voted for epoch {current}"
        if candidate.is_primary:
            return "it is a master node"
        if primary is None:
            return "I don't know its master"
        if not (primary.failed or header.message_flags & MessageFlag.FORCE_ACK):
            return "its master is up"
        left_ms = ctx.vote_ends_ms(primary) - ctx.now_ms
        if left_ms > 0 and candidate.node_id != primary.voted_for:
            return f"can't vote about this master before {left_ms} milliseconds"
        for owner, part in ctx.state.owners_of(header.slots - ctx.state.unclaimed):
            if owner.config_epoch > header.config_epoch:
                slot = next(iter(part))
                return f"slot {slot} epoch ({owner.config_epoch}) > reqEpoch ({header.config_epoch})"
        return ""


@dataclass(slots=True)
class ElectionAttempt:
    """One attempt to replace `primary`.

    `awaited` lists the siblings whose offsets are pending. From `ready_ms` on we wait only for our turn, not
    for them or after a collision; it is 0 while we wait for votes. `asked_ms` is when we first asked, `epoch`
    is the last epoch we asked in (0: none yet), and `votes` holds the votes of every such epoch. `spare`
    holds the members that have yet to get the `request`.
    """

    primary: Member
    ready_ms: int
    awaited: list[Member] = field(default_factory=list)
    rank: int = 0
    epoch: int = 0
    asked_ms: int = 0
    spare: list[Member] = field(default_factory=list)
    request: AuthRequest | None = None
    votes: dict[int, set[NodeId]] = field(default_factory=dict)


class Candidate:
    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        epochs: Epochs,
        roles: RoleChanges,
        presence: LivenessCheck,
        lag: ReplicaLag,
        voter: Voter,
    ) -> None:
        self._lag = lag
        self._voter = voter
        self._ctx = ctx
        self._presence = presence
        self._outgoing = outgoing
        self._epochs = epochs
        self._roles = roles
        self._attempt: ElectionAttempt | None = None
        self._last_request = (0, "")  # the latest election: its epoch, and the id of the primary to replace
        self._last_request_ms = 0
        self._logged_reason = ""
        self._logged_ms = 0

    @property
    def waits_for(self) -> tuple[str, str] | None:
        """Why the present election is stalled, as in `Core.election_wait`."""
        primary = self._ctx.me.primary
        if primary is None or not self._called_for(primary, manual=self._ctx.manual.may_ask):
            return None
        return ("no-record", self._logged_reason) if self._logged_reason else None

    def reset(self) -> None:
        """Forget the current attempt; the next one need not wait for it."""
        if self._attempt is not None and self._voter.own_votes:
            self._ctx.withholds_until_ms = 0
        self._attempt = None
        self._logged_reason = ""
        self._ctx.timers.cancel(TimedTask.ELECTION)

    def voted(self, voter: Member, header: Header) -> None:
        """An AUTH ACK came."""
        attempt = self._attempt
        if attempt is not None and voter.votes and header.current_epoch in attempt.votes:
            attempt.votes[header.current_epoch].add(voter.node_id)

    def rival_asked(self, rival: Member, header: Header) -> None:
        """Another replica asks for votes. If it uses our epoch, at most one of us can win: plan a retry."""
        if rival.primary is not None:
            self._note_request(header.current_epoch, rival.primary)
        if self._attempt is not None and self._attempt.epoch == header.current_epoch:
            self._collided(self._attempt)

    def _note_request(self, epoch: int, primary: Member) -> None:
        self._last_request = max(self._recent_request(), (epoch, primary.node_id))
        self._last_request_ms = self._ctx.now_ms

    def _recent_request(self) -> tuple[int, str]:
        """Requests after an earlier failure do not count: nodes that started since have not heard them."""
        is_recent = self._ctx.now_ms - self._last_request_ms < self._ctx.settings.node_timeout_ms
        return self._last_request if is_recent else (0, "")

    def _collided(self, attempt: ElectionAttempt) -> None:
        if not attempt.ready_ms:
            attempt.ready_ms = self._ctx.now_ms + (self._shard_ms << len(attempt.votes))
            if self._ctx.me.votes:  # candidates that vote for themselves would tie again
                attempt.ready_ms += self._ctx.rng.randrange(self._shard_ms)

    def proceed(self) -> None:
        """Take whatever step is due; called after every input while we are a replica."""
        ctx = self._ctx
        primary = ctx.me.primary
        manual = ctx.manual.may_ask
        if primary is None or not primary.slots or not self._called_for(primary, manual=manual):
            if self._attempt is not None:
                self.reset()
            return
        if not ctx.me.contests and (unfit := self._unfit(manual=manual)):
            self._log_stall(unfit)
            ctx.timers.by(TimedTask.ELECTION, ctx.now_ms + RECHECK_MS)
            return
        attempt = self._attempt
        if attempt is not None and (
            attempt.primary is not primary
            or (attempt.epoch and ctx.now_ms - attempt.asked_ms > 2 * self._timeout_ms)
        ):
            attempt = None
        asked = attempt is not None and attempt.epoch
        if not (manual or asked or ctx.me.contests or self._presence.may_be_replaced(primary)):
            self._await_silence(primary)
            return
        if not (manual or asked or ctx.me.contests) and self._awaits_return(primary):
            self._log_stall("This replica is behind, so it waits for its master until the node timeout.")
            ctx.timers.by(TimedTask.ELECTION, ctx.now_ms + LOOK_PERIOD_MS)
            return
        if attempt is None:
            attempt = self._attempt = self._begin(primary, manual=manual)
        self._advance(attempt, manual=manual)

    def _awaits_return(self, primary: Member) -> bool:
        return self._lag.is_behind and self._ctx.now_ms < self._lag.wait_ends_ms(primary)

    def _await_silence(self, primary: Member) -> None:
        """Ping our primary, which is marked failed but is not gone, and check again soon."""
        ctx = self._ctx
        self._log_stall("Master is flagged as failing, but may still be alive.")
        if not primary.ping_sent_ms and ctx.now_ms - primary.pong_received_ms >= LOOK_PERIOD_MS:
            self._outgoing.ping(primary.link)
        ctx.timers.by(TimedTask.ELECTION, ctx.now_ms + LOOK_PERIOD_MS)

    def _called_for(self, primary: Member, *, manual: bool) -> bool:
        ctx = self._ctx
        if ctx.is_recorded:
            return False
        return manual or ctx.me.contests or (primary.failed and not ctx.settings.replica_no_failover)

    def is_fit(self) -> bool:
        """Whether we could replace a primary that has not failed."""
        ctx = self._ctx
        if ctx.is_recorded or ctx.settings.replica_no_failover or ctx.host.stream() is StreamState.STUCK:
            return False
        return self._data_is_fresh(manual=False) and not self._lag.is_behind

    def _unfit(self, *, manual: bool) -> str:
        """Why our data is unfit to replace the primary's; "" if it is fit."""
        if not manual and self._ctx.host.stream() is StreamState.STUCK:
            return (
                "This replica could not apply some writes. CLUSTER FAILOVER FORCE promotes it without them."
            )
        if not self._data_is_fresh(manual=manual):
            return (
                "Disconnected from master for longer than allowed. Please check the"
                " 'cluster-replica-validity-factor' configuration option."
            )
        return ""

    def _data_is_fresh(self, *, manual: bool) -> bool:
        ctx = self._ctx
        if manual:
            return ctx.host.has_data()
        age_ms = ctx.host.data_age_ms(ctx.now_ms)
        settings = ctx.settings
        if age_ms is None:
            return False
        if settings.replica_validity_factor == 0:
            return True
        # The time needed to detect the failure does not count against the replica.
        if age_ms > settings.node_timeout_ms:
            age_ms -= settings.node_timeout_ms
        allowed_ms = settings.node_timeout_ms * settings.replica_validity_factor
        return age_ms <= settings.repl_ping_period_ms + allowed_ms

    @property
    def _timeout_ms(self) -> int:
        return max(self._ctx.settings.vote_ms, 2_000)

    @property
    def _shard_ms(self) -> int:
        """How long a shard's turn lasts."""
        scaled_ms = len(self._ctx.state.members) * SHARD_DELAY_MS_PER_MEMBER
        return min(max(scaled_ms, SHARD_DELAY_MS), SHARD_DELAY_MS_MAX)

    # the steps of an attempt

    def _begin(self, primary: Member, *, manual: bool) -> ElectionAttempt:
        ctx = self._ctx
        attempt = ElectionAttempt(primary, ctx.now_ms)
        self._voter.own_votes.clear()
        if ctx.me.contests:
            ctx.log(LogLevel.WARNING, "The master was restarted or copied, and may lack data that is here.")
        if not manual:
            attempt.awaited = [
                sibling for sibling in self._rivals() if sibling.link is not None and sibling.link.is_open
            ]
        for sibling in attempt.awaited:
            sibling.offset_ms = 0
            self._outgoing.ping(sibling.link)
        if attempt.awaited:
            attempt.ready_ms += OFFSETS_WAIT_MS
        else:
            self._schedule(attempt, manual=manual)
        return attempt

    def _rivals(self) -> list[Member]:
        """The siblings that may be elected too."""
        return [
            sibling
            for sibling in self._ctx.state.siblings()
            if not (sibling.unreachable or sibling.no_failover)
        ]

    def _schedule(self, attempt: ElectionAttempt, *, manual: bool) -> None:
        ctx = self._ctx
        attempt.awaited.clear()
        attempt.rank = 0 if manual else self._rank()
        attempt.ready_ms = ctx.now_ms
        ctx.log(
            LogLevel.NOTICE,
            f"Start of election delayed for {self._turn_ms(attempt, manual=manual) - ctx.now_ms} milliseconds"
            f" (rank #{attempt.rank}, offset {ctx.host.offset()}).",
        )

    def _turn_ms(self, attempt: ElectionAttempt, *, manual: bool) -> int:
        """When to ask for votes, unless another election begins or ends first."""
        if manual or attempt.awaited:
            return attempt.ready_ms
        delay_ms = self._failed_before(attempt.primary) * self._shard_ms + attempt.rank * RANK_DELAY_MS
        barred_ms = self._ctx.vote_ends_ms(attempt.primary) if self._ctx.me.votes else 0
        return max(attempt.ready_ms, self._last_request_ms + JITTER_MS, barred_ms) + delay_ms

    def _failed_before(self, primary: Member) -> int:
        """How many other primaries are to be replaced before ours, suspected ones included."""
        ctx = self._ctx
        _, first = self._recent_request()
        broken = [
            other
            for other in ctx.state.slot_owners()
            if (other.pfail or other.failed or (other.reached and not (other.link and other.link.is_open)))
            and any(not replica.unreachable for replica in other.replicas)
        ]
        # When many die at once, ours may be declared failed before we suspect the others.
        waiting = [other.node_id for other in broken if other.unreachable or len(broken) > FEW_SHARDS]
        if len(waiting) > FEW_SHARDS:
            first += "0"  # sorts right after that id: its turn is over
        ours = (primary.node_id < first, primary.node_id)
        return sum((other < first, other) < ours for other in waiting)

    def _rank(self) -> int:
        me, host = self._ctx.me, self._ctx.host
        mine = (-host.offset(), me.node_id)
        rivals = self._rivals()
        rank = sum((-sibling.offset, sibling.node_id) < mine for sibling in rivals)
        if rivals and host.stream() is StreamState.AWAITED:
            rank += len(rivals) + 1
        return rank

    def _advance(self, attempt: ElectionAttempt, *, manual: bool) -> None:
        ctx = self._ctx
        if attempt.epoch:
            self._count_votes(attempt, manual=manual)
            return
        if attempt.awaited and (
            ctx.now_ms >= attempt.ready_ms or all(sibling.offset_ms for sibling in attempt.awaited)
        ):
            self._schedule(attempt, manual=manual)
        if not attempt.awaited and not manual:
            self._demote(attempt)
        if ctx.now_ms < (turn_ms := self._turn_ms(attempt, manual=manual)):
            self._log_stall("Waiting the delay before I can start a new failover.")
            ctx.timers.by(TimedTask.ELECTION, turn_ms)
        else:
            attempt.asked_ms = ctx.now_ms
            self._ask(attempt, manual=manual)

    def _count_votes(self, attempt: ElectionAttempt, *, manual: bool) -> None:
        ctx = self._ctx
        end_ms = attempt.asked_ms + self._timeout_ms + 1
        if ctx.state.current_epoch > attempt.epoch or ctx.me.contests:
            self._collided(attempt)
        again_ms = self._turn_ms(attempt, manual=manual) if attempt.ready_ms else end_ms
        if ctx.now_ms >= end_ms:
            self._log_stall("Failover attempt expired.")
            ctx.timers.by(TimedTask.ELECTION, end_ms + self._timeout_ms)
        elif won := [epoch for epoch in attempt.votes if ctx.state.is_majority(self._votes(attempt, epoch))]:
            self._win(max(won))
        elif ctx.now_ms >= again_ms:
            self._ask(attempt, manual=manual)
        else:
            self._log_stall("Waiting for votes, but majority still not reached.")
            ctx.timers.by(TimedTask.ELECTION, min(again_ms, end_ms))
            self._ask_spare(attempt)

    def _votes(self, attempt: ElectionAttempt, epoch: int) -> set[NodeId]:
        others = attempt.votes[epoch]
        return others | {self._ctx.me.node_id} if epoch in self._voter.own_votes else others

    def _demote(self, attempt: ElectionAttempt) -> None:
        """Lengthen our wait if a sibling has turned out to be ahead of us."""
        rank = self._rank()
        if rank > attempt.rank:
            added_ms = (rank - attempt.rank) * RANK_DELAY_MS
            attempt.rank = rank
            text = f"Replica rank updated to #{rank}, added {added_ms} milliseconds of delay."
            self._ctx.log(LogLevel.NOTICE, text)

    def _ask(self, attempt: ElectionAttempt, *, manual: bool) -> None:
        ctx = self._ctx
        attempt.epoch = self._epochs.next_for_election()
        attempt.votes[attempt.epoch] = set()
        attempt.ready_ms = 0
        self._note_request(attempt.epoch, attempt.primary)
        ctx.log(LogLevel.NOTICE, f"Starting a failover election for epoch {attempt.epoch}.")
        audience, attempt.spare = self._audience(), []
        if manual and ctx.is_large and len(attempt.votes) == 1 and not attempt.primary.failed:
            attempt.spare = self._spare_voters()
        attempt.spare += [each for each in audience if _is_connecting(each) and each not in attempt.spare]
        spare = set(attempt.spare)
        links = open_links(each for each in audience if each not in spare)
        self._outgoing.send_voters(
            open_links(each for each in audience if ctx.state.is_other_stage(each.voters_tag))
        )
        if attempt.primary.failed:
            self._outgoing.send_all(links, Fail(self._outgoing.header(), attempt.primary.node_id))
        header = self._outgoing.header(MessageFlag.FORCE_ACK if manual or ctx.me.contests else 0)
        attempt.request = AuthRequest(header._replace(doubts=ctx.me.contests and not manual))
        self._outgoing.send_all(links, attempt.request)
        self._voter.asked(ctx.me, attempt.request.header)
        ctx.timers.by(TimedTask.ELECTION, attempt.asked_ms + self._timeout_ms + 1)
        self._ask_spare(attempt)

    def _spare_voters(self) -> list[Member]:
        """The voters that a majority can do without: those that were silent for longest."""
        state = self._ctx.state
        likely = [each for each in state.voters() if each.run is not None and not each.unreachable]
        likely.sort(key=attrgetter("data_received_ms"), reverse=True)
        return likely[state.quorum + SPARE_VOTERS :]

    def _ask_spare(self, attempt: ElectionAttempt) -> None:
        if not attempt.spare or attempt.request is None:
            return
        if self._ctx.now_ms < attempt.asked_ms + SPARE_MS:
            self._ctx.timers.by(TimedTask.ELECTION, attempt.asked_ms + SPARE_MS)
        else:
            self._outgoing.send_all(open_links(attempt.spare), attempt.request)
            attempt.spare = list(filter(_is_connecting, attempt.spare))
            if attempt.spare:
                self._ctx.timers.by(TimedTask.ELECTION, self._ctx.now_ms + SPARE_MS)

    def _audience(self) -> list[Member]:
        """Who gets a request, the primaries and voters first."""
        me, others = self._ctx.me, self._ctx.state.others()
        replicas = [each for each in others if not (each.is_primary or each.named_vote)]
        if self._ctx.is_large:
            replicas = [
                each
                for each in replicas
                if (primary := each.primary) is None
                or primary is me.primary
                or primary.unreachable
                or primary.link is None
                or primary.ping_sent_ms
            ]
        return [each for each in others if each.is_primary or each.named_vote] + replicas

    def _win(self, epoch: int) -> None:
        ctx = self._ctx
        ctx.log(LogLevel.NOTICE, "Failover election won: I'm the new master.")
        if ctx.me.config_epoch < epoch:
            ctx.me.config_epoch = epoch
            ctx.log(LogLevel.NOTICE, f"configEpoch set to {epoch} after successful failover")
        self.reset()
        self._roles.promote()

    def _log_stall(self, why: str) -> None:
        """Log why the failover is stalled, once it takes long; repeats a reason only after RELOG_MS."""
        ctx = self._ctx
        if why == self._logged_reason and ctx.now_ms - self._logged_ms < RELOG_MS:
            return
        self._logged_reason = why
        primary = ctx.me.primary
        quiet_ms = ctx.settings.node_timeout_ms + QUIET_MS
        if primary is not None and primary.failed and ctx.now_ms - primary.failed_ms < quiet_ms:
            return
        self._logged_ms = ctx.now_ms
        ctx.log(LogLevel.NOTICE, f"Currently unable to failover: {why}")
        attempt = self._attempt
        if attempt is not None and attempt.epoch:
            quorum, count = ctx.state.quorum, max(len(self._votes(attempt, epoch)) for epoch in attempt.votes)
            text = f"Needed quorum: {quorum}. Number of votes received so far: {count}"
            ctx.log(LogLevel.NOTICE, text)
