"""nodes.conf on disk: read once, held under a lock while the node lives, replaced atomically.

A new version is written beside the old one, synced, and renamed over it, and then the directory is synced.
A crash at any moment leaves either the old version or the new one intact. The lock (flock, as in
redis-server) is on the file itself. Each version is a new file, so it is locked before the rename, and the
path is never unlocked.

A version that need not survive a machine crash at once is written without a sync, and a thread syncs it a
little later (`syncing`), so nobody waits milliseconds for the disk. That thread also closes old versions,
since the kernel releases a file only after its pending writes have reached the disk.

When only single slots have changed, one line per slot is appended to the current version (`add`). That takes
a hundredth of the time and never waits for the disk (`node.cluster.preallocation`). A new version replaces
these lines before the next sync, or when the node exits.

An election waits for the disks of a majority, and changes only the epochs in the last line. So that line is
overwritten in place (`save_epochs`), which needs no commit of the file system's journal. It must keep its
length and lie within one sector, which a disk writes whole or not at all.

Source: redis.conf, cluster-config-file.
"""

import errno
import fcntl
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from gossip import nodes_conf
from gossip.conf_format import DURABLE_MARK, SYNCED_MARK
from gossip.errors import NodesConfError
from gossip.state import ClusterState
from node.base.folder import Folder
from node.base.platform import sync_data
from node.cluster.disk_reserve import DiskReserve
from node.cluster.preallocation import PreallocatedSpace
from node.config.mode import RecordedMode

SECTOR_BYTES = 512
RETIRED_MAX = 64
ADDED_MAX = 64
"""Appending more lines than this at once costs more than a new version."""


class NodesFileError(Exception):
    """The file cannot be used: in use, corrupt, unreadable or unwritable; the text names it."""


def recorded_mode(path: str) -> RecordedMode | None:
    """None for a new node. `NodesFile.load` reports an unusable file."""
    with suppress(OSError):
        if os.path.isfile(path) and (data := Path(path).read_bytes()):
            is_cache = DURABLE_MARK.encode() not in data
            return RecordedMode(is_cache, is_synced_copy=not is_cache and SYNCED_MARK.encode() in data)
    return None


