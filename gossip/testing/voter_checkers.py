"""What must hold while the voters change, besides the rules of `gossip.testing.checkers`.

- No two primaries serve the same slot.
- An epoch has one winner, with votes from a majority of each named set. Its own vote counts as one.
- All nodes have the same voters in the same stage.
- A stage, a promise and an accepted proposal are on disk before a message reports them.

Majorities are counted here again, from the votes on the wire, so that a fault in the core's count shows.
"""

from collections import Counter
from collections.abc import Callable
from itertools import combinations

from gossip.effects import Effect, Log, RoutesChanged, Send
from gossip.messages import AuthAck, NodeId, VoterMessage
from gossip.settings import Settings
from gossip.testing.checkers import InvariantError
from gossip.testing.cluster import Cluster, Life
from gossip.voters import NEVER_NAMED, VoterSet

SAMPLE_MS = 50


class CheckedCluster(Cluster):
    """A cluster that raises InvariantError when one of these rules is broken.

    The first rule rests on timeouts, which a one-way partition or a delayed message defeats. So it is checked
    only while `is_fenced` is set. Slots that an operator moves have two owners for a while, and are left to
    `gossip.testing.keys`.

    `on_step` gets each message about the voters, with the numbers of its sender and receiver. `on_win` gets
    the number of an election's winner before its claim is sent.
    """

    def __init__(self, seed: int, node_count: int, settings: Settings, clock_spread_ms: int = 0) -> None:
        super().__init__(seed, node_count, settings, clock_spread_ms)
        self.is_fenced = False
        self.on_step: Callable[[VoterMessage, int, int], None] | None = None
        self.on_win: Callable[[int], None] | None = None
        self.counts: Counter[str] = Counter()
        self._votes: dict[tuple[NodeId, int], int] = {}  # by voter and epoch: the candidate's number
        self._winners: dict[int, int] = {}
        self._stages: dict[int, VoterSet] = {}
        self._watch()

    def observe(self, life: Life, effect: Effect) -> None:
        super().observe(life, effect)
        if isinstance(effect, RoutesChanged) and life.core.ok and life.core.state.me.slots:
            self._check_primaries()
        elif isinstance(effect, Log) and effect.text.startswith("Failover election won"):
            self._check_winner(life)
            if self.on_win is not None:
                self.on_win(life.node.number)

    def observe_send(self, life: Life, effect: Send, frame: bytes) -> None:
        super().observe_send(life, effect, frame)
        message = effect.message
        if isinstance(message, AuthAck):
            self._note_vote(life, message.header.current_epoch, life.peer(effect.link))
        elif isinstance(message, VoterMessage):
            self._check_step(life, message)
            if self.on_step is not None:
                self.on_step(message, life.node.number, life.peer(effect.link))

    def _watch(self) -> None:
        self._check_primaries()
        self.agenda.after(SAMPLE_MS, self._watch)

    def _check_primaries(self) -> None:
        if not self.is_fenced:
            return
        running = [node.life for node in self.nodes if node.life and not node.life.paused]
        writers = [
            life
            for life in running
            if life.core.leads and life.core.state.me.slots and not life.host.holds_writes
        ]
        for one, other in combinations(writers, 2):
            if both := (one.core.state.me.slots & other.core.state.me.slots) - self.moved:
                raise InvariantError(f"{one.node.number} and {other.node.number} both serve slots {both}")

    def _note_vote(self, voter: Life, epoch: int, candidate: int) -> None:
        earlier = self._votes.setdefault((voter.core.state.me.node_id, epoch), candidate)
        if earlier != candidate:
            raise InvariantError(f"{voter.node.number} votes for {candidate} and {earlier} in epoch {epoch}")

    def _check_winner(self, life: Life) -> None:
        state, number = life.core.state, life.node.number
        epoch, is_joint = state.me.config_epoch, state.voter_set.next is not None
        self.counts["elections in a joint stage" if is_joint else "other elections"] += 1
        if state.taken:
            return  # it may have taken a later epoch already, to defend these slots
        if (earlier := self._winners.setdefault(epoch, number)) != number:
            raise InvariantError(f"{number} and {earlier} both win epoch {epoch}")
        for voters in filter(None, (state.voter_set.current, state.voter_set.next)):
            if not self._has_majority(number, epoch, voters):
                self._note_vote(life, epoch, number)
            if not self._has_majority(number, epoch, voters):
                raise InvariantError(f"{number} wins epoch {epoch} without a majority")

    def _has_majority(self, candidate: int, epoch: int, voters: frozenset[NodeId]) -> bool:
        return 2 * sum(self._votes.get((voter, epoch)) == candidate for voter in voters) > len(voters)

    def _check_step(self, life: Life, message: VoterMessage) -> None:
        stage, number = message.voter_set, life.node.number
        if self._stages.setdefault(2 * stage.version + (stage.next is not None), stage) != stage:
            raise InvariantError(f"{number} has other voters in version {stage.version} than another node")
        if stage != life.core.state.voter_set:
            return  # it has moved on within this batch of effects
        facts = [] if stage == NEVER_NAMED else [f"shoal-voters {stage}"]
        if message.ballot:
            facts.append(f"shoal-promised {message.ballot}")
        if message.proposal:
            facts.append(f"shoal-accepted {message.proposal.ballot}:")
        for fact in facts:
            if fact.encode() not in (life.node.disk.durable or b""):
                raise InvariantError(f"{number} sends {message.step.name} before {fact} is on disk")
