"""An archive of changes, as `backup --list` and `--verify` show it."""

from pathlib import Path

from rich.console import Console

from ctl.backup.plan.archive.catalog import ArchiveCatalog, previous_archive_note
from ctl.backup.plan.archive.summary import ArchiveSummary
from ctl.backup.plan.archive.times import TimeRange, format_time, gaps_in, restorable_range
from ctl.backup.render.history import periods_document
from ctl.core.render.console import say
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import as_typed
from ctl.core.render.terminal import warn
from ctl.text import count, one_line


def print_archive(console: Console, archive: ArchiveSummary) -> None:
    if periods := archive.index.periods:
        say(f"changes archived from {format_time(periods[0].first_ms)} to {format_time(periods[-1].last_ms)}")
    else:
        say("the archive of changes has no restorable time")
    if len(periods) > 1:
        say(as_typed(f"  {count(len(periods) - 1, 'gap')}: see `ctl cluster history`"))
    if archive.stored_ms is not None:
        say(
            f"  in the store up to {format_time(archive.stored_ms)}"
            if archive.stored_ms
            else "  not stored yet"
        )
    if archive.verified:
        say("  all segments are intact")
    if archive.previous:
        warn(console, previous_archive_note(archive.previous))
    for each in archive.damage:
        warn(console, one_line(each))


def print_store_only(folder: Path, catalog: ArchiveCatalog, *, has_unindexed_changes: bool) -> None:
    """The folder may just be mistyped, and the store lacks the latest changes."""
    say(one_line(f"ctl: {folder} has no archive: reading {catalog.name} from the store"), err=True)
    if has_unindexed_changes:
        say(
            "ctl: the store has later changes, but no index of them was found. Unless the archiver died "
            "during an upload, try again.",
            err=True,
        )
    if catalog.previous:
        say(one_line(f"ctl: {as_typed(previous_archive_note(catalog.previous))}"), err=True)


def archive_document(archive: ArchiveSummary) -> Json:
    index = archive.index
    gaps = gaps_in(index, TimeRange(*restorable_range(index))) if index.periods else []
    return {
        **periods_document(index, index.periods, gaps),
        "lag_s": archive.lag_s,
        "stored_until": format_time(archive.stored_ms) if archive.stored_ms else None,
        "previous": archive.previous or None,
        "damaged": list(archive.damage),
        "verified": archive.verified,
    }
