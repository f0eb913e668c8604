"""Elects the leader of a failover: the sentinel that a majority voted for in an epoch.

Each sentinel has one vote per primary and epoch. It votes for the first candidate that asks, itself included,
and never changes its vote: the vote is on disk before it is sent. A candidate takes the next epoch, votes for
itself and asks all the others. It leads if its votes reach both a majority of all sentinels and the quorum,
so no epoch has two leaders.

*Taking turns.* Candidates that ask at the same moment split the votes. So each waits some milliseconds for
every live sentinel with a smaller run id. A sentinel that has voted for another waits until that failover
ends or its leader dies.

*An outdated file.* A sentinel started with an old file does not know how it has voted since. So it votes only
in epochs above all that the others know of, and only after hearing from enough others that one of them must
know of every election its vote decided. These limits end once any such election must be over. This is safe as
long as a majority has kept its files: a vote that nobody remembers cannot be recovered.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/, "Configuration epochs"
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.effects import AskOther, Level
from gossip.sentinel.messages import IsDownReply, IsDownRequest
from gossip.sentinel.model import NOBODY, Failover, Master, Peer, RunId

TURN_MS = 40
_JITTER_MS = 10


class Election:
    def __init__(self, ctx: SentinelContext) -> None:
        self._ctx = ctx
        self._started_ms = ctx.now_ms
        self._heard: set[RunId] = set()
        self._floor = ctx.state.current_epoch
        self._sure = not any(master.peers for master in ctx.state.masters.values())

    # voting

    def heard_from(self, run_id: RunId, epoch: int) -> None:
        """Record the epoch that another sentinel has reported."""
        if not self._sure and run_id not in self._heard:
            self._heard.add(run_id)
            self._floor = max(self._floor, epoch)

    def _may_vote(self, master: Master, epoch: int) -> bool:
        if self._sure:
            return True
        sentinels = len(master.peers) + 1
        enough = len(self._heard & master.peers.keys()) > sentinels - majority(sentinels)
        if self._ctx.now_ms - self._started_ms > self._ctx.state.periods.election_timeout:
            self._sure = True
        return self._sure or (enough and epoch > self._floor)

    def vote(self, master: Master, epoch: int, candidate: RunId) -> None:
        """Give our vote, unless we have already voted."""
        ctx = self._ctx
        state = ctx.state
        if epoch > state.current_epoch:
            state.current_epoch = epoch
            ctx.save()
            ctx.event(Level.WARNING, "+new-epoch", str(epoch))
        if master.leader_epoch >= epoch or epoch < state.current_epoch or not self._may_vote(master, epoch):
            return
        master.leader, master.leader_epoch = candidate, epoch
        ctx.save()
        ctx.event(Level.WARNING, "+vote-for-leader", f"{candidate} {epoch}", of=master.name)
        if candidate != state.run_id:
            self._wait_for(master, candidate)

    def _wait_for(self, master: Master, leader: RunId) -> None:
        ctx = self._ctx
        periods, settings = ctx.state.periods, master.settings
        master.waits_for = leader
        master.not_before_ms = ctx.now_ms + min(periods.election_timeout, 2 * settings.failover_timeout_ms)

    def asked(self, question: IsDownRequest) -> IsDownReply:
        """Another sentinel's SENTINEL IS-MASTER-DOWN-BY-ADDR."""
        ctx = self._ctx
        master = next((each for each in ctx.state.masters.values() if each.address == question.master), None)
        if master is None:
            return IsDownReply(is_down=False)
        is_down = master.is_down and not ctx.tilt_ms
        if question.candidate == NOBODY:
            return IsDownReply(is_down)
        self.heard_from(question.candidate, question.epoch)
        self.vote(master, question.epoch, question.candidate)
        return IsDownReply(is_down, master.leader, master.leader_epoch)

    # standing

    def turn_ms(self, master: Master) -> int:
        """How long we let others go first."""
        ctx = self._ctx
        rank = sum(
            run_id < ctx.state.run_id and not (peer.is_down or peer.link.dead)
            for run_id, peer in master.peers.items()
        )
        return rank * TURN_MS + ctx.rng.randrange(_JITTER_MS)

    def stand(self, master: Master, failover: Failover) -> None:
        """Vote for ourselves and ask the others."""
        ctx = self._ctx
        self.vote(master, failover.epoch, ctx.state.run_id)
        question = IsDownRequest(master.address, failover.epoch, ctx.state.run_id)
        for peer in master.peers.values():
            if peer.link.is_open:
                ctx.network.append(AskOther(peer.link.id, master.name, question))

    def heard(self, peer: Peer, question: IsDownRequest, answer: IsDownReply) -> None:
        """Record another sentinel's view of the primary, and its vote."""
        if question.candidate != NOBODY:
            peer.answered_epoch = question.epoch
        peer.says_down = answer.is_down
        peer.says_down_ms = self._ctx.now_ms
        if answer.leader != NOBODY:
            peer.leader, peer.leader_epoch = answer.leader, answer.leader_epoch

    def is_won(self, master: Master, epoch: int) -> bool:
        votes = self._votes(master, epoch).get(self._ctx.state.run_id, 0)
        return votes >= max(majority(len(master.peers) + 1), master.settings.quorum)

    def is_lost(self, master: Master, epoch: int) -> bool:
        """Whether we cannot win even with all outstanding votes."""
        votes = self._votes(master, epoch)
        mine = votes.get(self._ctx.state.run_id, 0)
        left = sum(peer.answered_epoch < epoch != peer.leader_epoch for peer in master.peers.values())
        return mine + left < max(majority(len(master.peers) + 1), master.settings.quorum)

    def _votes(self, master: Master, epoch: int) -> dict[RunId, int]:
        votes: dict[RunId, int] = {}
        voters = [(master.leader, master.leader_epoch)]
        voters += [(peer.leader, peer.leader_epoch) for peer in master.peers.values()]
        for leader, leader_epoch in voters:
            if leader_epoch == epoch and leader != NOBODY:
                votes[leader] = votes.get(leader, 0) + 1
        return votes


def majority(sentinels: int) -> int:
    return sentinels // 2 + 1
