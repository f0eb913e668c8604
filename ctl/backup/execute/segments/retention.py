"""What the retention of backups owes to an archive in their folder, whichever ctl applies it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from ctl.backup.execute.segments.folder import (
    archive_lock,
    has_archive,
    read_catalog,
    require_current,
    usable_points,
)
from ctl.backup.execute.segments.sealed import Report, SealedSegments
from ctl.backup.execute.series import FolderLockedError
from ctl.backup.execute.store import ObjectStore


def needed_backups(folder: Path) -> set[str]:
    """The latest starting point, and the latest that the store's index knows. Without them, no new change
    could be restored. Raises CtlError.
    """
    if (catalog := read_catalog(folder)) is None:
        return set()
    names = [each.backup for each in usable_points(folder, catalog.index)]
    return {name for name in names if name in (names[-1], catalog.stored_backup)}


async def prune_stopped_archive(folder: Path, store: ObjectStore, report: Report) -> None:
    """Removes the changes that no backup leads to, unless an archiver runs and does so. Raises CtlError."""
    if not has_archive(folder):
        return
    with suppress(FolderLockedError), archive_lock(folder):
        if (catalog := read_catalog(folder)) is not None:
            require_current(folder, catalog)
            await SealedSegments(folder, catalog, store, report).prune()
