"""What the retention of backups owes to an archive in their folder, whichever ctl applies it."""

from __future__ import annotations

import time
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
from ctl.backup.execute.series import FolderLockedError
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.catalog import oldest_needed


def needed_backups(folder: Path, keep_changes_s: float | None) -> set[str]:
    """The latest starting point, and the latest that the store's index knows. Without them, no new change
    could be restored. Also those that lead to the times of `keep_changes_s`. Raises CtlError.
    """
    if (catalog := read_catalog(folder)) is None:
        return set()
    points = usable_points(folder, catalog.index)
    needed = [each for each in points if each == points[-1] or each.backup == catalog.stored_backup]
    since_ms = catalog.kept_since_ms(keep_changes_s, round(time.time() * 1000))
    if keep_changes_s and (first := oldest_needed(points, points, since_ms)):
        later = points[points.index(first) :]
        needed += [first, *(each for each in later if each.closes_gap)]
        for damage in read_damage(folder):
            needed += [each for each in later if each.segment > damage.segment][:1]
    return {each.backup for each in needed}


async def prune_stopped_archive(
    folder: Path, store: ObjectStore, report: Report, keep_changes_s: float | None
) -> None:
    """Removes the changes that are not retained, unless an archiver runs and does so. Raises CtlError."""
    if not has_archive(folder):
        return
    with suppress(FolderLockedError), archive_lock(folder):
        if (catalog := read_catalog(folder)) is not None:
            require_current(folder, catalog)
            await SealedSegments(folder, catalog, store, report).prune(keep_changes_s)
