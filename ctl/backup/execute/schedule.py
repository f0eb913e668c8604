"""One run of a backup schedule: take → store → test by restoring → remove old backups.

Each step needs the one before, so nothing is removed after a failure. Local files are kept until they are
stored and, with a restore test, have come back from the store unchanged. Otherwise the next run stores them
again.

Only a full disk changes the order: the earlier backups are then stored and pruned first, to make room.
"""

import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.files import DiskFullError, remove_abandoned, verify
from ctl.backup.execute.restore.trial import try_restore
from ctl.backup.execute.segments.retention import needed_backups, prune_stopped_archive, replaced_points
from ctl.backup.execute.segments.sealed import Report
from ctl.backup.execute.series import (
    check_backup,
    doubt_about,
    drop_files,
    is_here,
    locked,
    read_all,
    record_check,
    remove,
    write_record,
)
from ctl.backup.execute.store import ObjectStore, directory_for
from ctl.backup.execute.take import BackupRequest, take_backup
from ctl.backup.plan.backup import MANIFEST, BackupError, Manifest, TransferProgress
from ctl.backup.plan.series import (
    PARTLY_REMOVED,
    Retention,
    SavedBackup,
    ScheduleResult,
    before_losses,
    in_order_of_time,
    latest_good,
    loss_text,
    name_at,
    next_number,
    outdated,
    prunable,
    series_of,
    superseded_by,
)
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.gather import gather
from ctl.errors import CtlError, StoppedByUserError
from ctl.pin import OtherClusterError
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count
from node.resp.client import LinkError, ReplyError

OnProgress = Callable[[TransferProgress], None]
RETRY_S = 600.0
NAMING_S = 10.0
"""How long a store that hangs may delay the start of a backup."""
LEFT = "The backup is complete here, and the next run stores it. No older backup was removed."


@dataclass(frozen=True, slots=True)
class RestoreTest:
    """Restores a backup into nodes that run `server`. A stored backup is fetched from the store first."""

    server: tuple[str, ...]
    store: ObjectStore

    async def run(self, folder: Path, taken: SavedBackup, on_progress: OnProgress) -> tuple[SavedBackup, int]:
        """Returns the backup with its new record, and the number of keys compared. Raises BackupError, which
        is also stored in the record, or another CtlError if the test could not run at all.
        """
        tested_at = datetime.now(UTC).isoformat(timespec="seconds")
        with ExitStack() as stack:
            directory = folder / taken.name
            try:
                if taken.record.stored:
                    directory = stack.enter_context(directory_for(directory, taken.manifest.size_bytes))
                    with _reading_upload(folder, taken):
                        await self.store.get(taken.store_name, directory, taken.manifest)
                        await trio.to_thread.run_sync(verify, directory, taken.manifest)
                compared = await try_restore(directory, taken.manifest, self.server, on_progress)
            except trio.Cancelled, StoppedByUserError:
                raise StoppedByUserError(
                    f"interrupted: {taken.name} is complete, but was not tested",
                    "`ctl cluster backup --verify DIR --test-restore` tests it.",
                ) from None
            except BackupError as error:
                record_check(folder / taken.name, error.text, tested_at)
                raise
        record = record_check(folder / taken.name, "", tested_at)
        return replace(taken, record=record), compared


@contextmanager
def _reading_upload(folder: Path, taken: SavedBackup) -> Iterator[None]:
    """If the originals are still here, any failure marks them to be stored again and is a plain CtlError."""
    try:
        yield
    except CtlError as error:
        if not is_here(folder, taken):
            raise
        write_record(folder / taken.name, replace(taken.record, stored=False))
        if not isinstance(error, BackupError):
            raise
        raise CtlError(
            f"the file fetched from the store differs from the one stored: {error.text}", LEFT
        ) from error


@dataclass(frozen=True, slots=True)
class Schedule:
    """The settings of a series of backups.

    After `max_age_s` without a new backup, nodes report that the last one is too old. `keep_changes_s` is how
    far back the folder's archive must reach.
    """

    folder: Path
    keep: Retention
    store: ObjectStore
    test: RestoreTest | None
    max_age_s: float
    keep_changes_s: float | None = None


