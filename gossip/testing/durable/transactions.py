"""Transactions across shards, by the steps of node/proxy/commit/README.md. Each part writes to one slot.

Parts and marks are `Data`, so replicas and files have them too. Reservations and links are in memory.
A message that cannot pass is lost, and the lease of its reservation or part then runs out.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from gossip.testing.cluster import BUS_PORT, PORT
from gossip.testing.durable.process import DurableLife
from gossip.testing.durable.storage import Part

RESERVED_MS = 2_000
PREPARED_MS = 500

type Reply = Callable[[bool], None]


def _send(sender: DurableLife, receiver: DurableLife, port: int, action: Callable[[], None]) -> None:
    event = partial(receiver.deliver, action)
    sender.cluster.network.post(sender.machine, receiver.machine, port, event)


class _Question(NamedTuple):
    """For the leader of `shard`, about the asker's undecided `parts` and its `marks`."""

    shard: str
    parts: list[Part]
    marks: list[Part]


class Participant:
    """One process's table, answers and resolver. `participants` has the latest of each node, by number."""

    def __init__(
        self, life: DurableLife, participants: Mapping[int, Participant], counts: Counter[str]
    ) -> None:
        self.life, self._host, self._core = life, life.host, life.core
        self._participants, self._counts = participants, counts
        self._questions: dict[str, _Question] = {}
        self._prepared_at: defaultdict[int, set[str]] = defaultdict(set)  # by part
        self._released_by: defaultdict[int, set[str]] = defaultdict(set)  # by mark
        life.on_role_change += [self._questions.clear, self._prepared_at.clear, self._released_by.clear]

    @property
    def shard(self) -> str:
        return self._core.state.me.shard_id

    @property
    def _may_log(self) -> bool:
        core = self._core
        return core.state.me.is_primary and not self._host.holds_writes and (core.leads or not core.record)

    def _after(self, delay_ms: int, action: Callable[[Part], None], part: Part) -> None:
        self.life.replication.at(self.life.cluster.agenda.now_ms + delay_ms, partial(action, part))

    # for links

    def reserve(self, part: Part, reply: Reply) -> None:
        is_granted = self.life.accepts_write(part.slot) and not self.life.is_reserved(part.slot)
        if is_granted:
            self.life.reserved[part.name] = part.slot
            self._after(RESERVED_MS, self._end_unprepared, part)
        reply(is_granted)

    def prepare(self, lease_ms: int, part: Part, reply: Reply) -> None:
        life, data = self.life, self._host.data
        if life.reserved.pop(part.name, None) is None or not life.accepts_write(part.slot):
            reply(False)
            return
        self._host.linked.add(part.name)
        self._host.awaited.add(part.name)
        life.change(data._replace(parts={**data.parts, part.name: part}))
        life.when_lasting(partial(reply, True))
        self._after(lease_ms, self._detach, part)

    def execute(self, part: Part, reply: Reply) -> None:
        if part.name in self._host.linked and self._may_log and self._run(part):
            self.life.when_lasting(partial(reply, True))

    def discard(self, part: Part, _reply: Reply) -> None:
        self._end_unprepared(part)
        if part.name in self._host.linked and self._may_log:
            self._end(part)

    def _end_unprepared(self, part: Part) -> None:
        self.life.reserved.pop(part.name, None)

    def _detach(self, part: Part) -> None:
        self._host.awaited.discard(part.name)
        if part.name in self._host.data.parts:
            self.resolve()

    # the table

    def _run(self, part: Part) -> bool:
        data = self._host.data
        if part.name not in data.parts or not self._core.ok:
            return False
        parts = {name: each for name, each in data.parts.items() if name != part.name}
        self.life.run_part(part, data._replace(parts=parts, marks={**data.marks, part.name: part}))
        return True

    def _end(self, *ended: Part) -> None:
        """Drop parts, or forget marks. Without any, it only adds to the log."""
        data, names = self._host.data, {each.name for each in ended}
        parts, marks = (
            {name: each for name, each in table.items() if name not in names}
            for table in (data.parts, data.marks)
        )
        self.life.change(data._replace(parts=parts, marks=marks))

    # questions

    def resolve(self) -> None:
        """Ask the other shards about undecided parts and marks. Open questions are repeated."""
        if not self._may_log:
            return
        if foreign := [each for each in self._host.data.parts.values() if self.shard not in each.shards]:
            self._end(*foreign)
        undecided = self._host.undecided()
        marks = list(self._host.data.marks.values()) if self.life.has_replicas else []
        for shard in sorted({shard for each in undecided + marks for shard in each.shards} - {self.shard}):
            parts, question = [each for each in undecided if shard in each.shards], self._questions.get(shard)
            if question is None or not set(question.parts).issuperset(parts):
                needed = [each for each in marks if shard in each.shards - self._released_by[each.name]]
                if not (parts or needed):
                    continue
                question = self._questions[shard] = _Question(shard, parts, needed)
            for member in self._core.state.others():
                life = self.life.cluster.life_of(member.node_id)
                if life and member.is_primary and member.shard_id == shard:
                    asked = self._participants[life.node.number]
                    _send(self.life, asked.life, BUS_PORT, partial(asked._answer, self, question))

    def _answer(self, asker: Participant, question: _Question) -> None:
        life, data = self.life, self._host.data
        if not (self._may_log and self._core.leads and question.shard == self.shard):
            return
        if question.parts or life.has_replicas:
            for part in question.parts:
                self._end_unprepared(part)
            self._end()
            answer = partial(asker._take_answer, question, set(data.marks), set(data.parts))
            life.when_lasting(
                partial(_send, life, asker.life, BUS_PORT, answer), wants_floor=bool(question.parts)
            )

    def _take_answer(self, question: _Question, done: set[int], prepared: set[int]) -> None:
        if self._questions.get(question.shard) is not question or not self._may_log:
            return
        del self._questions[question.shard]
        for part in [each for each in question.parts if each.name in self._host.data.parts]:
            if part.name not in done | prepared:
                self._end(part)
                self._counts["undecided parts dropped"] += 1
                continue
            self._prepared_at[part.name].add(question.shard)
            if part.name in done or self._prepared_at[part.name] == part.shards - {self.shard}:
                self._counts["undecided parts run"] += self._run(part)
        released = [each for each in question.marks if each.name not in prepared]
        for mark in released:
            self._released_by[mark.name].add(question.shard)
        if unneeded := [
            each for each in released if each.shards - {self.shard} <= self._released_by[each.name]
        ]:
            self._end(*unneeded)


