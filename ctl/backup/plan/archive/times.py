"""Times as users write them, and whether an archive can restore them."""

import re
from collections.abc import Iterable
from datetime import tzinfo
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from ctl.backup.plan.archive.calendar_time import parse_calendar_time, utc_datetime
from ctl.backup.plan.archive.index import ArchiveIndex, Period, StartingPoint
from ctl.backup.plan.backup import BackupError
from ctl.core.plan.durations import duration_ms
from ctl.errors import CtlError, UsageError
from ctl.text import one_line, span

TIME_FORMS = "2026-07-01T14:30:00Z, 'yesterday 14:30', '10m ago', a log's timestamp, a Unix time or latest"
WRONG_CLOCK = "the archiver's clock went back, or differed from the nodes' clocks"

_UNIX = re.compile(r"@?(?:(?P<ms>\d{13})|(?P<seconds>\d{10})(?:\.(?P<fraction>\d+))?)")


class TimeRange(NamedTuple):
    since_ms: int
    until_ms: int

    def overlaps(self, before_ms: int, after_ms: int | None) -> bool:
        """Whether an event between two checkpoints may be in the range."""
        return before_ms <= self.until_ms and (after_ms is None or after_ms > self.since_ms)


class Gap(NamedTuple):
    """Both ends can be restored, but no time between them."""

    before_ms: int
    after_ms: int
    reason: str


@lru_cache(maxsize=4)  # a key's history repeats each time for all changes between two checkpoints
def format_time(time_ms: int) -> str:
    """`2026-07-01T14:30:00.250Z`, which `parse_time` reads back exactly."""
    return utc_datetime(time_ms).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def parse_time(text: str, now_ms: int, index: ArchiveIndex, local_zone: tzinfo | None = None) -> int:
    """Returns Unix milliseconds. `local_zone` defaults to the machine's.

    Raises UsageError if the time is invalid or ambiguous, CtlError for `latest` in an empty archive.
    """
    text = " ".join(text.split())
    if text == "latest":
        require_intact(index)
        return restorable_range(index)[1]
    if text == "now":
        return now_ms
    if text.endswith("ago") and (ago_ms := duration_ms(text.removesuffix("ago"))) is not None:
        return max(0, now_ms - round(ago_ms))
    if found := _UNIX.fullmatch(text):
        return int(found["ms"] or found["seconds"] + (found["fraction"] or "").ljust(3, "0")[:3])
    first_ms = index.periods[0].first_ms if index.periods else now_ms
    try:
        return parse_calendar_time(text, range(first_ms, now_ms + 1), local_zone)
    except ValueError, OverflowError:
        raise UsageError(f"'{one_line(text)}' is not a valid time", f"Write {TIME_FORMS}.") from None


def understood(
    option: str, text: str | None, now_ms: int, index: ArchiveIndex, local_zone: tzinfo | None = None
) -> str:
    """Says how `parse_time` reads an option's value. Empty if that is obvious."""
    if text is None or text == "latest":
        return ""
    time_ms = parse_time(text, now_ms, index, local_zone)
    if text == format_time(time_ms):
        return ""
    line = f"{option} '{one_line(text)}' is {format_time(time_ms)}"
    if time_ms > now_ms:
        return f"{line} (in the future)"
    local = utc_datetime(time_ms).astimezone(local_zone)
    return f"{line} ({local:%a %H:%M:%S %Z}, {span((now_ms - time_ms) / 1000)} ago)"


def require_intact(index: ArchiveIndex) -> None:
    """Raises BackupError if damage hides the end of the archive."""
    if index.damage:
        hint = (
            f"Times up to {format_time(index.periods[-1].last_ms)} are not affected." if index.periods else ""
        )
        raise BackupError(index.damage, hint)


def restorable_range(index: ArchiveIndex) -> tuple[int, int]:
    """The earliest and the latest restorable time. Raises CtlError if there is none."""
    if not index.periods or not index.starting_points:
        require_intact(index)
        raise CtlError(
            "the archive has no restorable time yet",
            "Wait until `ctl cluster archive` has finished its first backup.",
        )
    return index.periods[0].first_ms, index.periods[-1].last_ms


