"""Everything that a drill observes, as a sequence of records. Its report is made from these alone.

A running drill adds records as things happen, and `ctl drill report` adds the same records from a history
file. Times are milliseconds on the drill's clock, whose zero means nothing.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal, assert_never

from ctl.drill.plan.drill import DrillSummary
from ctl.drill.plan.history import Read, Write
from ctl.drill.plan.report import DrillLimits
from ctl.drill.plan.timeline import TimelineEvent


@dataclass(frozen=True, slots=True)
class Writer:
    """One group of clients writing to one shard. `expected` is False on a partition's minority side."""

    clients: str
    shard: str
    expected: bool


@dataclass(frozen=True)
class DrillSetup:
    """What is known before the first write. `began_at_s` is Unix time; `settings` are for the report."""

    drill: DrillSummary
    began_at_s: float
    servers: tuple[str, ...]
    node_timeout_ms: int
    client_timeout_ms: int
    writers: tuple[Writer, ...]
    limits: DrillLimits
    settings: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class CompletedWrite:
    """A write that has ended, with its writer."""

    clients: str
    shard: str
    write: Write


@dataclass(frozen=True, slots=True)
class ClientError:
    at_ms: float
    kind: str
    text: str


@dataclass(frozen=True, slots=True)
class FinalValue:
    """A key's value after the drill."""

    key: str
    number: int | None


@dataclass(frozen=True, slots=True)
class VerdictNote:
    """A sentence for the verdict."""

    text: str


@dataclass(frozen=True, slots=True)
class NodeDestroyed:
    node: str
    role: str
    at_ms: float


@dataclass(frozen=True, slots=True)
class RedundancyRestored:
    """The cluster has made up for the latest destroyed node."""

    new_nodes: tuple[str, ...]
    at_ms: float


Stage = Literal["fault", "interrupted", "healed", "recovered", "stopped", "end"]
"""The clients are `stopped` before the final values are read; `end` is the last record."""


@dataclass(frozen=True, slots=True)
class StageReached:
    stage: Stage
    at_ms: float


Record = (
    CompletedWrite
    | Read
    | ClientError
    | TimelineEvent
    | FinalValue
    | VerdictNote
    | StageReached
    | NodeDestroyed
    | RedundancyRestored
)


@dataclass
class DrillRecords:
    """The records so far, by kind. `on_add` gets each new one."""

    setup: DrillSetup
    on_add: Callable[[Record], None] | None = None
    writes: list[CompletedWrite] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    errors: list[ClientError] = field(default_factory=list)
    marks: list[TimelineEvent] = field(default_factory=list)
    final: dict[str, int | None] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    reached_ms: dict[Stage, float] = field(default_factory=dict)
    destroyed: list[NodeDestroyed] = field(default_factory=list)
    restored: list[RedundancyRestored] = field(default_factory=list)

    def add(self, record: Record) -> None:
        match record:
            case CompletedWrite():
                self.writes.append(record)
            case Read():
                self.reads.append(record)
            case ClientError():
                self.errors.append(record)
            case TimelineEvent():
                self.marks.append(record)
            case FinalValue():
                self.final[record.key] = record.number
            case VerdictNote():
                self.notes.append(record.text)
            case StageReached():
                self.reached_ms[record.stage] = record.at_ms
            case NodeDestroyed():
                self.destroyed.append(record)
            case RedundancyRestored():
                self.restored.append(record)
            case _:
                assert_never(record)
        if self.on_add is not None:
            self.on_add(record)
