"""The questions that shards ask each other on the bus, and the leader's answers.

A question names the transactions that are undecided at the asker. The answer lists those that have run
here, and all that are prepared here and involve the asker. The others are *unknown*, and stay so.

Each answer follows a new entry in the log, and leaves once no successor can lack that. So it shows nothing
that can be lost, and no successor was elected before the question came. A lease would not prove the latter.
"""

from typing import NamedTuple

from gossip.core import Core
from gossip.member import Member
from node.base.state import StateFlag
from node.cluster.notes import Notes
from node.context import NodeContext
from node.dispatch.reservations import Reservations
from node.proxy.commit import entries
from node.proxy.commit.table import PreparedParts
from node.replication.service import Replication

QUESTION, ANSWER = b"?", b"!"
POLL_MS = 5
_STANDSTILL = StateFlag.LOADING | StateFlag.PAUSED | StateFlag.BUSY


class Participant(NamedTuple):
    """This node in the protocol: its view of the cluster, its messages on the bus, and its shard's table."""

    core: Core
    notes: Notes
    table: PreparedParts


class Note(NamedTuple):
    """`shard` is the one that is asked. An answer repeats the `number`, and has its `done` in `names`."""

    kind: bytes
    number: bytes
    shard: bytes
    asker: bytes
    names: list[bytes]
    prepared: list[bytes]

    def encoded(self) -> bytes:
        return b" ".join([*self[:4], b",".join(self.names), b",".join(self.prepared)])

    @classmethod
    def parse(cls, payload: bytes) -> Note:
        """Raises ValueError."""
        kind, number, shard, asker, *lists = payload.split(b" ")
        names, prepared = (each.split(b",") if each else [] for each in lists)
        return cls(kind, number, shard, asker, names, prepared)


class _Held(NamedTuple):
    """An answer, and the log's end after its entry: in the stream, and in the AOF."""

    answer: Note
    is_urgent: bool
    offset: int
    fed: int


class Answers:
    def __init__(
        self,
        context: NodeContext,
        participant: Participant,
        *,
        reservations: Reservations,
        replication: Replication,
    ) -> None:
        self._state, self._timers = context.server_state, context.timers
        self._core, self._notes, self._table = participant
        self._reservations = reservations
        self._replication, self._confirmation = replication, replication.primary.confirmation
        self._held: dict[Member, _Held] = {}
        self._is_polling = False
        replication.on_role_change.append(self._held.clear)
        replication.stream.on_new_id.append(self._held.clear)

    @property
    def may_log(self) -> bool:
        """Whether this node is a primary that no failover or election expects to stand still."""
        core, replication = self._core, self._replication
        if self._state.flags & _STANDSTILL or replication.primary.offset_held:
            return False
        return replication.is_primary and core.state.me.is_primary and (core.leads or core.record is None)

    @property
    def may_tidy(self) -> bool:
        """Marks can wait while the shard confirms nothing. Their entries would make it raise its floor."""
        return not (self._confirmation.refuses or StateFlag.AOF_FAILED in self._state)

    def take(self, asker: Member, question: Note) -> None:
        table, held = self._table, self._held.get(asker)
        if not (self.may_log and self._core.leads and question.shard == table.own_shard):
            return
        if (held is not None and held.answer.number == question.number) or not (
            question.names or self.may_tidy
        ):
            return
        unknown = [name for name in question.names if name not in table.parts and name not in table.marks]
        self._reservations.end_unprepared(set(map(entries.client_of, unknown)))
        answer = question._replace(
            kind=ANSWER,
            names=[name for name in question.names if name in table.marks],
            prepared=[name for name, part in table.parts.items() if question.asker in part.shards],
        )
        table.end([])
        self._replication.primary.replicas.ask()
        offset, fed = self._replication.stream.data_offset, self._confirmation.file.fed
        self._held[asker] = _Held(answer, bool(question.names), offset, fed)
        self._poll_soon(0)

    def _poll_soon(self, delay_ms: int) -> None:
        if self._held and not self._is_polling:
            self._is_polling = True
            self._timers.after(delay_ms, self._poll)

    def _poll(self) -> None:
        self._is_polling = False
        for asker, held in list(self._held.items()):
            if not (self._core.leads and (held.is_urgent or self.may_tidy)):
                del self._held[asker]
            elif self._confirmation.is_lasting(held.offset, held.fed, wants_floor=held.is_urgent):
                del self._held[asker]
                self._notes.send([asker], held.answer.encoded())
        self._poll_soon(POLL_MS)
