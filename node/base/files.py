"""Replaces a file so that readers see the old or the new version, even after a power cut."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO

from node.base.folder import AnyPath

PRIVATE = 0o600


def replace_file(path: AnyPath, data: bytes, *, mode: int | None = None) -> None:
    """Creates or replaces a file; see `replacing`. Raises OSError."""
    with replacing(path, mode=mode) as file:
        file.write(data)


@contextmanager
def replacing(path: AnyPath, *, mode: int | None = None, syncs_name: bool = True) -> Iterator[BinaryIO]:
    """Yields a file that takes the place of `path`, unless the block fails. Raises OSError.

    Without `mode`, it keeps the old one's mode and owner; a new one is private, since it may hold
    passwords. Without `syncs_name`, the caller syncs the directory.
    """
    directory, name = os.path.split(os.path.abspath(path))
    temporary = os.path.join(directory, f".{name}.{os.urandom(6).hex()}.tmp")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode or PRIVATE)
    try:
        with open(descriptor, "wb") as file:
            with suppress(OSError):  # there may be no old file, and only root can give one away
                if mode is None:
                    old = os.stat(path)
                    os.fchmod(descriptor, old.st_mode & 0o777)
                    os.fchown(descriptor, old.st_uid, old.st_gid)
            yield file
            file.flush()
            os.fsync(descriptor)
        os.rename(temporary, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary)
        raise
    if syncs_name:
        sync_directory(directory)


def sync_directory(path: AnyPath) -> None:
    """Syncs a directory's entries to disk. Raises OSError."""
    descriptor = os.open(path or ".", os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def exists(path: str | os.PathLike[str]) -> bool:
    """Raises OSError where `Path.exists` would take a file that cannot be reached for a missing one."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
