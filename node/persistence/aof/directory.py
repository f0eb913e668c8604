"""The directory of a multi-part AOF: its manifest and the files that it names.

A file is created before the manifest lists it, and leaves the manifest before it is deleted. So after a crash
between any two steps, every listed file exists. The node that writes in the directory locks it (flock);
redis-server ignores that lock and takes none itself.

Source: redis.conf's chapter on append-only mode; names and steps are those of Redis 7.0.
"""

import fcntl
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path

from node.base.files import sync_directory
from node.base.folder import Folder, PathIn
from node.formats import aof_manifest as manifests
from node.formats.aof_manifest import AofFile, FileType, Manifest, ManifestError
from node.persistence.aof.appender import Appender
from node.persistence.aof.errors import AofError
from node.persistence.files import freed_in_background, reason_of, temporary_numbers

Notice = Callable[[str], None]

_TEMPORARY_BASE = "temp-rewriteaof-bg-"


class AofDirectory:
    """The directory of a multi-part AOF.

    `path` is the directory and `stem` the prefix of all file names. `parent` is where Redis before 7.0 kept
    its AOF (a single file named `stem`).
    """

    def __init__(
        self, parent: Folder, name: str, stem: str, notice: Notice, *, notes_size: bool = False
    ) -> None:
        self._parent = parent
        self._name = name
        self.stem = stem
        self.manifest = Manifest()
        self._notice = notice
        self._notes_size = notes_size  # of each new base, in the manifest: see positions.py
        self._lock = -1
        self._sync_failure = ""  # of the directory, after the last change of the manifest

    @property
    def parent(self) -> str:
        return self._parent.path

    @property
    def path(self) -> str:
        return os.path.join(self.parent, self._name)

    @property
    def manifest_path(self) -> str:
        return os.path.join(self.path, f"{self.stem}.manifest")

    @property
    def is_synced(self) -> bool:
        """Whether the last change of the manifest would survive a power failure."""
        return not self._sync_failure

    def path_of(self, file: AofFile) -> str:
        return os.path.join(self.path, file.name)

    # Opening

    def open(self) -> None:
        """Creates the directory if needed, locks it and reads the manifest. Raises AofError."""
        if self._lock >= 0:
            return
        try:
            with suppress(FileExistsError):
                os.mkdir(self.path, 0o755)
            lock = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise AofError(f"Can't open or create append-only dir {self.path}: {error.strerror}") from error
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise AofError(
                f"The append-only dir {self.path} is already used by a different node. "
                "Please make sure that different nodes use different directories."
            ) from None
        self._lock = lock
        try:
            self.manifest = manifests.read(self.manifest_path) or Manifest()
        except ManifestError as error:
            self.close()
            raise AofError(f"Fatal error: {error}") from None
        self._remove_leftovers()

    def _remove_leftovers(self) -> None:
        """Removes the temporary files of a rewrite that an exit interrupted. No other process writes here."""
        for name in os.listdir(self.path):
            if name.startswith(_TEMPORARY_BASE) or name == os.path.basename(self._temporary_increment):
                with suppress(OSError):
                    os.unlink(os.path.join(self.path, name))

    def close(self) -> None:
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def upgrade(self) -> None:
        """Moves the single-file AOF of Redis before 7.0 here and makes it the base. Raises AofError.

        An interrupted upgrade is resumed.
        """
        old = os.path.join(self.parent, self.stem)
        if not os.path.isfile(old):
            return
        known = self.manifest
        moved = os.path.join(self.path, self.stem)
        begun = known.base is not None and known.base.name == self.stem and not os.path.exists(moved)
        if known.increments or (known.base is not None and not begun):
            return
        self._save(Manifest(AofFile(self.stem, 1, FileType.BASE)))
        try:
            os.rename(old, moved)
            sync_directory(self.path)
            sync_directory(self.parent)
        except OSError as error:
            raise AofError(
                f"Error trying to move the old AOF file {old} into dir {self.path}: {error.strerror}"
            ) from error
        self._notice(
            f"Successfully migrated an old-style AOF file ({self.stem}) into the AOF directory ({self.path})."
        )

    def sizes(self) -> list[tuple[AofFile, int]]:
        """The files of the data set with their sizes in bytes. Raises AofError when one is missing."""
        found = []
        for file in self.manifest.files:
            path = self.path_of(file)
            try:
                size = os.stat(path).st_size
            except OSError as error:
                raise AofError(f"Unable to obtain the AOF file {path} length: {error.strerror}") from error
            if not os.path.isfile(path):
                raise AofError(f"{path}, which the AOF manifest names, is not a regular file")
            found.append((file, size))
        return found

    def written_s(self) -> float:
        """The latest modification time of its files, or 0.0 if there are none. For use before `open`."""
        with suppress(OSError):
            return max((entry.stat().st_mtime for entry in os.scandir(self.path)), default=0.0)
        return 0.0

    # Steps

    def last_increment(self) -> Appender:
        """Opens the last increment for appending, or creates one. Raises AofError."""
        if self.manifest.increments:
            increment = self.manifest.increments[-1]
            self._notice(f"Opening AOF incr file {increment.name} on server start")
            appender = self._open(self.path_of(increment), fresh=False)
            with suppress(OSError):  # a broken disk shows at the first write
                appender.sync()  # clients will see what a killed process has left unsynced
            return appender
        return self.new_increment("server start")

    def new_increment(self, occasion: str) -> Appender:
        """Creates an increment and adds it to the manifest. Raises AofError, with nothing changed."""
        after, increment = self.manifest.with_increment(self.stem)
        appender = self._open(self.path_of(increment), fresh=True)
        try:
            self._save(after)
        except AofError:
            appender.close()
            raise
        self._notice(f"Creating AOF incr file {increment.name} on {occasion}")
        return appender

    def unlisted_increment(self) -> tuple[Appender, Callable[[], None]]:
        """Like `new_increment`, without a sync. The function that it returns must add it to the manifest.

        That may run in a thread, needs no more space, and raises OSError.
        """
        after, increment = self.manifest.with_increment(self.stem)
        draft = os.path.join(self.path, f"{_TEMPORARY_BASE}manifest")
        try:
            shutil.copy(self.manifest_path, draft)  # for its mode
            Path(draft).write_bytes(after.dump())
        except OSError as error:
            raise AofError(f"Can't write the AOF manifest file {draft}: {error.strerror}") from error

        def list_it() -> None:
            with open(draft, "rb") as file:
                os.fsync(file.fileno())
            os.rename(draft, self.manifest_path)
            self.manifest = after
            sync_directory(self.path)

        appender = self._open(self.path_of(increment), fresh=True)
        self._notice(f"Creating AOF incr file {increment.name} on background rewrite")
        return appender, list_it

    @property
    def _temporary_increment(self) -> str:
        return os.path.join(self.path, f"temp-{self.stem}.incr")

    def temporary_increment(self) -> Appender:
        """Opens the increment used while the first base is being written; the manifest does not list it yet.

        Raises AofError.
        """
        return self._open(self._temporary_increment, fresh=True)

    def drop_temporary_increment(self) -> None:
        with suppress(OSError):
            os.unlink(self._temporary_increment)

    def temporary_base(self) -> PathIn:
        """A new name under which a rewrite may write its file."""
        name = f"{_TEMPORARY_BASE}{next(temporary_numbers)}.aof"
        return PathIn(self._parent, os.path.join(self._name, name))

    def install_base(self, temporary: PathIn, suffix: str, *, first: bool, keep: int) -> list[str]:
        """Finishes a rewrite: the file `temporary` becomes the base, and all increments but the last `keep`
        become history. With `first`, the temporary increment becomes the only one. Raises AofError, with the
        manifest unchanged.

        It may run in a thread, so it returns its log lines.
        """
        try:
            size_bytes = os.stat(temporary).st_size if self._notes_size else None
        except OSError as error:
            raise AofError(f"Can't read the size of {temporary}: {error.strerror}") from error
        after, base = self.manifest.with_base(self.stem, suffix, size_bytes)
        new_path = self.path_of(base)
        self._rename(str(temporary), new_path)
        moved = ""
        if first:
            after, increment = after.with_increment(self.stem)
            moved = self.path_of(increment)
            try:
                self._rename(self._temporary_increment, moved)
            except AofError:
                os.unlink(new_path)
                raise
        try:
            self._save_quietly(after.with_rewritten(keep=keep))
        except AofError:
            os.unlink(new_path)
            if moved:
                self._rename(moved, self._temporary_increment)
            raise
        renamed = f"Successfully renamed the temporary AOF base file {temporary} into {base.name}"
        return [renamed, self._sync_failure] if self._sync_failure else [renamed]

    def keep_aside(self) -> str:
        """Links or copies the files into a new directory, and returns its path. Raises AofError.

        They must not be appended to afterwards.
        """
        names = (f"{self.path}.original-{number}" for number in count(1))
        kept = next(name for name in names if not os.path.lexists(name))
        try:
            os.mkdir(kept, 0o755)
            for path in (*map(self.path_of, self.manifest.files), self.manifest_path):
                try:
                    os.link(path, os.path.join(kept, os.path.basename(path)))
                except OSError:  # another file system, or one without links
                    shutil.copy(path, kept)
            sync_directory(kept)
            sync_directory(self.parent)
        except OSError as error:
            raise AofError(f"Can't keep the outdated AOF in {kept}: {reason_of(error)}") from error
        return kept

    def remove_history(self) -> list[str]:
        """Unlists and deletes the history files. Returns log lines, like `install_base`.

        Deletes nothing while a power failure could restore an older manifest that needs those files.
        """
        history = () if self._sync_failure else self.manifest.history
        if not history:
            return []
        try:
            self._save_quietly(self.manifest.without_history())
        except AofError as error:
            return [str(error)]
        if self._sync_failure:
            return [self._sync_failure]
        for path in map(self.path_of, history):
            with suppress(OSError), freed_in_background(path):
                os.unlink(path)
        return [f"Removing the history file {file.name} in the background" for file in history]

    def _save(self, after: Manifest) -> None:
        self._save_quietly(after)
        if self._sync_failure:
            self._notice(self._sync_failure)

    def _save_quietly(self, after: Manifest) -> None:
        try:
            manifests.write(self.manifest_path, after)
        except ManifestError as error:
            raise AofError(str(error)) from error
        self.manifest = after
        try:
            sync_directory(self.path)
            self._sync_failure = ""
        except OSError as error:
            self._sync_failure = f"Fail to fsync AOF directory {self.path}: {reason_of(error)}"

    def _open(self, path: str, *, fresh: bool) -> Appender:
        try:
            return Appender(path, fresh=fresh)
        except OSError as error:
            raise AofError(f"Can't open the append-only file {path}: {error.strerror}") from error

    def _rename(self, old: str, new: str) -> None:
        try:
            os.rename(old, new)
        except OSError as error:
            raise AofError(
                f"Error trying to rename the temporary AOF file {old} into {new}: {error.strerror}"
            ) from error