def parse_range(since: str | None, until: str | None, now_ms: int, index: ArchiveIndex) -> TimeRange:
    """The part of the archive between --since and --until. Raises CtlError if there is none."""
    first_ms, last_ms = restorable_range(index)
    since_ms = first_ms if since is None else parse_time(since, now_ms, index)
    until_ms = last_ms if until is None else parse_time(until, now_ms, index)
    if since and until and since_ms > until_ms:
        raise UsageError("--since is later than --until")
    if until is None or until_ms > last_ms:
        require_intact(index)
    if since_ms > last_ms or until_ms < first_ms:
        which = "--since is after the end" if since_ms > last_ms else "--until is before the start"
        raise CtlError(
            f"{which} of the archive",
            f"It covers {format_time(first_ms)} to {format_time(last_ms)} (latest).",
        )
    return TimeRange(max(since_ms, first_ms), min(until_ms, last_ms))


def periods_in(index: ArchiveIndex, times: TimeRange) -> list[Period]:
    """Cut to the range."""
    return [
        Period(max(each.first_ms, times.since_ms), min(each.last_ms, times.until_ms), each.gap)
        for each in index.periods
        if each.first_ms <= times.until_ms and each.last_ms >= times.since_ms
    ]


def split_ambiguous(index: ArchiveIndex, periods: Iterable[Period]) -> tuple[list[Period], list[Period]]:
    """The parts of `periods` in which any time can be restored, and those in which only checkpoints can."""
    certain, ambiguous = [], []
    for period in periods:
        next_ms = period.first_ms
        for first_ms, last_ms in index.ambiguous:
            if first_ms <= period.last_ms and last_ms >= next_ms:
                certain.append(Period(next_ms, first_ms - 1, ""))
                ambiguous.append(Period(max(next_ms, first_ms), min(last_ms, period.last_ms), ""))
                next_ms = last_ms + 1
        certain.append(Period(next_ms, period.last_ms, ""))
    return [each for each in certain if each.first_ms <= each.last_ms], ambiguous


def gaps_in(index: ArchiveIndex, times: TimeRange) -> list[Gap]:
    return [
        Gap(before.last_ms, after.first_ms, after.gap)
        for before, after in pairwise(index.periods)
        if before.last_ms < times.until_ms and after.first_ms > times.since_ms
    ]


def require_started(index: ArchiveIndex, time_ms: int) -> None:
    """Raises CtlError if the archive begins after `time_ms`."""
    if time_ms < (first_ms := restorable_range(index)[0]):
        raise CtlError(
            f"{format_time(time_ms)} is before the start of the archive",
            f"Use --at {format_time(first_ms)} for the earliest restorable time.",
        )


def starting_point_for(index: ArchiveIndex, time_ms: int, now_ms: int) -> StartingPoint:
    """Where a restore to `time_ms` begins. Raises CtlError, with the nearest restorable times as its hint."""
    require_started(index, time_ms)
    last_ms, asked = restorable_range(index)[1], format_time(time_ms)
    if time_ms > last_ms:
        require_intact(index)
        raise CtlError(
            f"{asked} is {'in the future' if time_ms > now_ms else 'after the end of the archive'}",
            f"The archive ends at {format_time(last_ms)} (--at latest).",
        )
    for gap in gaps_in(index, TimeRange(time_ms, time_ms)):
        raise CtlError(
            f"{asked} is in a gap of the archive: {gap.reason}",
            f"Use --at {format_time(gap.before_ms)} or --at {format_time(gap.after_ms)} instead.",
        )
    return last_starting_point(index, time_ms)


def last_starting_point(index: ArchiveIndex, time_ms: int) -> StartingPoint:
    """The last one at or before `time_ms`, or else the first."""
    points = index.starting_points
    return next((each for each in reversed(points) if each.time_ms <= time_ms), points[0])