def due_in_s(folder: Path, every_s: float) -> float:
    """Seconds until the next backup: at most `every_s`, even if the clock is wrong. They count from the
    folder's latest backup, so a restart neither adds nor skips one.

    An inexact or damaged backup is retried sooner. Each attempt takes room, so the delay doubles.
    """
    backups = read_all(folder)[0] if folder.is_dir() else []
    last = max(backups, key=lambda each: each.manifest.number, default=None)
    if last is None or not last.manifest.number:
        return 0.0
    good = (each.manifest.number for each in backups if not (each.manifest.is_inexact or each.record.failure))
    if failures := last.manifest.number - max(good, default=0):
        every_s = min(every_s, int(RETRY_S) << (failures - 1))
    return min(every_s, max(0.0, last.manifest.started_ms / 1000 + every_s - time.time()))


async def add_backup(
    ask: BackupRequest,
    schedule: Schedule,
    on_progress: OnProgress,
    on_taken: Callable[[str, Manifest], Awaitable[None]] | None = None,
) -> ScheduleResult:
    """Adds one backup to a series. `ask.directory` is not used. `on_taken` gets its name before it is stored,
    and before any other is removed. Raises CtlError.
    """
    folder = schedule.folder
    with locked(folder):
        left = remove_abandoned(folder)
        there, damaged = read_all(folder)
        name = await _free_name(schedule)
        ask = replace(ask, directory=folder / name, number=next_number(there))
        notes: list[str] = []
        try:
            manifest = await take_backup(ask, on_progress)
        except DiskFullError as error:
            async with Fleet(ask.credentials) as fleet:
                snapshot = await gather(fleet, ask.seeds)
            if not await make_room(schedule, snapshot, notes.append):
                raise DiskFullError(error.text, " ".join([error.hint, *notes])) from error
            there, manifest = read_all(folder)[0], await take_backup(ask, on_progress)
        added = ScheduleResult(name, manifest, notes=notes)
        if on_taken is not None:
            await on_taken(name, added.manifest)
        added.notes += [f"Removed {path}, left by an interrupted run." for path in left]
        added.notes += [f"Damaged, and left alone: {each}." for each in damaged]
        series = series_of([*there, SavedBackup(name, added.manifest)], added.manifest.nodes)
        checked = {name} if schedule.test else _trusted_uploads(series, schedule.store)
        if schedule.store.store:
            series = [await _store(each, schedule, on_progress) for each in series]
            if failure := series[0].record.failure:
                raise CtlError(f"{name} is damaged: {failure}", "No older backup was removed.")
            added.notes += [
                f"{each.name} is damaged, and was not stored: {each.record.failure}."
                for each in series
                if each.record.failure and not each.record.stored
            ]
        added.notes += await _drop_stored(series[1:], schedule, checked)  # the test needs their room
        if schedule.test is not None:
            try:
                series[0], added.compared = await schedule.test.run(folder, series[0], on_progress)
            except BackupError as error:
                raise CtlError(
                    f"the restore test of {name} failed: {error.text}",
                    "Restore will use the previous backup. No older backup was removed.",
                ) from error
        added.notes += await _drop_stored(series[:1], schedule, checked)
        if not manifest.is_inexact:
            added.notes += await _notify_nodes(ask, added.manifest, schedule.max_age_s)
        added.removed = await remove_old(series, schedule, added.notes.append, new=name)
        added.kept = len(series) - len(added.removed)
        return added


async def _free_name(schedule: Schedule) -> str:
    now_ms, taken = round(time.time() * 1000), {each.name for each in schedule.folder.iterdir()}
    with trio.move_on_after(NAMING_S):
        while (name := name_at(now_ms, taken)) not in taken and await schedule.store.manifest_of(name):
            taken.add(name)
    return name_at(now_ms, taken)


def _trusted_uploads(series: Sequence[SavedBackup], store: ObjectStore) -> set[str]:
    """The backups that need not be read back after this run's upload.

    A repeated upload is read back if possible: a command may skip a damaged file of the right size.
    """
    unstored = (each for each in series if not each.record.stored)
    return {each.name for each in unstored if not (each.record.stored_as and store.fetch)}


