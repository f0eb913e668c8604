"""`ctl cluster backup --verify` and `--list`: examines existing backups."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import click

from ctl.backup.execute.archive.verify import summarize, verify_archive
from ctl.backup.execute.files import read_manifest, verify
from ctl.backup.execute.schedule import RestoreTest
from ctl.backup.execute.segments.folder import has_archive
from ctl.backup.execute.series import is_here, read_all, read_record, record_check, write_record
from ctl.backup.execute.store import HINTS, FetchError, ObjectStore, directory_for
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.archive.summary import ArchiveSummary
from ctl.backup.plan.backup import BackupError, Manifest
from ctl.backup.plan.series import PARTLY_REMOVED, BackupStatus, SavedBackup, latest_good
from ctl.backup.render import report as show
from ctl.backup.render.archive import archive_document, print_archive
from ctl.core.commands.common import ENDS, run
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.errors import EXIT_FAILED, UsageError
from ctl.text import count, span


def check(where: Path, *, as_json: bool) -> Manifest:
    """Verifies that every file of a backup is intact, and returns the manifest. Raises BackupError."""
    manifest = read_manifest(where)

    async def read() -> None:
        meter = TransferMeter(on_progress, "checking", manifest.size_bytes)
        await meter.in_thread(partial(verify, where, manifest))

    with show.transfer_progress(quiet=as_json) as on_progress:
        run(read)
    return manifest


@contextmanager
def files_of(where: Path, store: ObjectStore) -> Iterator[Path]:
    """The directory with the backup's files: `where`, or a copy from the store. Raises CtlError."""
    taken = _saved(where) if where.is_dir() else None
    if not (_is_elsewhere(where.parent, taken, store) if taken else store.fetch):
        yield where
        return
    if not store.fetch:
        raise UsageError(f"the files of {where.name} are in a store", HINTS["fetch"])
    with directory_for(where, taken.manifest.size_bytes if taken else 0) as copy:
        name, manifest = (taken.store_name, taken.manifest) if taken else (where.name, None)
        run(partial(store.get, name, copy, manifest), ends=ENDS)
        yield copy


def _saved(where: Path) -> SavedBackup:
    return SavedBackup(where.name, read_manifest(where), read_record(where))


def _is_elsewhere(folder: Path, taken: SavedBackup, store: ObjectStore) -> bool:
    """Asks the store too, since the record may have been lost."""
    return not is_here(folder, taken) and (
        taken.record.stored or run(partial(store.manifest_of, taken.store_name), ends=ENDS) == taken.manifest
    )


def check_one(where: Path, store: ObjectStore, test: RestoreTest | None, *, as_json: bool) -> Manifest:
    """Verifies one backup. Raises CtlError."""
    manifest, compared = read_manifest(where), None
    record = _record_of(where)
    error = _check_files(where, store, as_json=as_json)
    is_current = not error or record == _record_of(where)
    if manifest.number and record and is_current and not isinstance(error, FetchError):
        _record_files(where, record, error)
    if error:
        raise error
    if test is not None:
        compared = _test(where, test, as_json=as_json)
    show_one(manifest, where, {"verified": True}, compared, as_json=as_json)
    if not as_json:
        say("all files are intact")
    return manifest


def show_one(
    manifest: Manifest,
    where: Path,
    details: dict[str, json_output.Json],
    compared: int | None,
    *,
    as_json: bool,
) -> None:
    """Prints the result of verifying one backup.

    `compared` is the number of keys that matched in a test restore; None if there was no test.
    """
    if as_json:
        tested = {} if compared is None else {"tested_keys": compared}
        say(json_output.text({**details, **show.manifest_document(manifest, where), **tested}))
        return
    show.print_manifest(stdout(), manifest, where)
    if compared is not None:
        say(show.tested_line(compared))


def _test(where: Path, test: RestoreTest, *, as_json: bool) -> int:
    """How many keys were compared. Raises CtlError."""
    taken = _saved(where)
    with show.transfer_progress(quiet=as_json) as on_progress:
        return run(lambda: test.run(where.parent, taken, on_progress), ends=ENDS)[1]


@dataclass(frozen=True, slots=True)
class AgeLimits:
    """The maximum age of the latest good backup, and of the latest archived change."""

    max_age_s: float | None
    max_lag_s: float | None


def list_folder(folder: Path, limits: AgeLimits, *, as_json: bool) -> None:
    archive = run(partial(summarize, folder)) if has_archive(folder) else None
    _show_folder(folder, archive, limits, as_json=as_json)


