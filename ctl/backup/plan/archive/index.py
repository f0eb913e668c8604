"""An archive's table of contents. It grows with backups and gaps, not with time or writes.

FOLDER/2026-07-01T030000Z/          the ordinary backups of the series
FOLDER/changes/index.json
FOLDER/changes/damage.json          what the last --verify found
FOLDER/changes/000000000017.log     a segment of the log; only the last one still grows
FOLDER/changes/resync-5f3a9c1e.rdb  the file of a Resync record
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from ctl.backup.plan.archive.records import Checkpoint

CHANGES = "changes"
GAP_MS = 2000
"""A restore is never further than this behind the requested time."""


@dataclass(frozen=True, slots=True)
class StartingPoint:
    """With the log from `segment` on, `backup` leads to every checkpoint of `time_ms` or later.

    With `closes_gap`, no earlier backup does: the log lacks changes that only this one has.
    """

    backup: str
    segment: int
    time_ms: int
    closes_gap: bool = False


@dataclass(frozen=True, slots=True)
class Period:
    """A time that can be restored throughout. `gap` says why the time before it cannot."""

    first_ms: int
    last_ms: int
    gap: str


@dataclass(frozen=True, slots=True)
class Damage:
    """The log is intact up to `intact_ms`, and then not until the end of `segment`."""

    segment: int
    intact_ms: int
    text: str


@dataclass(frozen=True, slots=True)
class ArchiveIndex:
    """The lists are in the order of time. `damage` says why the log cannot be read after the last period.

    `ambiguous` has the ranges of time that the archiver's clock passed twice, because it went back,
    or in which it had never agreed with the nodes' clocks.
    """

    starting_points: tuple[StartingPoint, ...] = ()
    periods: tuple[Period, ...] = ()
    damage: str = ""
    ambiguous: tuple[tuple[int, int], ...] = ()

    def with_checkpoint(self, checkpoint: Checkpoint) -> ArchiveIndex:
        time_ms, ambiguous = checkpoint.time_ms, self.ambiguous
        # Without a gap, the time since the last checkpoint is only as certain as both its ends.
        last_ms = self.periods[-1].last_ms if self.periods and not checkpoint.gap else time_ms
        if checkpoint.within_ms > GAP_MS:
            since_ms = min(time_ms - checkpoint.within_ms, last_ms)
            earlier = [each for each in ambiguous if each[1] < since_ms]
            since_ms = min([since_ms, *(each[0] for each in ambiguous[len(earlier) :])])
            ambiguous = (*earlier, (since_ms, time_ms))
        elif time_ms - last_ms > GAP_MS and self.is_ambiguous(last_ms):
            ambiguous = (*ambiguous[:-1], (ambiguous[-1][0], time_ms - 1))
        if checkpoint.gap or not self.periods:
            periods = (*self.periods, Period(time_ms, time_ms, checkpoint.gap))
        else:
            periods = (*self.periods[:-1], replace(self.periods[-1], last_ms=time_ms))
        return replace(self, periods=periods, ambiguous=ambiguous)

    def is_ambiguous(self, time_ms: int) -> bool:
        return any(first_ms <= time_ms <= last_ms for first_ms, last_ms in self.ambiguous)

    def without(self, damaged: Sequence[Damage]) -> ArchiveIndex:
        """Each damage costs the time up to the first starting point whose log begins after it."""
        index, points = self, self.starting_points
        for damage in damaged:
            if not points or damage.segment < points[0].segment:
                continue
            periods = _before(index.periods, damage.intact_ms + 1)
            if later := [each for each in points if each.segment > damage.segment]:
                index = replace(index, periods=periods + _since(index.periods, later[0].time_ms, damage.text))
            else:
                index = replace(index, periods=periods, damage=index.damage or damage.text)
        return index

    def restricted_to(self, starting_points: Iterable[StartingPoint]) -> ArchiveIndex:
        """What can be restored from these starting points alone."""
        points = tuple(starting_points)
        if not points:
            return replace(self, starting_points=(), periods=())
        periods = _since(self.periods, points[0].time_ms, "")
        for lost in self.starting_points:
            if lost.closes_gap and lost not in points and lost.time_ms > points[0].time_ms:
                later = [each.time_ms for each in points if each.time_ms > lost.time_ms]
                periods = _before(periods, lost.time_ms) + (
                    _since(periods, later[0], _lost_text(lost)) if later else ()
                )
        return replace(self, starting_points=points, periods=periods)

    def lost_end(self, usable: Sequence[StartingPoint]) -> str:
        """Why these starting points do not lead to the end of the log; empty if they do."""
        later = (each for each in self.starting_points if usable and each.time_ms > usable[-1].time_ms)
        return next((_lost_text(each) for each in later if each.closes_gap), "")


def _lost_text(point: StartingPoint) -> str:
    return f"the backup {point.backup} is missing or damaged"


def _before(periods: Iterable[Period], time_ms: int) -> tuple[Period, ...]:
    return tuple(
        replace(each, last_ms=min(each.last_ms, time_ms - 1)) for each in periods if each.first_ms < time_ms
    )


def _since(periods: Iterable[Period], time_ms: int, gap: str) -> tuple[Period, ...]:
    kept = [each for each in periods if each.last_ms >= time_ms]
    return (Period(max(kept[0].first_ms, time_ms), kept[0].last_ms, gap), *kept[1:]) if kept else ()