async def _move_to_store(series: Sequence[SavedBackup], schedule: Schedule) -> list[str]:
    """Returns notes. Raises CtlError."""
    checked = set() if schedule.test else _trusted_uploads(series, schedule.store)
    stored = [await _store(each, schedule, lambda _: None) for each in series if schedule.store.store]
    return await _drop_stored(stored, schedule, checked)


async def retry_upload(schedule: Schedule, every_s: float) -> None:
    """Stores the latest backup, unless the next one is due. Raises CtlError.

    A retry begins with this, or each would add a backup to the disk while the store is down.
    """
    if schedule.store.store and due_in_s(schedule.folder, every_s):
        with locked(schedule.folder):
            if latest := latest_good(each for each in read_all(schedule.folder)[0] if each.manifest.number):
                await _move_to_store([latest], schedule)


async def make_room(schedule: Schedule, snapshot: ClusterSnapshot, report: Report) -> bool:
    """Stores and prunes what the folder has of this cluster, and returns whether that removed a file. The
    caller holds the folder's lock. Raises CtlError.
    """
    folder = schedule.folder
    before = set(folder.glob("*/*"))
    remove_abandoned(folder)
    nodes = [member.node_id for member in snapshot.members]
    if series := series_of(read_all(folder)[0], nodes):
        with suppress(DiskFullError):  # the backups may yet make room
            await prune_stopped_archive(folder, series, schedule.store, report, schedule.keep_changes_s)
        with suppress(DiskFullError):  # there is no room to record an upload
            for note in await _move_to_store(series, schedule):
                report(note)
        await remove_old(series_of(read_all(folder)[0], nodes), schedule, report)
    if removed := before - set(folder.glob("*/*")):
        report(f"The disk was full: removed {count(len(removed), 'file')}, stored or no longer retained.")
    return bool(removed)


async def _notify_nodes(ask: BackupRequest, manifest: Manifest, max_age_s: float) -> list[str]:
    """Records the backup on the nodes, for `status` and metrics; other servers lack the directive.

    Returns a note for each node that denied permission.
    """
    value = f"{manifest.started_ms // 1000} {round(max_age_s)}"
    refusals: list[str] = []
    async with Fleet(ask.credentials) as fleet:

        async def notify(node: Address) -> None:
            try:
                await fleet.call(node, "CONFIG", "SET", "cluster-last-backup", value)
            except ReplyError as error:
                if error.code in ("NOPERM", "NOAUTH"):
                    refusals.append(f"{node} refused to record the backup: {error.text}")
            except LinkError:
                return  # this node is down; the others have the record

        try:
            snapshot = await gather(fleet, ask.seeds)
        except OtherClusterError as error:
            return [f"The nodes have not recorded the backup: {error.text}."]
        ours = (view for view in snapshot.views if view.myself.node_id in manifest.nodes)
        await concurrently(partial(notify, view.address) for view in ours)
    return refusals


async def _store(taken: SavedBackup, schedule: Schedule, on_progress: OnProgress) -> SavedBackup:
    """Stores the backup unless it is stored already or damaged, and returns it updated. Raises CtlError."""
    if taken.record.stored or taken.record.failure:
        return taken
    folder, store = schedule.folder, schedule.store
    on_progress(TransferProgress(f"storing {taken.name}", 0, None, 0, 0.0))
    if (taken := await check_backup(folder, taken, store)).record.failure:
        return taken  # the store may have an intact copy
    try:
        await store.put(folder / taken.name, taken.manifest)
        if schedule.test is None:  # which would fetch every file
            await store.require_copy(taken.name, folder / taken.name / MANIFEST)
    except CtlError as error:
        raise CtlError(error.text, f"{error.hint} {LEFT}".strip()) from error
    stored = replace(taken, record=replace(taken.record, stored=True, stored_as=taken.name))
    write_record(folder / taken.name, stored.record)
    return stored


async def _drop_stored(series: Sequence[SavedBackup], schedule: Schedule, checked: set[str]) -> list[str]:
    """Deletes the local files of good, stored backups, and returns a note for each that keeps them.

    This run has `checked` some uploads. The others must come back unchanged, whatever their records say.
    """
    if not schedule.store.store:
        return []
    folder, notes = schedule.folder, []
    for each in (each for each in series if each.record.stored and not each.record.failure):
        if each.name not in checked and any((folder / each.name).glob("shard-*.rdb")):
            try:
                with _reading_upload(folder, each):
                    await schedule.store.check(folder, each)
            except CtlError as error:
                notes.append(f"{each.name} stays here until the store has it: {error.text}")
                continue
        drop_files(folder, each)
    return notes


