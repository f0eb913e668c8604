"""A folder with a series of backups: which ones belong together, and which are kept.

    2026-07-01T030000Z/manifest.json    what was backed up; written once
    2026-07-01T030000Z/record.json      what has happened to the backup since: Record

Backups are ordered by manifest number (the highest so far plus one), never by time, since a clock may jump. A
backup without a number was made by hand and is never removed; neither is a backup of another cluster. A
cluster's nodes change over time, so the latest backup must share half of its nodes with the cluster, the one
before it with the latest, and so on.

Nothing is removed until a new backup has been taken, and tested if a test was requested. So the latest good
backup is never removed. Retention follows restic's rules: keep the latest backup of each of the last N days
(weeks, months; all in UTC) that have any.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from ctl.backup.plan.backup import Manifest

RECORD = "record.json"
PARTLY_REMOVED = "partly removed"
"""The `failure` of a backup from the start of its removal from a store."""
DAY_S = 86_400.0


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """What has happened to a backup since it was taken.

    `stored`: a command has copied the files to a store, so the local files are eventually removed.
    `tested_at`: the time of the test restore. `failure` says what went wrong; empty if nothing did.
    """

    stored: bool = False
    tested_at: str = ""
    failure: str = ""

    @property
    def passed(self) -> bool:
        return bool(self.tested_at) and not self.failure


@dataclass(frozen=True, slots=True)
class SavedBackup:
    """A complete backup in a folder."""

    name: str
    manifest: Manifest
    record: BackupStatus = BackupStatus()


@dataclass(frozen=True, slots=True)
class Retention:
    """How many backups to keep: the last ones, and one for each of the last days, weeks and months. If all
    are zero, every backup is kept.
    """

    last: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0

    def __bool__(self) -> bool:
        return any((self.last, self.daily, self.weekly, self.monthly))


@dataclass
class ScheduleResult:
    """The result of one run. `kept` counts the cluster's remaining backups; `removed` names deleted ones."""

    name: str
    manifest: Manifest
    compared: int | None = None
    kept: int = 0
    removed: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def name_at(started_ms: int, there: Iterable[str]) -> str:
    """Names a backup by its time: `2026-07-01T030000Z`, with the suffix `-2`, `-3` and so on if that name is
    taken.
    """
    name = datetime.fromtimestamp(started_ms / 1000, UTC).strftime("%Y-%m-%dT%H%M%SZ")
    taken, number = set(there), 1
    while (numbered := name if number == 1 else f"{name}-{number}") in taken:
        number += 1
    return numbered


def next_number(backups: Iterable[SavedBackup]) -> int:
    return 1 + max((each.manifest.number for each in backups), default=0)


def series_of(backups: Iterable[SavedBackup], nodes: Iterable[str]) -> list[SavedBackup]:
    """The series of backups that belongs to the cluster of these nodes, latest first."""
    series: list[SavedBackup] = []
    known = set(nodes)
    for each in sorted(backups, key=lambda taken: taken.manifest.number, reverse=True):
        theirs = set(each.manifest.nodes)
        if each.manifest.number and 2 * len(theirs & known) >= max(1, min(len(theirs), len(known))):
            series.append(each)
            known = theirs
    return series


def outdated(series: Sequence[SavedBackup], keep: Retention) -> list[SavedBackup]:
    """The backups that may be removed, oldest first; `series` is latest first. The latest backup and the
    latest that passed its test are always kept. A backup that failed its test does not count towards `keep`.
    """
    if not keep:
        return []
    good = [each for each in series if not each.record.failure]
    kept = {each.name for each in [*series[:1], *good[: keep.last]]}
    kept.update(each.name for each in [each for each in good if each.record.passed][:1])
    for count, period_of in ((keep.daily, _day), (keep.weekly, _week), (keep.monthly, _month)):
        kept |= _latest_of_each(good, count, period_of)
    return [each for each in reversed(series) if each.name not in kept]


def latest_good(backups: Iterable[SavedBackup]) -> SavedBackup | None:
    """The backup that a restore from the folder uses: the latest whose test has not failed."""
    good = (each for each in backups if not each.record.failure)
    return max(good, key=lambda each: (each.manifest.number, each.manifest.started_ms), default=None)


def _latest_of_each(
    series: Sequence[SavedBackup], count: int, period_of: Callable[[SavedBackup], str]
) -> set[str]:
    """The names of the latest backups of the last `count` periods that have any."""
    latest: dict[str, str] = {}
    for each in series:
        latest.setdefault(period_of(each), each.name)
    return set(list(latest.values())[:count])


def _time(taken: SavedBackup) -> datetime:
    return datetime.fromtimestamp(taken.manifest.started_ms / 1000, UTC)


def _day(taken: SavedBackup) -> str:
    return f"{_time(taken):%Y-%m-%d}"


def _week(taken: SavedBackup) -> str:
    return f"{_time(taken):%G-%V}"


def _month(taken: SavedBackup) -> str:
    return f"{_time(taken):%Y-%m}"
