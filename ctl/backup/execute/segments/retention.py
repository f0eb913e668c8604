"""What the retention of backups owes to an archive in their folder, whichever ctl applies it."""

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ctl.backup.execute.segments.folder import (
    archive_lock,
    has_archive,
    read_catalog,
    read_damage,
    require_current,
    usable_points,
)
from ctl.backup.execute.segments.sealed import Report, SealedSegments
from ctl.backup.execute.series import FolderLockedError, read_all
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.catalog import oldest_needed
from ctl.backup.plan.archive.index import ArchiveIndex, StartingPoint
from ctl.backup.plan.series import PARTLY_REMOVED, SavedBackup, latest_good


def needed_backups(folder: Path, keep_changes_s: float | None, covered_s: float) -> set[str]:
    """The latest starting point, and the latest that the store's index knows. Without them, no new change
    could be restored. Also those that lead to the times of `keep_changes_s`, or without it to the last
    `covered_s`, which a young series would not reach. Raises CtlError.

    The successor of the first one stays too, or none might ever grow old enough to replace it.
    """
    if (catalog := read_catalog(folder)) is None:
        return set()
    points = usable_points(folder, catalog.index)
    needed = [each for each in points if each == points[-1] or each.backup == catalog.stored_backup]
    now_ms, latest = round(time.time() * 1000), latest_good(read_all(folder)[0])
    if latest and points and points[-1].backup == latest.name:  # this clock may be ahead of the archive's
        now_ms = min(now_ms, catalog.index.periods[-1].last_ms)
    since_ms = (
        catalog.kept_since_ms(keep_changes_s, now_ms) if keep_changes_s else now_ms - round(covered_s * 1000)
    )
    for counted in (points, _present_points(folder, catalog.index)):
        if (keep_changes_s or covered_s) and (first := oldest_needed(counted, counted, since_ms)):
            later = counted[counted.index(first) :]
            needed += [*later[:2], *(each for each in later if each.closes_gap)]
            for damage in read_damage(folder):
                needed += [each for each in later if each.segment > damage.segment][:1]
    return {each.backup for each in needed}


def replaced_points(folder: Path, needed: set[str]) -> dict[str, str]:
    """Maps each starting point before the `needed` ones to the first of those, which takes its place."""
    catalog = read_catalog(folder)
    names = [each.backup for each in usable_points(folder, catalog.index)] if catalog else []
    return next((dict.fromkeys(names[:at], name) for at, name in enumerate(names) if name in needed), {})


def _present_points(folder: Path, index: ArchiveIndex) -> list[StartingPoint]:
    """Includes those whose backups have failed a check, and may yet pass one."""
    present = {each.name for each in read_all(folder)[0] if each.record.failure != PARTLY_REMOVED}
    return [each for each in index.starting_points if each.backup in present]


async def prune_stopped_archive(
    folder: Path,
    series: Sequence[SavedBackup],
    store: ObjectStore,
    report: Report,
    keep_changes_s: float | None,
) -> None:
    """Removes the changes that are not retained, unless an archiver runs and does so, or the archive is of
    another cluster than `series`. Raises CtlError.
    """
    if not has_archive(folder):
        return
    with suppress(FolderLockedError), archive_lock(folder):
        catalog, names = read_catalog(folder), {each.name for each in series}
        if catalog is not None and any(each.backup in names for each in catalog.index.starting_points):
            require_current(folder, catalog)
            await SealedSegments(folder, catalog, store, report).prune(keep_changes_s)
