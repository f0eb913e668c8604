"""A backup's directory on disk: it appears complete or not at all, and is verified before use.

Files are written into a temporary directory beside the final one and fsync'd, the manifest last. Then the
directory is renamed and its parent is fsync'd. A backup that stops earlier leaves nothing that looks like a
backup. A killed ctl leaves `.NAME.partial-…`, which the next backup in the same folder removes. A running ctl
holds a lock (flock) on its temporary directory. The lock ends with the process, so an unlocked directory is
certainly abandoned.
"""

import errno
import fcntl
import glob
import hashlib
import json
import os
import re
import secrets
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ctl.backup.plan.backup import (
    DAMAGED,
    MANIFEST,
    NAME_A_BACKUP,
    BackupError,
    Manifest,
    ShardFile,
    from_json,
    to_json,
)
from ctl.core.execute.keys.rdb import READ_BYTES
from ctl.errors import CtlError, UsageError
from node.base.files import PRIVATE, replacing, sync_directory

_MANIFEST_BYTES_MAX = 64 << 20
_partial = re.compile(r"\..+\.partial-[0-9a-f]{8}").fullmatch


class DiskFullError(CtlError):
    """A write failed for lack of space or quota."""


def write_error(text: str, error: OSError, hint: str) -> CtlError:
    kind = DiskFullError if error.errno in (errno.ENOSPC, errno.EDQUOT) else CtlError
    return kind(f"{text}: {(error.strerror or str(error)).lower()}", hint)


def unwritable(path: Path, error: OSError) -> CtlError:
    return write_error(f"cannot write {path}", error, "The backup was aborted and its files removed.")


class ChecksummedFile:
    """A private file being written, with its checksum. Methods raise CtlError; call them in a thread."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._sum = hashlib.sha256()
        self.size_bytes = 0
        try:
            path.touch(PRIVATE, exist_ok=False)
            self._file = path.open("wb", buffering=READ_BYTES)
        except OSError as error:
            raise unwritable(path, error) from error

    def write(self, data: bytes) -> None:
        try:
            self._file.write(data)
        except OSError as error:
            raise unwritable(self._path, error) from error
        self._sum.update(data)
        self.size_bytes += len(data)

    def finish(self) -> str:
        """Flushes the file to disk and returns its SHA-256 in hexadecimal."""
        try:
            self._file.flush()
            os.fsync(self._file.fileno())
            self._file.close()
        except OSError as error:
            raise unwritable(self._path, error) from error
        return self._sum.hexdigest()

    def abandon(self) -> None:
        try:
            self._file.close()
        except OSError:
            return  # the disk is full, but the buffered data is not needed; the file is closed anyway


def check_new(directory: Path) -> None:
    """Raises UsageError if a backup cannot be created under this name."""
    if os.path.lexists(directory):
        raise UsageError(f"{directory} already exists", "A backup never overwrites. Give another name.")
    if not directory.parent.is_dir():
        raise UsageError(f"{directory.parent} is not a directory", "Create it first.")


def remove_abandoned(parent: Path) -> list[Path]:
    """Removes the temporary directories that killed backups left in `parent`, and returns their paths.

    Directories that belong to another user, or cannot be removed, stay.
    """
    removed = []
    for path in sorted(parent.iterdir()):
        if not _partial(path.name) or path.is_symlink():
            continue
        try:
            descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        except OSError:
            continue
        try:
            if os.fstat(descriptor).st_uid == os.geteuid():
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(path)
                removed.append(path)
        except OSError:
            continue
        finally:
            os.close(descriptor)
    return removed


@contextmanager
def partial_directory(directory: Path) -> Iterator[Path]:
    """A temporary folder beside `directory`, removed on exit. It is locked so that `remove_abandoned` leaves
    it alone. Raises CtlError.
    """
    temporary = directory.with_name(f".{directory.name}.partial-{secrets.token_hex(4)}")
    unlocked = temporary.with_name(f".{directory.name}.new-{secrets.token_hex(4)}")
    try:
        unlocked.mkdir(mode=0o700)
        lock = os.open(unlocked, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        unlocked.rename(temporary)  # another ctl looks for this name, so the lock comes first
    except OSError as error:
        raise unwritable(temporary, error) from error
    try:
        yield temporary
    finally:
        shutil.rmtree(temporary, ignore_errors=True)
        os.close(lock)


@contextmanager
def new_directory(directory: Path) -> Iterator[tuple[Path, Callable[[Manifest], None]]]:
    """Yields a temporary directory, and a function that writes the manifest and renames it to `directory`.

    The directory is removed on exit unless that function was called.
    """
    check_new(directory)
    with partial_directory(directory) as temporary:

        def commit(manifest: Manifest) -> None:
            file = ChecksummedFile(temporary / MANIFEST)
            try:
                file.write((json.dumps(to_json(manifest), indent=1) + "\n").encode())
                file.finish()
            finally:
                file.abandon()
            try:
                sync_directory(temporary)
                check_new(directory)
                temporary.rename(directory)
                sync_directory(directory.parent)
            except OSError as error:
                raise unwritable(directory, error) from error

        yield temporary, commit


def write_atomically(path: Path, data: bytes) -> None:
    """Creates or replaces a private file, durably. Raises OSError.

    Root gives it to the directory's owner, whose scheduled runs must read it.
    """
    with replacing(path, mode=PRIVATE) as file:
        with suppress(OSError):  # only root can, and a container or a file system may forbid it
            os.fchown(file.fileno(), path.parent.stat().st_uid, -1)
        file.write(data)


def read_manifest(directory: Path) -> Manifest:
    """Reads a backup's manifest. Raises BackupError, or UsageError if the directory does not exist."""
    if not directory.is_dir():
        raise _no_directory(directory)
    try:
        with (directory / MANIFEST).open("rb") as file:
            text = file.read(_MANIFEST_BYTES_MAX).decode()
    except FileNotFoundError as error:
        raise _no_manifest(directory) from error
    except (OSError, UnicodeDecodeError) as error:
        raise BackupError(f"cannot read {directory / MANIFEST}: {error}") from error
    return from_json(text)