def _going(series: Sequence[SavedBackup], keep: Retention, needed: set[str], report: Report) -> set[str]:
    """The names of the outdated backups, except for those that nothing else can replace."""
    reasons = dict.fromkeys(needed, "the archive of changes starts from it")
    going = {each.name for each in series}
    for ordered in (in_order_of_time(series, time.time() * 1000), series):
        going -= {each.name for each in ordered} - {each.name for each in outdated(ordered, keep)}
        exact = [each for each in ordered if not each.manifest.is_inexact]
        for each in (*before_losses(ordered), *before_losses(exact)):
            reasons[each.name] = f"keys may have been lost: {loss_text(each, ordered[0])}"
    for name in sorted(going & reasons.keys()):
        report(f"{name} is kept, because {reasons[name]}.")
    return going - reasons.keys()


async def _replaced(
    series: Sequence[SavedBackup], schedule: Schedule, report: Report, new: str
) -> list[SavedBackup]:
    """Those of `_going` whose replacement is intact, oldest first.

    That is usually the `new` backup. After a loss, on a full disk or as the start of the archive it is an
    earlier one, which is read.
    """

    async def none_intact(replacements: Iterable[SavedBackup]) -> str:
        reason = ""
        for later in replacements:
            if later.name not in doubts:
                doubts[later.name] = await doubt_about(folder, later, schedule.store)
            if not doubts[later.name]:
                return ""
            reason = f"{later.name} failed a check: {doubts[later.name]}"
        return reason

    folder, keep, doubts = schedule.folder, schedule.keep, {new: ""}
    needed = needed_backups(folder, schedule.keep_changes_s, keep.covered_s)
    starts = replaced_points(folder, needed) if schedule.keep_changes_s or keep.covered_s else {}
    going = _going(series, keep, needed, report)
    kept: list[SavedBackup] = []
    for each in series:
        if each.name in going and each.record.failure != PARTLY_REMOVED:
            successors = (later for later in kept if superseded_by(each, later))
            start = (later for later in kept if later.name == starts.get(each.name))
            if reason := await none_intact(successors) or await none_intact(start):
                report(f"{each.name} is kept, because {reason}.")
                going.remove(each.name)
        if each.name not in going and not each.record.failure:
            kept.append(each)
    return [each for each in reversed(series) if each.name in going]


async def remove_old(
    series: Sequence[SavedBackup], schedule: Schedule, report: Report, new: str = ""
) -> list[str]:
    """Removes the backups that are no longer retained, and returns their names. Raises CtlError.

    Local backups come first, since their removal needs no room.

    Damaged backups and interrupted removals come last. A failure there probably means that the file is gone,
    but that is believed only if the command has worked for some other file in this run.
    """
    going = await _replaced(prunable(series), schedule, report, new)
    going.sort(key=lambda each: (each.record.stored, bool(each.record.failure)))
    store, command_works = schedule.store, False
    for each in going:
        if each.record.stored and not store.remove:
            report(f"The files of {each.name} stay in the store: there is no --remove-with.")
        elif each.record.stored and await store.manifest_of(each.name) not in (None, each.manifest):
            report(f"The store has another backup under the name {each.name}, which is left alone.")
        elif each.record.stored and each.record.failure:
            errors = await store.take_away_rest(each.name, each.manifest)
            if not command_works and len(errors) > len(each.manifest.shards):  # the manifest too
                raise errors[MANIFEST]
            command_works = True
            for file, error in errors.items():
                report(
                    f"{each.name}/{file} may still be in the store, unless it was removed before: "
                    f"{error.text}"
                )
        elif each.record.stored:
            write_record(schedule.folder / each.name, replace(each.record, failure=PARTLY_REMOVED))
            await store.take_away(each.name, each.manifest)
            command_works = True
        remove(schedule.folder / each.name)
    if schedule.keep:
        await prune_stopped_archive(schedule.folder, series, store, report, schedule.keep_changes_s)
    return [each.name for each in going]
