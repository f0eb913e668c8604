"""Everything that a drill observes, as a sequence of records. Its report is made from these alone.

A running drill adds records as things happen, and `ctl drill report` adds the same records from a history
file. Times are milliseconds on the drill's clock, whose zero means nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal, assert_never

from ctl.drill.plan.drill import Outline
from ctl.drill.plan.history import Read, Write
from ctl.drill.plan.report import Limits
from ctl.drill.plan.timeline import Mark


@dataclass(frozen=True, slots=True)
class Writer:
    """One group of clients writing to one shard. `expected` is False on a partition's minority side."""

    clients: str
    shard: str
    expected: bool


@dataclass(frozen=True)
class Setup:
    """What is known before the first write. `began_at_s` is Unix time; `settings` are for the report."""

    drill: Outline
    began_at_s: float
    servers: tuple[str, ...]
    node_timeout_ms: int
    client_timeout_ms: int
    writers: tuple[Writer, ...]
    limits: Limits
    settings: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Written:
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
class Note:
    """A sentence for the verdict."""

    text: str


Stage = Literal["fault", "interrupted", "healed", "recovered", "stopped", "end"]
"""The clients are `stopped` before the final values are read; `end` is the last record."""


@dataclass(frozen=True, slots=True)
class Reached:
    stage: Stage
    at_ms: float


Record = Written | Read | ClientError | Mark | FinalValue | Note | Reached


@dataclass
class Records:
    """The records so far, by kind. `on_add` gets each new one."""

    setup: Setup
    on_add: Callable[[Record], None] | None = None
    writes: list[Written] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    errors: list[ClientError] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    final: dict[str, int | None] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    reached_ms: dict[Stage, float] = field(default_factory=dict)

    def add(self, record: Record) -> None:
        match record:
            case Written():
                self.writes.append(record)
            case Read():
                self.reads.append(record)
            case ClientError():
                self.errors.append(record)
            case Mark():
                self.marks.append(record)
            case FinalValue():
                self.final[record.key] = record.number
            case Note():
                self.notes.append(record.text)
            case Reached():
                self.reached_ms[record.stage] = record.at_ms
            case _:
                assert_never(record)
        if self.on_add is not None:
            self.on_add(record)
