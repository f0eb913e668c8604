"""A simulated node's data, in memory and in its files.

Each write has a number, and sets that bit in its slot's value. So a value shows which writes it includes.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from gossip.records import SavedPosition
from gossip.settings import StreamState
from gossip.slots import SlotSet
from gossip.testing.agenda import Agenda
from gossip.testing.host import SimHost

SLOW_DISK_MS = 1_000
LAZY_SYNC_MS = 1_000


class Part(NamedTuple):
    """What the transaction `name` does in one of its `shards`: it sets this bit in the slot's value."""

    name: int
    shards: frozenset[str]
    slot: int
    bit: int


class Data(NamedTuple):
    """What replication copies. `staged` slots are being imported, and `leaving` ones exported.

    `parts` are prepared, and `marks` have run. Both are by name.
    """

    offset: int = 0
    values: Mapping[int, int] = {}
    staged: frozenset[int] = frozenset()
    leaving: frozenset[int] = frozenset()
    parts: Mapping[int, Part] = {}
    marks: Mapping[int, Part] = {}


class FileVersion(NamedTuple):
    data: Data = Data()
    history: int = 0
    position: SavedPosition | None = None
    synced_ms: int = 0


@dataclass
class Machine:
    """What outlasts a process: all `versions` of its files since the last full sync, and its traits."""

    syncs_always: bool = True
    resumes_stream: bool = False  # whether a restart keeps the replication id and offset
    fsync_ms: int = 0
    lag_ms: int = 0  # how long its stream waits in the primary's buffer
    full_sync_ms: int = 30  # for the transfer, and again for loading
    boots: int = 0
    versions: list[FileVersion] = field(default_factory=lambda: [FileVersion()])

    def lose_power(self, now_ms: int) -> None:
        self.boots += 1
        while self.versions[-1].synced_ms > now_ms:
            self.versions.pop()


class DataHost(SimHost):
    """Implements `Host` and `DurableHost`. Its data changes only when a client or the stream changes it.

    `fork` is the previous history, and the offset at which we left it. `linked` names the parts that were
    prepared here in this role, and `awaited` those whose links still have time to decide them.
    """

    def __init__(self, agenda: Agenda, new_history: Callable[[], int], machine: Machine) -> None:
        super().__init__(agenda, lambda: None, new_history)
        self.machine = machine
        self.data, self.stream_id, self.loaded, _ = machine.versions[-1]
        self.has_files = bool(self.stream_id)
        if not (machine.resumes_stream and self.has_files):
            self.data, self.stream_id = self.data._replace(offset=0), new_history()
        machine.versions[-1] = machine.versions[-1]._replace(synced_ms=0)
        self.fork = (0, 0)
        self.is_dropped = self.is_linked = self.is_pending = False
        self.acks: dict[str, int] = {}
        self.marks: dict[str, int] = {}
        self.mark = self.read_held_until_ms = 0
        self.fed_ms = agenda.now_ms
        self.linked: set[int] = set()
        self.awaited: set[int] = set()

    def offset(self) -> int:
        return self.data.offset

    def history(self) -> int:
        return self.stream_id

    def has_data(self) -> bool:
        return self.has_files and not self.is_dropped

    def whole(self) -> str:
        return "always" if self.machine.syncs_always else f"boot{self.machine.boots}"

    def is_whole(self, whole: str) -> bool:
        return whole == self.whole() and self.has_data()

    def stream(self) -> StreamState:
        return StreamState.UP if self.is_linked else StreamState.LOST if self.in_step else StreamState.AWAITED

    def has_keys(self) -> bool:
        return any(map(self.count_keys_in_slot, self.data.values))

    def count_keys_in_slot(self, slot: int) -> int:
        return 0 if slot in self.data.staged else self.data.values.get(slot, 0).bit_count()

    def has_pending_writes(self) -> bool:
        return self.is_pending

    def replicas_attached(self) -> int:
        return len(self.acks)

    def replicas_in_step(self) -> int:
        return sum(offset >= 0 for offset in self.acks.values())

    def data_offset(self) -> int:
        return self.data.offset

    def acknowledged(self) -> Mapping[str, int]:
        return dict(self.acks)

    def stream_mark(self) -> int:
        return self.mark

    def acknowledged_marks(self) -> Mapping[str, int]:
        return self.marks

    def stream_silence_ms(self, now_ms: int) -> int:  # noqa: ARG002  (its clock may be off; ours is not)
        return self.agenda.now_ms - self.fed_ms

    def undecided(self) -> list[Part]:
        return [part for name, part in self.data.parts.items() if name not in self.awaited]

    def awaits_files(self) -> bool:
        return False

    def has_undecided_parts(self) -> bool:
        return bool(self.undecided())

    def has_held_reads(self) -> bool:
        return self.agenda.now_ms < self.read_held_until_ms

    def saved_position(self) -> SavedPosition | None:
        return self.loaded

    def is_usable(self) -> bool:
        return not self.is_dropped

    def is_stalled(self) -> bool:
        return False

    def has_bad_disk(self) -> bool:
        return self.machine.fsync_ms >= SLOW_DISK_MS

    # what happens to it

    def catch_up(self) -> None:
        """Time alone changes nothing here."""

    def lead(self) -> None:
        self.following_since_ms, self.has_copy, self.is_dropped = None, True, False
        self.continue_as(self.new_history())

    def continue_as(self, history: int) -> None:
        if history != self.stream_id:
            self.fork, self.stream_id = (self.stream_id, self.data.offset), history

    def without(self, slots: SlotSet) -> Data:
        return self.data._replace(
            values={at: each for at, each in self.data.values.items() if at not in slots}
        )

    def discard(self) -> None:
        """Empty the memory. The files stay."""
        self.data, self.stream_id, self.fork, self.loaded = Data(), self.new_history(), (0, 0), None
        self.is_dropped, self.has_copy = True, False

    def rewrite(self, position: SavedPosition | None) -> None:
        """Replace the files."""
        self.is_dropped, self.has_files = False, True
        self.machine.versions = [FileVersion(self.data, self.stream_id, position)]

    def append(self, position: SavedPosition | None) -> int:
        """Bring the files up to date; returns when the node may acknowledge that."""
        machine, last = self.machine, self.machine.versions[-1]
        position = position or last.position
        if (
            position is not None
            and position.history == self.stream_id
            and position.offset != self.data.offset
        ):
            position = position._replace(offset=self.data.offset)
        if (self.data, position) != (last.data, last.position):
            synced_ms = self.agenda.now_ms + (machine.fsync_ms if machine.syncs_always else LAZY_SYNC_MS)
            last = FileVersion(self.data, self.stream_id, position, synced_ms)
            machine.versions.append(last)
            self.has_files = True
        return last.synced_ms if machine.syncs_always else 0
