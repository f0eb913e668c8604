"""Decides the parts that their links have left undecided, and forgets the marks that nobody needs.

A primary has one open question (answers.py) for each shard that it needs to hear, and repeats it until that
shard's leader answers. The answer concerns only the parts and marks that existed when the question was made.

    unknown at any shard                 drop the part
    done at any, or prepared at all      run it
    prepared at no other shard           forget the mark

A shard is *gone* once no member that could answer has belonged to it for a node timeout. It has left without
marks, or its data is lost. So it counts as knowing nothing, unless another shard has run its part.
"""

import secrets
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cache
from itertools import islice
from typing import NamedTuple

import trio

from gossip.member import Member
from node.base.timers import Timer
from node.context import NodeContext
from node.proxy.commit import entries
from node.proxy.commit.answers import ANSWER, QUESTION, Answers, Note, Participant
from node.proxy.commit.table import Undecided

ROUND_MS = 250
POLL_S = 0.005
SHOWN_MAX = 10


class _Question(NamedTuple):
    note: Note
    marks: list[bytes]


class Resolver:
    """`lacking` returns the members that take no part in the protocol."""

    def __init__(
        self,
        context: NodeContext,
        participant: Participant,
        *,
        answers: Answers,
        lacking: Callable[[], list[Member]],
    ) -> None:
        self._clock, self._timers, self._log = context.clock, context.timers, context.log
        self._core, self._notes, self._table = participant
        self._answers, self._lacking = answers, lacking
        self._questions: dict[bytes, _Question] = {}  # by shard
        self._needed_by: dict[bytes, set[bytes]] = {}  # by mark: the shards that may still be prepared
        self._absent_since_ms: dict[bytes, int] = {}
        self._timer: Timer | None = None
        self.resolved_count = 0
        self._notes.on_note.append(self._received)
        self._table.on_undecided.append(self.hurry)

    def hurry(self) -> None:
        """Call when a part may have become decidable, as when the cluster has changed."""
        if self._table.undecided:
            self._work_after(0)

    def every_second(self) -> None:
        if self._table.marks or self._table.undecided:
            self._work_after(ROUND_MS)

    def forget_questions(self) -> None:
        """Call when the role or the data has changed."""
        self._questions.clear()
        self._needed_by.clear()
        self._absent_since_ms.clear()

    async def forget_marks(self) -> None:
        """Returns once no other shard needs the marks that exist now."""
        names = set(self._table.marks)
        self._work_after(0)
        while not self._table.marks.keys().isdisjoint(names):
            await trio.sleep(POLL_S)

    def _work_after(self, delay_ms: int) -> None:
        if self._timer is not None:
            if self._timer.at_ms <= self._clock.update_steady() + delay_ms:
                return
            self._timer.cancel()
        self._timer = self._timers.after(delay_ms, self._work)

    def _others(self, shards: bytes) -> set[bytes]:
        return set(shards.split(b",")) - {self._table.own_shard}

    # Asking

    def _work(self) -> None:
        self._timer = None
        if not self._answers.may_log:
            self._absent_since_ms.clear()
            if self._table.undecided:
                self._work_after(ROUND_MS)
            return
        table = self._table
        for each in list(table.undecided.values()):
            if table.own_shard not in each.part.shards:  # the node was reset, or has another's files
                self._drop(each)
        self._make_questions()
        self._send_questions()
        self.every_second()

    def _make_questions(self) -> None:
        """A shard that has said *prepared* is asked again: it may hear what we cannot."""
        undecided: defaultdict[bytes, list[bytes]] = defaultdict(list)
        marks: defaultdict[bytes, list[bytes]] = defaultdict(list)
        for name, each in self._table.undecided.items():
            for shard in self._others(each.part.shards):
                undecided[shard].append(name)
        others = cache(self._others)
        for name, shards in self._table.marks.items() if self._answers.may_tidy else ():
            if name not in self._needed_by:
                self._needed_by[name] = others(shards).copy()
            for shard in self._needed_by[name]:
                marks[shard].append(name)
        before, self._questions = self._questions, {}
        for shard in undecided.keys() | marks.keys():
            question = before.get(shard)
            if question is None or not set(question.note.names).issuperset(undecided[shard]):
                number = secrets.token_hex(8).encode()
                note = Note(QUESTION, number, shard, self._table.own_shard, undecided[shard], [])
                question = _Question(note, marks[shard])
            self._questions[shard] = question

    def _send_questions(self) -> None:
        now_ms, members = self._clock.update_steady(), defaultdict(list)
        for member in self._core.state.others():
            members[entries.shard_of(member)].append(member)
        for member in self._lacking():
            if member.is_primary and not member.unreachable:
                members.pop(entries.shard_of(member), None)
        absent = self._questions.keys() - members.keys()
        self._absent_since_ms = {shard: self._absent_since_ms.get(shard, now_ms) for shard in absent}
        for shard, question in list(self._questions.items()):
            if shard not in absent:
                self._notes.send(
                    [each for each in members[shard] if each.is_primary], question.note.encoded()
                )
            elif self._is_gone(shard):
                self._forget(shard, self._questions.pop(shard).marks)
                for each in filter(None, map(self._table.undecided.get, question.note.names)):
                    self._decide(each)

    def _is_gone(self, shard: bytes) -> bool:
        now_ms = self._clock.steady_ms
        return now_ms - self._absent_since_ms.get(shard, now_ms) > self._core.settings.node_timeout_ms

    # Deciding

    def _received(self, sender: Member, payload: bytes) -> None:
        try:
            note = Note.parse(payload)
            if note.kind == QUESTION:
                self._answers.take(sender, note)
        except ValueError as error:
            self._log.warning(f"Ignoring a malformed message of node {sender.node_id}: {error}")
            return
        question = self._questions.get(note.shard)
        if note.kind == ANSWER and question and question.note.number == note.number and self._answers.may_log:
            self._take_answer(self._questions.pop(note.shard), set(note.names), set(note.prepared))

    def _take_answer(self, question: _Question, done: set[bytes], prepared: set[bytes]) -> None:
        shard = question.note.shard
        for each in filter(None, map(self._table.undecided.get, question.note.names)):
            if each.part.name in done:
                self._run(each)
            elif each.part.name in prepared:
                each.prepared_at.add(shard)
                self._decide(each)
            else:
                self._drop(each)
        self._forget(shard, [name for name in question.marks if name not in prepared])

    def _decide(self, undecided: Undecided) -> None:
        """For a part that no shard has run or refused."""
        awaited = self._awaited_by(undecided)
        if not awaited:
            self._run(undecided)
        elif all(map(self._is_gone, awaited)):
            self._drop(undecided)

    def _awaited_by(self, undecided: Undecided) -> set[bytes]:
        return self._others(undecided.part.shards) - undecided.prepared_at

    def _run(self, undecided: Undecided) -> None:
        """While the cluster is down, a script could not use its keys. The questions then go on."""
        if self._core.ok:
            self._table.run(undecided.part)
            self._report(undecided, "has run")

    def _drop(self, undecided: Undecided) -> None:
        self._table.end([undecided.part.name])
        self._report(undecided, "is dropped")

    def _report(self, undecided: Undecided, outcome: str) -> None:
        self.resolved_count += 1
        self._log.verbose(f"The part of the undecided transaction {undecided.part.name.decode()} {outcome}.")

    def _forget(self, shard: bytes, names: list[bytes]) -> None:
        """The shard needs these marks no more."""
        unneeded = []
        for name in names:
            if (shards := self._needed_by.get(name)) is not None:
                shards.discard(shard)
                if not shards:
                    del self._needed_by[name]
                    unneeded.append(name)
        if unneeded:
            self._table.end(unneeded)

    # INFO

    def undecided_fields(self) -> Iterator[tuple[str, str]]:
        now_ms = self._clock.update_steady()
        primaries = [each for each in self._core.state.others() if each.is_primary]
        for number, each in enumerate(islice(self._table.undecided.values(), SHOWN_MAX)):
            slots = ";".join(map(str, islice(sorted(entries.header_of(each.part.entry).slots), SHOWN_MAX)))
            shards = self._awaited_by(each)
            awaited = ";".join(one.node_id for one in primaries if entries.shard_of(one) in shards)
            name, age_ms = each.part.name.decode(), now_ms - each.since_ms
            text = f"name={name},age_ms={age_ms},slots={slots},awaits={awaited}"
            yield f"undecided_transaction{number}", text
