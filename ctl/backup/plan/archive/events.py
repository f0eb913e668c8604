"""What a running archiver reports."""

from collections.abc import Callable
from dataclasses import dataclass

from ctl.backup.plan.archive.times import Gap
from ctl.backup.plan.backup import ShardFile
from ctl.backup.plan.series import ScheduleResult


@dataclass(frozen=True, slots=True)
class Following:
    node: str
    offset: int
    has_slots: bool


@dataclass(frozen=True, slots=True)
class Resynced:
    shard: ShardFile


@dataclass(frozen=True, slots=True)
class Archiving:
    """The first checkpoint of this run, or after a stall."""

    since_ms: int


@dataclass(frozen=True, slots=True)
class Problem:
    """A failure that the archiver outlasts."""

    text: str
    hint: str = ""


@dataclass(frozen=True, slots=True)
class Stopped:
    """`until_ms` is the last time that can be restored; None if there is none."""

    until_ms: int | None


type Event = Following | Resynced | Archiving | Gap | Problem | Stopped | ScheduleResult
type OnEvent = Callable[[Event], None]