class Transaction:
    """The client's node: it takes all parts through each step. A short `lease_ms` stands for a lost link."""

    def __init__(
        self, home: DurableLife, parts: Mapping[Participant, Part], lease_ms: int, counts: Counter[str]
    ) -> None:
        self._home, self._parts, self._lease_ms, self._counts = home, parts, lease_ms, counts
        self._bits = {part.slot: part.bit for part in parts.values()}
        self._ask(Participant.reserve, self._prepare)

    def _prepare(self) -> None:
        self._ask(lambda owner, part, reply: owner.prepare(self._lease_ms, part, reply), self._execute)

    def _execute(self) -> None:
        self._ask(Participant.execute, self._acknowledge)

    def _acknowledge(self) -> None:
        self._counts["transactions committed"] += 1
        self._home.ledger.commit(self._bits)

    def _ask(self, step: Callable[[Participant, Part, Reply], None], then: Callable[[], None]) -> None:
        home, replies = self._home, list[bool]()

        def collect(agrees: bool) -> None:
            replies.append(agrees)
            if replies.count(True) == len(self._parts):
                then()
            elif not agrees and replies.count(False) == 1:
                self._counts["transactions aborted"] += 1
                home.ledger.abort(self._bits)
                self._ask(Participant.discard, lambda: None)

        def reply(owner: DurableLife, agrees: bool) -> None:
            _send(owner, home, PORT, partial(collect, agrees))

        for owner, part in self._parts.items():
            _send(home, owner.life, PORT, partial(step, owner, part, partial(reply, owner.life)))
