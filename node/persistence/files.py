"""Replaces a snapshot in two steps: write a temporary file and sync it; rename it and sync the directory.

A crash at any moment leaves the old version or the new one. `write` does the first half, and removes its
file on a disk error; `publish` does the second half.

Two processes must not overwrite each other's snapshot, so the saving process locks a file next to it.
redis-server does not know about this lock and need not; the lock file is removed on release.
"""

import fcntl
import os
import re
import shutil
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count

from node.base.files import PRIVATE, sync_directory
from node.base.folder import AnyPath
from node.base.platform import release_cache, sync_data

SYNC_BYTES = 4 << 20
"""Bytes between two syncs with `rdb-save-incremental-fsync`, so that the final sync has little left to do."""
_LARGE_BYTES = 1 << 20  # of a file whose blocks take long to free

temporary_numbers = count(1)  # a cancelled job may remove its file after the next one has begun


class InUseError(Exception):
    """Another process holds the lock; the message names the file."""


def reason_of(failed: Exception) -> str:
    """An error's text, without the number and the file name of an OSError."""
    return getattr(failed, "strerror", None) or str(failed) or type(failed).__name__


def write(path: AnyPath, pieces: Iterable[bytes | memoryview], *, incremental_fsync: bool) -> int:
    """Writes and syncs a new file; returns its size in bytes. Raises OSError, and leaves no file then."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, PRIVATE)
    try:
        try:
            size = _write_all(descriptor, pieces, incremental_fsync)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except BaseException:
        with suppress(OSError):
            os.unlink(path)
        raise
    return size


def _write_all(descriptor: int, pieces: Iterable[bytes | memoryview], incremental_fsync: bool) -> int:
    size = synced = 0
    for piece in pieces:
        _write(descriptor, piece)
        size += len(piece)
        if size - synced >= SYNC_BYTES:
            if incremental_fsync:
                sync_data(descriptor)
            release_cache(descriptor)  # the page cache counts against a container's limit
            synced = size
    return size


def _write(descriptor: int, data: bytes | memoryview) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def publish(temporary: AnyPath, path: AnyPath) -> None:
    """Renames the temporary file to `path`. If that fails, removes the file and raises OSError."""
    try:
        with freed_in_background(path):
            os.rename(temporary, path)
    except OSError:
        with suppress(OSError):
            os.unlink(temporary)
        raise
    sync_directory(os.path.dirname(path))


@contextmanager
def freed_in_background(path: AnyPath) -> Iterator[None]:
    """Holds a large file open while the block removes or replaces it, so that a thread frees its blocks."""
    descriptor = None
    with suppress(OSError):
        if os.path.getsize(path) >= _LARGE_BYTES:
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield
    finally:
        if descriptor is not None:
            try:
                threading.Thread(target=os.close, args=(descriptor,), daemon=True).start()
            except RuntimeError:  # no more threads
                os.close(descriptor)


def keep_aside(path: str) -> str:
    """Gives the file a second name, so that it survives when `path` is replaced.

    Returns that name; an existing second name is reused. Raises OSError.
    """
    for number in count(1):
        kept = f"{path}.original-{number}"
        try:
            os.link(path, kept)
        except FileExistsError:
            if not os.path.samefile(path, kept):
                continue
        except OSError:  # a file system without links
            if os.path.exists(kept):
                continue
            shutil.copy(path, kept)
        return kept
    raise AssertionError("numbers do not end")


def temporary_name(path: str) -> str:
    """A new name under which to write the snapshot `path`."""
    directory, name = os.path.split(path)
    return os.path.join(directory, f"temp-{name}-{next(temporary_numbers)}")


def remove_leftovers(path: str) -> None:
    """Removes the temporary files of processes that died while writing `path`. Call it under the lock."""
    directory, name = os.path.split(path)
    leftover = re.compile(rf"temp-{re.escape(name)}-\d+")
    with suppress(OSError):
        for found in os.listdir(directory or "."):
            if leftover.fullmatch(found):
                os.unlink(os.path.join(directory, found))


class NameLock:
    """The exclusive right to save under one file name. It ends with the process, however that exits."""

    def __init__(self) -> None:
        self._path = ""
        self._descriptor = -1

    def hold(self, path: str) -> None:
        """Takes the lock for the file `path` and releases any other; does nothing if it is already held.

        Raises InUseError, OSError.
        """
        if path == self._path:
            return
        if not self._is_lock_of(path):  # it is, if the directory has been moved
            descriptor = _locked(_lock_name(path), path)
            self.release()
            self._descriptor = descriptor
        self._path = path

    def release(self) -> None:
        if self._path:
            if self._is_lock_of(self._path):
                with suppress(OSError):
                    os.unlink(_lock_name(self._path))
            os.close(self._descriptor)
            self._path, self._descriptor = "", -1

    def _is_lock_of(self, path: str) -> bool:
        try:
            return os.path.samestat(os.fstat(self._descriptor), os.stat(_lock_name(path)))
        except OSError:
            return False


def _lock_name(path: str) -> str:
    directory, name = os.path.split(path)
    return os.path.join(directory, f".{name}.lock")


def _locked(lock_path: str, path: str) -> int:
    while True:
        descriptor = os.open(lock_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # Its last owner may have removed the file between our open and our lock.
            if os.path.samestat(os.fstat(descriptor), os.stat(lock_path)):
                return descriptor
        except BlockingIOError:
            os.close(descriptor)
            raise InUseError(
                f"Another process saves its data to {path}: each needs a dir or a dbfilename of its own"
            ) from None
        except FileNotFoundError:
            pass  # removed meanwhile: try again
        except OSError:
            os.close(descriptor)
            raise
        os.close(descriptor)