def _no_directory(path: Path) -> UsageError:
    if not os.path.exists(path):
        if any(path.parent.glob(f".{glob.escape(path.name)}.partial-*")):
            return UsageError(
                f"the backup {path} is unfinished: it is still running, or was killed",
                "Wait for it, or use another backup.",
            )
        return UsageError(f"{path} is not a directory: it does not exist", NAME_A_BACKUP)
    hint = NAME_A_BACKUP
    if (path.parent / MANIFEST).is_file():
        hint = f"Give the whole backup: {path.parent}"
    elif path.suffix in (".rdb", ".aof", ".manifest"):
        hint = f"For a server's own files, use `ctl cluster import {path}`."
    elif path.suffix in (".tar", ".tgz", ".gz", ".zip", ".zst", ".xz", ".bz2"):
        hint = f"Unpack it first. {NAME_A_BACKUP}"
    return UsageError(f"{path} is a file, and a backup is a directory", hint)


def _no_manifest(directory: Path) -> BackupError:
    hint = NAME_A_BACKUP
    if any(directory.glob("shard-*.rdb")):
        hint = f"{DAMAGED} To salvage one shard's keys, `ctl cluster import` takes its file."
    elif own := [*directory.glob("*.rdb"), *directory.glob("*.manifest"), *directory.glob("*/*.manifest")]:
        hint = f"For a server's own files, use `ctl cluster import {min(own)}`."
    return BackupError(f"{directory} has no {MANIFEST}: it is not a backup, or an incomplete one", hint)


def verify(directory: Path, manifest: Manifest, on_bytes: Callable[[int], None] = lambda _: None) -> None:
    """Reads every file and compares size and checksum. Raises BackupError at the first mismatch."""
    for shard in manifest.shards:
        verify_file(directory / shard.file, shard, on_bytes)


def verify_file(path: Path, shard: ShardFile, on_bytes: Callable[[int], None] = lambda _: None) -> None:
    summed, size_bytes = hashlib.sha256(), 0
    try:
        with path.open("rb") as file:
            while piece := file.read(READ_BYTES):
                summed.update(piece)
                size_bytes += len(piece)
                on_bytes(len(piece))
    except FileNotFoundError as error:
        raise BackupError(
            f"{shard.file} is missing: slots {shard.slots} are not in the backup", DAMAGED
        ) from error
    except OSError as error:
        raise BackupError(f"cannot read {path}: {error.strerror}") from error
    if size_bytes != shard.size_bytes:
        how = "truncated" if size_bytes < shard.size_bytes else "changed"
        raise BackupError(
            f"{shard.file} has {size_bytes:,} bytes, not {shard.size_bytes:,}: it was {how}", DAMAGED
        )
    if summed.hexdigest() != shard.sha256:
        raise BackupError(f"{shard.file} was changed: its checksum does not match", DAMAGED)
