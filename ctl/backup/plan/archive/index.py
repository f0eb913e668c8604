"""An archive's table of contents. It grows with backups and gaps, not with time or writes.

FOLDER/2026-07-01T030000Z/          the ordinary backups of the series
FOLDER/changes/index.json
FOLDER/changes/000000000017.log     a segment of the log; only the last one still grows
FOLDER/changes/resync-5f3a9c1e.rdb  the file of a Resync record
"""

from __future__ import annotations

from dataclasses import dataclass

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
    """Both lists are in the order of time."""

    starting_points: tuple[StartingPoint, ...] = ()
    periods: tuple[Period, ...] = ()
