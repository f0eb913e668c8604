"""A folder of backups on disk. One ctl at a time adds to it, and backups are removed atomically.

The lock is on a file (`.lock`), not on the folder, because NFS only locks files. It ends with the process. A
backup is renamed before it is deleted, so a killed ctl leaves nothing that looks like a backup. The next run
removes such leftovers.
"""

import fcntl
import json
import os
import secrets
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import IO

import trio

from ctl.backup.execute.files import DiskFullError, read_manifest, verify, write_atomically, write_error
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.backup import MANIFEST, BackupError
from ctl.backup.plan.series import PARTLY_REMOVED, RECORD, BackupStatus, SavedBackup
from ctl.errors import CtlError, UsageError
from node.base.files import exists

LOCK = ".lock"
_ADDING, _WAIT = "adding a backup", "Wait for it to finish."


class FolderLockedError(CtlError):
    """Another ctl holds the lock."""


@contextmanager
def locked(folder: Path, name: str = LOCK, activity: str = _ADDING, hint: str = _WAIT) -> Iterator[None]:
    """Locks the folder and creates it if needed, but not its parent, which may be an unmounted disk. Raises
    CtlError. Each activity has a lock file of its own `name`.
    """
    require_folder(folder)
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        descriptor = os.open(folder / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise write_error(f"cannot write to {folder}", error, "No backup was taken.") from error
    with open(descriptor, "r+b", buffering=0) as lock:
        _take(lock, folder, activity, hint)
        with suppress(OSError):  # a full disk must not keep out the ctl that would free it
            lock.truncate(0)
            lock.write(f"process {os.getpid()} on {socket.gethostname()}".encode())
        yield


def _take(lock: IO[bytes], folder: Path, activity: str, hint: str) -> None:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        who = lock.read(200).decode(errors="replace").strip() or "another ctl"
        raise FolderLockedError(f"{who} is {activity} to {folder}", hint) from None


def require_folder(folder: Path) -> None:
    """Raises CtlError unless `folder` is a writable directory, or can be created."""
    if not folder.parent.is_dir():
        raise UsageError(f"{folder.parent} is not a directory", "Create it first.")
    if os.path.lexists(folder) and not folder.is_dir():
        raise UsageError(f"{folder} is a file", "Backups need a folder.")
    if os.path.exists(folder / MANIFEST) and not is_folder_of_backups(folder):
        raise UsageError(f"{folder} is a single backup", "Give a series a folder of its own.")
    if not os.access(folder if folder.is_dir() else folder.parent, os.W_OK | os.X_OK):
        raise CtlError(f"cannot write to {folder}: permission denied, or read-only", "No backup was taken.")


def require_unlocked(folder: Path) -> None:
    """Raises CtlError if `locked` would, and writes nothing."""
    require_folder(folder)
    with suppress(FileNotFoundError, PermissionError), (folder / LOCK).open("r+b") as lock:
        _take(lock, folder, _ADDING, _WAIT)


def is_folder_of_backups(path: Path) -> bool:
    """Earlier releases could begin a series inside a single backup, which is then the older."""
    if exists(path / MANIFEST):
        return exists(path / LOCK) and any(each.manifest.number for each in read_all(path)[0])
    return path.is_dir() and any(read_all(path))


def read_all(folder: Path) -> tuple[list[SavedBackup], list[str]]:
    """The folder's backups sorted by name, and an error message for each damaged one. Raises CtlError."""
    found, wrong = [], []
    try:
        names = sorted(each.name for each in folder.iterdir() if not each.name.startswith("."))
    except OSError as error:
        raise CtlError(f"cannot read {folder}: {(error.strerror or str(error)).lower()}") from error
    for name in names:
        if (folder / name).is_symlink() and Path(os.path.realpath(folder / name)).parent == folder.resolve():
            continue  # a second name, such as `latest`
        try:
            if exists(folder / name / MANIFEST):
                found.append(_read_backup(folder / name))
            elif exists(folder / name / RECORD) or exists(folder / name / "shard-00.rdb"):
                wrong.append(f"{name}: {MANIFEST} is missing")
        except OSError as error:
            if name != "lost+found":
                wrong.append(f"{name}: cannot read it: {error.strerror}")
        except BackupError as error:
            wrong.append(f"{name}: {error.text}")
    return found, wrong


def _read_backup(directory: Path) -> SavedBackup:
    """One that lacks a file has failed. The record is read last, since an upload writes it first."""
    manifest = read_manifest(directory)
    missing = [shard.file for shard in manifest.shards if not exists(directory / shard.file)]
    record = read_record(directory)
    if missing and not (record.stored or record.failure):
        record = record.after_check(f"{missing[0]} is missing")
    return SavedBackup(directory.name, manifest, record)


def read_record(directory: Path) -> BackupStatus:
    """Whether the backup was stored and tested; without a record it was neither. Raises BackupError."""
    try:
        fields = {"passed_before": False, "stored_as": ""} | json.loads((directory / RECORD).read_bytes())
        return BackupStatus(*(kind(fields[name]) for name, kind in _FIELDS.items()))
    except FileNotFoundError:
        return BackupStatus()
    except OSError as error:
        raise BackupError(f"cannot read {directory / RECORD}: {error.strerror}") from error
    except (ValueError, KeyError, TypeError) as error:
        hint = "Remove the file. If the backup is in a store, --verify with --fetch-with records that again."
        raise BackupError(f"{directory / RECORD} is damaged ({error})", hint) from error


_FIELDS = {"stored": bool, "tested_at": str, "failure": str, "passed_before": bool, "stored_as": str}


def write_record(directory: Path, record: BackupStatus) -> None:
    """Writes the record atomically. Raises CtlError."""
    try:
        write_atomically(directory / RECORD, (json.dumps(asdict(record), indent=1) + "\n").encode())
    except OSError as error:
        raise write_error(f"cannot write {directory / RECORD}", error, "The backup itself exists.") from error


def record_check(directory: Path, failure: str, tested_at: str = "") -> BackupStatus:
    """Reads the record again, since a check takes no lock and may overlap an upload. Raises CtlError."""
    record = read_record(directory)
    if record.failure != PARTLY_REMOVED:
        record = record.after_check(failure, tested_at)
        try:
            write_record(directory, record)
        except CtlError as error:
            if not failure:
                raise
            hint = f"--list and restore do not know that yet: {error.text}. Fix that, and verify it again."
            raise type(error)(f"{directory.name} is damaged: {failure}", hint) from error
    return record


async def check_backup(folder: Path, taken: SavedBackup, store: ObjectStore) -> SavedBackup:
    """Reads its files, and returns the backup with any damage recorded. Without a fetch command, an upload
    is trusted. Raises CtlError.
    """
    was_here = is_here(folder, taken)
    try:
        if was_here or not taken.record.stored:
            await trio.to_thread.run_sync(
                verify, folder / taken.name, taken.manifest, lambda _: trio.from_thread.check_cancelled()
            )
        elif store.fetch:
            await store.check(folder, taken)
    except BackupError as error:
        if was_here and not is_here(folder, taken):
            raise  # another run has moved it to the store
        with suppress(DiskFullError):
            record_check(folder / taken.name, error.text)
        return replace(taken, record=taken.record.after_check(error.text))
    return taken


async def doubt_about(folder: Path, taken: SavedBackup, store: ObjectStore) -> str:
    """Reads a backup that is to replace other data, and says why it cannot; empty if it can."""
    try:
        return (await check_backup(folder, taken, store)).record.failure
    except CtlError as error:
        return error.text


def is_here(folder: Path, taken: SavedBackup) -> bool:
    """Whether the backup's files are in the folder, not only in a store."""
    return all(exists(folder / taken.name / shard.file) for shard in taken.manifest.shards)


def drop_files(folder: Path, taken: SavedBackup) -> None:
    """Deletes all of the backup's files except the manifest and the record. Raises CtlError."""
    for shard in taken.manifest.shards:
        path = folder / taken.name / shard.file
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise CtlError(f"cannot remove {path}: {(error.strerror or str(error)).lower()}") from error


def remove(directory: Path) -> None:
    """Removes a backup. Raises CtlError; any files left after that no longer count as a backup."""
    going = directory.with_name(f".{directory.name}.partial-{secrets.token_hex(4)}")
    try:
        directory.rename(going)
        shutil.rmtree(going)
    except OSError as error:
        raise CtlError(f"cannot remove {directory}: {(error.strerror or str(error)).lower()}") from error