class NodesFile:
    """The file at `path`, locked by this process from `load` to `close`; `before_sync` is called before each
    fsync. Its directory stays open, so it may be moved meanwhile.
    """

    def __init__(self, path: str, before_sync: Callable[[], None]) -> None:
        self.path = path
        self._name = os.path.basename(path)
        self._folder = Folder(os.path.dirname(path) or ".")
        self._descriptor = -1
        self._retired: list[int] = []  # descriptors of versions that were replaced
        self._additions: PreallocatedSpace | None = None  # for lines appended to the current version
        self._reserve = DiskReserve(self._folder)
        self._last_line = (0, b"")  # of the current version: its offset and contents
        self._version = self._synced_version = 0
        self._before_sync = before_sync  # called in the thread that syncs

    def load(self, now_ms: int, rng: Random) -> ClusterState | None:
        """Locks the file and reads it; None when there was none or it was empty. Raises NodesFileError."""
        if os.path.exists(self.path) and not (os.path.isfile(self.path) or os.path.isdir(self.path)):
            # `save` would replace a device, and reading a pipe would block.
            raise NodesFileError(f"Can't open {self.path}: cluster-config-file must be a regular file")
        try:
            descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        except OSError as failed:
            raise NodesFileError(f"Can't open {self.path}: {failed.strerror}") from failed
        self._descriptor = descriptor
        self._lock(descriptor)
        if not self._is_in_place():
            raise NodesFileError(self._in_use())  # its owner replaced it between our open and our lock
        with open(descriptor, "rb", closefd=False) as file:
            data = file.read()
        if not data:
            return None
        try:
            return nodes_conf.load(data, now_ms, rng)
        except NodesConfError as wrong:
            raise NodesFileError(
                f"Unrecoverable error: corrupted cluster config file {self.path}: {wrong}. "
                "Restore it from a copy, or remove it to start as a new, empty node."
            ) from wrong

    def save(self, state: ClusterState, *, fsync: bool) -> None:
        """Replaces the file. Raises NodesFileError on a disk error; the old version then remains."""
        temporary, data, is_full = f"{self._name}.{os.getpid()}.tmp", nodes_conf.dump(state), False
        while True:
            try:
                descriptor = self._replace(temporary, data, fsync=fsync)
                break
            except OSError as failed:
                is_full = failed.errno in (errno.ENOSPC, errno.EDQUOT)
                if not (is_full and self._reserve.release_some()):
                    raise NodesFileError(f"Can't write {self.path}: {failed.strerror}") from failed
        self._retired.append(self._descriptor)
        # After a sync, closing them takes no further wait.
        if fsync or is_full or len(self._retired) > RETIRED_MAX:
            _close_all(self._retired)
            self._retired = []
        self._descriptor = descriptor
        self._close_additions()
        self._reserve.fill(len(data), temporary)
        offset = data.rindex(b"\n", 0, -1) + 1
        self._last_line = offset, data[offset:]
        self._version += 1
        if fsync:
            self._synced_version = self._version

    def _replace(self, temporary: str, data: bytes, *, fsync: bool) -> int:
        """Returns the new version's descriptor. Raises OSError."""
        directory, flags = self._folder.descriptor(), os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        descriptor = os.open(temporary, flags, 0o644, dir_fd=directory)
        try:
            with open(descriptor, "wb", closefd=False) as file:
                file.write(data)
            if fsync:
                self._before_sync()
                os.fsync(descriptor)
            self._lock(descriptor)
            os.rename(temporary, self._name, src_dir_fd=directory, dst_dir_fd=directory)
            if fsync:
                self._sync_directory()
        except OSError:
            os.close(descriptor)
            with suppress(OSError):
                os.unlink(temporary, dir_fd=directory)
            raise
        return descriptor

    def save_epochs(self, state: ClusterState) -> None:
        """Writes the epochs, the only changes since `save`, and syncs. Raises NodesFileError."""
        offset, old = self._last_line
        line = nodes_conf.with_epochs(old, state)
        fits = len(line) == len(old) and offset % SECTOR_BYTES + len(line) <= SECTOR_BYTES
        if not (fits and self._additions is None and self._is_in_place()):
            self.save(state, fsync=True)
            return
        try:
            os.pwrite(self._descriptor, line, offset)
            self._before_sync()
            sync_data(self._descriptor)
            if self._synced_version != self._version:
                self._sync_directory()
                self._synced_version = self._version
        except OSError as failed:
            raise NodesFileError(f"Can't write {self.path}: {failed.strerror}") from failed

    def _is_in_place(self) -> bool:
        """Whether the name still leads to the file that is open."""
        try:
            return os.path.samestat(
                os.fstat(self._descriptor), os.stat(self._name, dir_fd=self._folder.descriptor())
            )
        except OSError:
            return False

    def add(self, state: ClusterState, slots: Sequence[int]) -> None:
        """Appends the state of these slots, the only changes since `save`, without a sync.
        Raises NodesFileError on a disk error.
        """
        if len(slots) <= ADDED_MAX:
            with suppress(OSError):
                if self._additions is None:
                    self._additions = PreallocatedSpace(self._descriptor)
                if self._additions.add(nodes_conf.added_lines(state, slots)):
                    return
        self.save(state, fsync=False)  # this raises if a disk error persists

    def syncing(self, state: ClusterState) -> Callable[[], None]:
        """A function that syncs the current version, for a thread to call. Both raise NodesFileError."""
        self._take_in_additions(state)
        descriptor = os.dup(self._descriptor)  # a later save may close the original meanwhile
        retired, self._retired, version = self._retired, [], self._version

        def sync() -> None:
            try:
                self._before_sync()
                os.fsync(descriptor)
                self._sync_directory()
                self._synced_version = version
            except OSError as failed:
                raise NodesFileError(f"Can't sync {self.path}: {failed.strerror}") from failed
            finally:
                _close_all([*retired, descriptor])

        return sync

    def _take_in_additions(self, state: ClusterState) -> None:
        if self._additions is not None:
            self.save(state, fsync=False)

    def _close_additions(self) -> None:
        if self._additions is not None:
            self._additions.close()
            self._additions = None

    def close(self, state: ClusterState, *, unsaved: bool = False) -> None:
        """Releases the file; `unsaved`: the state has changed since it was written."""
        if self._descriptor >= 0:
            with suppress(NodesFileError):  # the file then lacks only what the peers will repeat
                if unsaved:
                    self.save(state, fsync=False)
                self._take_in_additions(state)
            self._close_additions()
            self._reserve.close()
            _close_all([*self._retired, self._descriptor])
            self._retired, self._descriptor = [], -1

    def _lock(self, descriptor: int) -> None:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise NodesFileError(self._in_use()) from None

    def _in_use(self) -> str:
        return (
            f"Sorry, the cluster configuration file {self.path} is already used by a different cluster node. "
            "Please make sure that different nodes use different cluster configuration files."
        )

    def _sync_directory(self) -> None:
        os.fsync(self._folder.descriptor())


def _close_all(descriptors: Sequence[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
