"""A folder with a series of backups: which ones belong together, and which are kept.

    2026-07-01T030000Z/manifest.json    what was backed up; written once
    2026-07-01T030000Z/record.json      what has happened to the backup since: Record

Backups are ordered by manifest number (the highest so far plus one), not by time, since a clock may jump. A
backup without a number was made by hand and is never removed; neither is a renamed one, nor one of another
cluster. A cluster's nodes change over time, so the latest backup must share half of its nodes with the
cluster, the one before it with the latest, and so on.

Nothing is removed until a new backup has been taken, and tested if a test was requested. So the latest good
backup is never removed. Retention follows restic's rules: keep the latest backup of each of the last N days
(weeks, months; all in UTC) that have any.

A backup of a cluster that has lost its data succeeds too. So retention and restores ask `superseded_by`
before they prefer a later backup.

A failed check may be the checker's fault, and a damaged backup still has its other shards. So a failure never
shortens a backup's life: the rules apply to all backups, and again to the good and the exact ones alone.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from ctl.backup.plan.backup import BackupError, Manifest, ShardFile
from ctl.errors import CtlError
from ctl.pin import is_related
from ctl.snapshot import slots_of
from ctl.text import count
from gossip.slots import SlotSet

RECORD = "record.json"
PARTLY_REMOVED = "partly removed"
"""The `failure` of a backup from the start of its removal from a store."""
DAY_S = 86_400.0
LOSS_NOTICED_MS = 7 * 86_400_000
LOSS_NOTICED_BACKUPS = 7
"""After that long and this many backups, a cluster that has shrunk is taken to have done so on purpose."""


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """What has happened to a backup since it was taken.

    `stored`: a command has copied the files to a store, so the local files are eventually removed.
    `tested_at`: the time of the test restore. `failure` says what went wrong; empty if nothing did.
    `passed_before`: it passed a test before the last check.
    `stored_as`: its name at the last upload; empty if there was none, or an earlier release made it.
    """

    stored: bool = False
    tested_at: str = ""
    failure: str = ""
    passed_before: bool = False
    stored_as: str = ""

    def after_check(self, failure: str, tested_at: str = "") -> BackupStatus:
        passed_before = self.passed or self.passed_before
        return replace(self, tested_at=tested_at, failure=failure, passed_before=passed_before)

    @property
    def passed(self) -> bool:
        return bool(self.tested_at) and not self.failure

    @property
    def failed_test(self) -> bool:
        return bool(self.tested_at and self.failure)


@dataclass(frozen=True, slots=True)
class SavedBackup:
    """A complete backup in a folder."""

    name: str
    manifest: Manifest
    record: BackupStatus = BackupStatus()

    @property
    def store_name(self) -> str:
        """Renaming its directory renames nothing in the store."""
        return self.record.stored_as or self.name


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

    @property
    def covered_s(self) -> float:
        """How far back a full series always reaches. Its first and last periods may add next to nothing."""
        return DAY_S * max(0, self.daily - 2, 7 * (self.weekly - 2), 28 * (self.monthly - 2))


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


def prunable(series: Sequence[SavedBackup]) -> list[SavedBackup]:
    """Those with a name of `name_at`. The copy of a stored backup has no files, so its original stays too."""
    dated = (each for each in series if re.fullmatch(r"\d{4}-\d\d-\d\dT\d{6}Z(-\d+)?", each.name))
    own = [each for each in dated if each.name == each.store_name]
    copied = [each.manifest for each in series if each.record.stored and each not in own]
    return [each for each in own if each.manifest not in copied]


def next_number(backups: Iterable[SavedBackup]) -> int:
    return 1 + max((each.manifest.number for each in backups), default=0)


def series_of(backups: Iterable[SavedBackup], nodes: Iterable[str]) -> list[SavedBackup]:
    """The series of backups that belongs to the cluster of these nodes, latest first."""
    series: list[SavedBackup] = []
    known, owners = set(nodes), set[str]()
    for each in sorted(backups, key=_order, reverse=True):
        theirs, primaries = set(each.manifest.nodes), {shard.primary for shard in each.manifest.shards}
        has_half = 2 * len(theirs & known) >= max(1, min(len(theirs), len(known)))
        if each.manifest.number and has_half and is_related(theirs, known, owners or known):
            series.append(each)
            known, owners = theirs, primaries
    return series


def in_order_of_time(series: Sequence[SavedBackup], now_ms: float) -> list[SavedBackup]:
    """The series with its numbers handed out again by time, without the backups from the future.

    Numbers mislead once the backups of two folders are merged, so retention asks both orders.
    """
    past = [each for each in series if each.manifest.started_ms <= now_ms]
    by_time = sorted(past, key=lambda each: each.manifest.started_ms, reverse=True)
    return [
        replace(each, manifest=replace(each.manifest, number=place.manifest.number))
        for each, place in zip(by_time, past, strict=True)
    ]


def superseded_by(earlier: SavedBackup, later: SavedBackup) -> bool:
    """False if `later` looks like the result of a loss: the cluster, a shard or a database has less than half
    of the keys. That lasts until the loss must have been noticed, or for good if `later` is empty.
    """
    old, new = earlier.manifest, later.manifest
    is_old = new.started_ms - old.started_ms > LOSS_NOTICED_MS
    if new.keys and is_old and (not old.number or new.number - old.number > LOSS_NOTICED_BACKUPS):
        return True
    by_database = _keys_by_database(new)
    return (
        2 * new.keys >= old.keys
        and all(2 * _keys_left(shard, old, new) >= shard.keys for shard in old.shards)
        and all(2 * by_database[db] >= number for db, number in _keys_by_database(old).items())
    )


def _keys_left(shard: ShardFile, old: Manifest, new: Manifest) -> float:
    """How many keys `new` has in the slots of a shard of `old`.

    Once slots have moved, that is an estimate: the keys of their new owners, less those that the other old
    shards would have given them if keys were spread evenly.
    """
    if same := [each for each in new.shards if each.slots == shard.slots]:
        return same[0].keys
    own = slots_of(shard.slots)
    owners = [each for each in new.shards if slots_of(each.slots) & own]
    other_slots = SlotSet.joined(slots_of(each.slots) for each in owners) - own
    givers = ((each.keys, slots_of(each.slots)) for each in old.shards)
    other_keys = sum(keys * len(slots & other_slots) / len(slots) for keys, slots in givers)
    return max(0, sum(each.keys for each in owners) - other_keys)


def _keys_by_database(manifest: Manifest) -> Counter[str]:
    return sum((Counter(shard.databases) for shard in manifest.shards), Counter[str]())


def before_losses(backups: Iterable[SavedBackup]) -> list[SavedBackup]:
    """The backups before the latest good one that no later good one supersedes. Latest first."""
    good: list[SavedBackup] = []
    found = []
    for each in sorted(backups, key=_order, reverse=True):
        if each.record.failure == PARTLY_REMOVED or any(superseded_by(each, later) for later in good):
            continue
        if good:
            found.append(each)
        if not each.record.failure:
            good.append(each)
    return found


def loss_text(earlier: SavedBackup, latest: SavedBackup) -> str:
    return (
        f"the latest backup {latest.name} has {count(latest.manifest.keys, 'key')}, "
        f"but {earlier.name} has {earlier.manifest.keys:,}"
    )


def outdated(series: Sequence[SavedBackup], keep: Retention) -> list[SavedBackup]:
    """The backups that `keep` lets go, oldest first; `series` is latest first. The latest backup, the latest
    that passed its test and the latest exact one are always kept.
    """
    if not keep:
        return []
    good = [each for each in series if not each.record.failure]
    exact = [each for each in good if not each.manifest.is_inexact]
    kept = {each.name for each in series[:1]}
    for counted in (exact, good, [each for each in series if each.record.failure != PARTLY_REMOVED]):
        tested = [each for each in counted if each.record.passed or each.record.passed_before]
        kept.update(each.name for each in [*counted[: keep.last], *tested[:1]])
        for number, period_of in ((keep.daily, _day), (keep.weekly, _week), (keep.monthly, _month)):
            kept |= _latest_of_each(counted, number, period_of)
    return [each for each in reversed(series) if each.name not in kept]


def latest_good(backups: Iterable[SavedBackup]) -> SavedBackup | None:
    """The backup that a restore from the folder uses: the latest whose test has not failed."""
    good = (each for each in backups if not each.record.failure)
    return max(good, key=_order, default=None)


def choose_for_restore(folder: Path, backups: Sequence[SavedBackup]) -> tuple[SavedBackup, list[str]]:
    """The latest good backup of a folder, and notes on others that the user may mean instead.

    Raises CtlError if it has lost keys, and is empty or of another cluster.
    """
    if (latest := latest_good(backups)) is None:
        raise BackupError(
            f"every backup in {folder} is damaged", "`ctl cluster backup --list` shows the damage."
        )
    own = {latest.name, *(each.name for each in series_of(backups, latest.manifest.nodes))}
    notes = other_clusters(backups, latest.manifest.nodes)
    for earlier in before_losses(backups):
        is_foreign = bool(earlier.manifest.number) and earlier.name not in own
        text = loss_text(earlier, latest) + (" of another cluster" if is_foreign else "")
        if is_foreign or not latest.manifest.keys:
            raise CtlError(text, f"Name the backup that you want, such as {folder / earlier.name}.")
        notes.append(f"Keys may have been lost: {text}.")
    return latest, [*notes, *passed_over(backups, latest.manifest.started_ms)]


def other_clusters(backups: Sequence[SavedBackup], nodes: Iterable[str]) -> list[str]:
    """A note if the folder has a series of another cluster than that of these nodes."""
    own = {each.name for each in series_of(backups, nodes)}
    other = latest_good(each for each in backups if each.manifest.number and each.name not in own)
    return [f"The folder also has backups of another cluster, up to {other.name}."] if other else []


def passed_over(backups: Iterable[SavedBackup], time_ms: int) -> list[str]:
    """Notes on the last good and the last failed backup after `time_ms`, the time of the data to restore."""
    later = [each for each in backups if each.manifest.started_ms > time_ms]
    later.sort(key=lambda each: each.manifest.started_ms)
    return [
        f"The later backup {each.name} is passed over: {each.record.failure or 'name it to restore it'}."
        for each in {bool(each.record.failure): each for each in later}.values()
    ]


def _order(taken: SavedBackup) -> tuple[int, int]:
    return taken.manifest.number, taken.manifest.started_ms


def _latest_of_each(
    series: Sequence[SavedBackup], number: int, period_of: Callable[[SavedBackup], str]
) -> set[str]:
    """The names of the latest backups of the last `number` periods that have any.

    Where the clock has gone back, one of two periods is wrong, and must not take the place of a real one.
    """
    latest: dict[str, str] = {}
    later_period, number_max = "", 2 * number
    for each in series:
        if (period := period_of(each)) not in latest:
            number += bool(later_period) and period > later_period
            if len(latest) >= min(number, number_max):
                break
            latest[period] = each.name
        later_period = period
    return set(latest.values())


def _time(taken: SavedBackup) -> datetime:
    return datetime.fromtimestamp(taken.manifest.started_ms / 1000, UTC)


def _day(taken: SavedBackup) -> str:
    return f"{_time(taken):%Y-%m-%d}"


def _week(taken: SavedBackup) -> str:
    return f"{_time(taken):%G-%V}"


def _month(taken: SavedBackup) -> str:
    return f"{_time(taken):%Y-%m}"
