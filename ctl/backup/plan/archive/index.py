"""An archive's table of contents. It grows with backups and gaps, not with time or writes.

FOLDER/2026-07-01T030000Z/          the ordinary backups of the series
FOLDER/changes/index.json
FOLDER/changes/000000000017.log     a segment of the log; only the last one still grows
FOLDER/changes/resync-5f3a9c1e.rdb  the file of a Resync record
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from ctl.backup.plan.archive.records import Checkpoint

CHANGES = "changes"


@dataclass(frozen=True, slots=True)
class StartingPoint:
    """With the log from `segment` on, `backup` leads to every checkpoint of `time_ms` or later."""

    backup: str
    segment: int
    time_ms: int


@dataclass(frozen=True, slots=True)
class Period:
    """A time that can be restored throughout. `gap` says why the time before it cannot."""

    first_ms: int
    last_ms: int
    gap: str


@dataclass(frozen=True, slots=True)
class ArchiveIndex:
    """Both lists are in the order of time. `damage` says why the log cannot be read after the last period."""

    starting_points: tuple[StartingPoint, ...] = ()
    periods: tuple[Period, ...] = ()
    damage: str = ""

    def with_checkpoint(self, checkpoint: Checkpoint) -> ArchiveIndex:
        time_ms = checkpoint.time_ms
        if checkpoint.gap or not self.periods:
            return replace(self, periods=(*self.periods, Period(time_ms, time_ms, checkpoint.gap)))
        return replace(self, periods=(*self.periods[:-1], replace(self.periods[-1], last_ms=time_ms)))

    def restricted_to(self, starting_points: Iterable[StartingPoint]) -> ArchiveIndex:
        """What can be restored from these starting points alone."""
        points = tuple(starting_points)
        periods = [each for each in self.periods if points and each.last_ms >= points[0].time_ms]
        if periods:
            periods[0] = Period(max(periods[0].first_ms, points[0].time_ms), periods[0].last_ms, "")
        return replace(self, starting_points=points, periods=tuple(periods))
