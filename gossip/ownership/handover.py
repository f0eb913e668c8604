"""The hand-over of slots at the end of an atomic migration, and its confirmation by a majority.

The target takes the slots under a new config epoch (`take`). Its claim is greater than the source's, so a
node that hears both believes the target. The epoch is on disk before it is announced. A config epoch covers
all of a node's slots, so the source must not take a new one between granting the slots and learning the
outcome (`Context.epoch_held`). Otherwise, by taking over a third node's slots meanwhile, it would claim back
the slots it has just given away.

Each side has a question for the voters (`ask`). The target asks: does a majority know that the
slots are mine? Until then a partition may have isolated its claim, and the writes it acknowledged would be
lost. The source asks, if the target fell silent at the worst moment: does anybody know of the target's claim?
An answer is a PONG to a PING sent after the question, since a link keeps order. The PING carried our claim,
and a peer that knows a greater one has sent an UPDATE. That UPDATE arrives on the same link, at the same time
or before the next PONG, so each voter is asked twice.

Each side remembers the other (`gossip.state`), also in nodes.conf. The source remembers the target, because
it deletes the keys only when that node claims the slots. The target remembers the source, because it defends
the slots against that node as soon as a majority knows (`gossip.ownership.claims`).

A source that keeps its slots (`keep`) takes a config epoch several steps above all it has heard of. If the
target took a new epoch unnoticed and later comes back, its claim is outdated.

Source: the Redis cluster specification, "Hash slots configuration propagation"; Valkey 9's atomic slot
migration, which asks neither question.
"""

from collections.abc import Callable

from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.effects import LogLevel
from gossip.epochs import Epochs
from gossip.member import Link, LinkId, Member
from gossip.messages import NodeId
from gossip.slots import SlotSet

KEEP_STEPS = 16
"""How many config epochs a silent target may have taken: one per migration that it finished alone."""
ROUNDS = 2


class QuorumQuery:
    """One question to all voters, `settled` once a majority, us included, has answered `ROUNDS` times."""

    def __init__(self, on_settled: Callable[[], None]) -> None:
        self.on_settled = on_settled
        self.settled = False
        self.answers: dict[NodeId, int] = {}
        self.due: dict[LinkId, int] = {}  # by link: the PONGs to skip before the one that answers our PING


class SlotHandover:
    def __init__(self, ctx: Context, outgoing: Sender, epochs: Epochs) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._epochs = epochs
        self._questions: list[QuorumQuery] = []

    def begin(self, slots: SlotSet, target: NodeId) -> None:
        """Record that the keys of these slots are being sent to `target`."""
        self._ctx.state.leave_to(slots, self._ctx.state.members[target])
        self._ctx.save()

    def end(self, slots: SlotSet) -> None:
        """Record that the keys of these slots are no longer being sent."""
        self._ctx.state.stay(slots)
        self._ctx.save()

    def take(self, slots: SlotSet, above_epoch: int) -> None:
        """Take these slots; `above_epoch` is the config epoch that their previous owner reported."""
        ctx = self._ctx
        assert ctx.me.is_primary
        assert not ctx.epoch_held
        ctx.state.current_epoch = max(ctx.state.current_epoch, above_epoch)
        if ctx.me.config_epoch <= above_epoch:
            ctx.me.config_epoch = self._epochs.next()
        else:
            self._epochs.bump()
        for slot in slots:
            ctx.state.importing.pop(slot, None)
        ctx.state.assign(slots, ctx.me)
        ctx.log(LogLevel.NOTICE, f"Took over slots {slots} with configEpoch {ctx.me.config_epoch}")
        self._announce()

    def confirmed(self, slots: SlotSet, source: NodeId) -> None:
        """Record that a majority knows the slots of `source` as ours.

        Some may be leaving again by now. If we defended those against their next owner, it would do the same
        against us, and the two would raise their epochs for ever.
        """
        state = self._ctx.state
        peer = state.members.get(source)
        leaving = SlotSet(state.migrating) | SlotSet.joined(state.leaving.values())
        if peer is not None and (still_ours := (slots & state.me.slots) - leaving):
            state.take_from(still_ours, peer)
            self._ctx.save()

    def keep(self) -> None:
        """Keep our slots, whatever a node that fell silent may claim later."""
        ctx = self._ctx
        ctx.state.current_epoch = ctx.state.greatest_epoch() + KEEP_STEPS
        ctx.me.config_epoch = self._epochs.next()
        ctx.log(LogLevel.NOTICE, f"New configEpoch set to {ctx.me.config_epoch}")
        self._announce()

    def _announce(self) -> None:
        self._ctx.save(fsync=True)
        self._ctx.recheck()
        self._outgoing.broadcast_pong()

    # Confirmation by a majority

    def ask(self, on_settled: Callable[[], None]) -> QuorumQuery:
        """Asks all voters; `on_settled` is called once, while an answer is being processed."""
        question = QuorumQuery(on_settled)
        self._questions.append(question)
        voters = self._ctx.state.voters()
        question.due = {voter.link.id: voter.link.unanswered for voter in voters if voter.link is not None}
        self._outgoing.ping_all(voters)
        self._look(question)
        return question

    def voters_changed(self) -> None:
        """Put the open questions to the new voters, whose first PONG makes us ask them."""
        if self._questions:
            self._outgoing.ping_all(self._ctx.state.voters(), brief=True)
        for question in list(self._questions):
            self._look(question)

    def forget(self, question: QuorumQuery) -> None:
        if question in self._questions:
            self._questions.remove(question)

    def _ask(self, question: QuorumQuery, link: Link) -> None:
        question.due[link.id] = link.unanswered
        self._outgoing.ping(link, brief=True)

    def answered(self, member: Member, link: Link) -> None:
        """A PONG came on our own link."""
        for question in list(self._questions):
            due = question.due.get(link.id)
            if due is None:
                if member.votes:
                    self._ask(question, link)  # a new link, or a new voter
                continue
            if due:
                question.due[link.id] = due - 1
                continue
            count = question.answers.get(member.node_id, 0) + 1
            question.answers[member.node_id] = count
            if count < ROUNDS:
                self._ask(question, link)
            else:
                question.due[link.id] = 1 << 30  # nothing more is asked of it
                self._look(question)

    def _look(self, question: QuorumQuery) -> None:
        answered = {node for node, count in question.answers.items() if count >= ROUNDS}
        if self._ctx.state.is_majority_with_us(answered):
            question.settled = True
            self.forget(question)
            question.on_settled()