def _show_folder(folder: Path, archive: ArchiveSummary | None, limits: AgeLimits, *, as_json: bool) -> None:
    """Exits with status 1 if anything is damaged or too old."""
    max_age_s, lag_s = limits.max_age_s, archive.lag_s if archive else None
    lagging = limits.max_lag_s is not None and (lag_s is None or lag_s > limits.max_lag_s)
    (backups, wrong), now_s = read_all(folder), time.time()
    backups.sort(key=lambda each: (each.manifest.number, each.manifest.started_ms))
    last = latest_good(each for each in backups if not each.manifest.is_inexact)
    too_old = max_age_s is not None and (
        last is None or abs(now_s - last.manifest.started_ms / 1000) > max_age_s
    )
    if as_json:
        changes = {"changes": archive_document(archive) if archive else None, "lagging": lagging}
        say(json_output.text({**show.series_document(backups, wrong), "too_old": too_old, **changes}))
    elif backups or wrong:
        show.print_series(stdout(), backups, wrong, now_s)
    else:
        say(f"no backups in {folder}")
    if archive and not as_json:
        print_archive(stdout(), archive)
    if lagging and not as_json:
        is_ahead = archive and any(each.last_ms > 1000 * now_s for each in archive.index.periods)
        where = "ahead of this machine's clock" if is_ahead else "behind"
        say(
            f"ctl: the archive is {span(lag_s)} {where}" if lag_s else "ctl: no changes can be restored",
            err=True,
        )
    if too_old and not as_json:
        say("ctl: the last good backup is too old" if last else "ctl: there is no good backup", err=True)
    is_damaged = wrong or any(each.record.failure for each in backups) or (archive and archive.damage)
    if too_old or lagging or is_damaged:
        click.get_current_context().exit(EXIT_FAILED)


def check_folder(
    folder: Path, store: ObjectStore, test: RestoreTest | None, limits: AgeLimits, *, as_json: bool
) -> None:
    """Checks each backup in the folder and records any damage, so that `restore` and --keep-… skip it.

    Without a command to fetch them, files in a store fail the run. A backup that cannot be fetched counts
    as damaged if the store still returns another, or an outage would block restores.
    """
    backups, is_complete = read_all(folder)[0], True
    stored = [each.store_name for each in reversed(backups) if each.record.stored]
    for where in (folder / each.name for each in backups):
        if (record := _record_of(where)) is None:
            continue
        if not store.fetch and _is_elsewhere(folder, _saved(where), store):
            say(f"ctl: {where.name} is in the store and was not checked: --fetch-with gets it", err=True)
            is_complete = False
            continue
        error = _check_files(where, store, as_json=as_json)
        if error and _record_of(where) != record:
            say(f"ctl: {where.name} was stored or removed meanwhile, and was not checked", err=True)
            continue
        if isinstance(error, FetchError) and not _can_fetch(where, store, stored):
            raise error
        _record_files(where, record, error)
        if test is not None and not error:
            with suppress(BackupError):  # the backup's record reports the failure
                _test(where, test, as_json=as_json)
    archive = _check_archive(folder, store, as_json=as_json) if has_archive(folder) else None
    _show_folder(folder, archive, limits, as_json=as_json)
    if not is_complete or (archive and not archive.verified):
        click.get_current_context().exit(EXIT_FAILED)


def _record_files(where: Path, record: BackupStatus, error: BackupError | FetchError | None) -> None:
    failure = error.text if error else ""
    if failure != record.failure and not record.failed_test:  # only a test can clear that
        record_check(where, failure)


def _can_fetch(where: Path, store: ObjectStore, stored: list[str]) -> bool:
    """Whether the store works, and the disk has room for the backup."""
    has_room = shutil.disk_usage(where).free > read_manifest(where).size_bytes
    return has_room and run(partial(store.has_any, stored), ends=ENDS)


def _record_of(where: Path) -> BackupStatus | None:
    """None once the backup's removal has begun."""
    record = read_record(where)
    return record if where.is_dir() and record.failure != PARTLY_REMOVED else None


def _check_files(where: Path, store: ObjectStore, *, as_json: bool) -> BackupError | FetchError | None:
    try:
        with files_of(where, store) as directory:
            check(directory, as_json=as_json)
            if directory != where and (record := _record_of(where)) and not record.stored:
                write_record(where, replace(record, stored=True))
    except (BackupError, FetchError) as error:
        return error
    return None


def _check_archive(folder: Path, store: ObjectStore, *, as_json: bool) -> ArchiveSummary:
    with show.transfer_progress(quiet=as_json) as on_progress:
        archive, unchecked = run(
            lambda: verify_archive(folder, store, TransferMeter(on_progress, "checking changes")), ends=ENDS
        )
    if unchecked:
        say(f"ctl: {count(unchecked, 'segment')} in the store not checked: give --fetch-with", err=True)
    return archive
