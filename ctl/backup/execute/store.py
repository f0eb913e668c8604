"""Copies backup files to an object store, or anywhere else, with commands that the user supplies.

Each command runs in a shell, once per file, and must exit with status 0 only if it has done its job:

    store    stores the file $BACKUP_FILE under the name $BACKUP_NAME; may be repeated for the same file
    fetch    writes the object $BACKUP_NAME into $BACKUP_FILE, which does not exist yet
    remove   removes the object $BACKUP_NAME

A name looks like `2026-07-01T030000Z/shard-00.rdb`: two parts made of letters, digits, `-` and `.`. The
manifest is stored last and removed first, so a stored manifest always has all its files, even if ctl stops
half-way.
"""

import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from ctl.backup.execute.files import DiskFullError, partial_directory, read_manifest, verify_file, write_error
from ctl.backup.plan.backup import MANIFEST, BackupError, Manifest, from_json
from ctl.backup.plan.series import SavedBackup
from ctl.core.execute.connect.shell import run_shell
from ctl.errors import CtlError, UsageError
from node.base.files import exists

FILE_TIMEOUT_S = 3600.0
SPARE_BYTES = 1 << 20
OWN_PREFIX = "Give each folder of backups its own prefix in the store."


class FetchError(CtlError):
    """The command has failed: the file is absent, or the store does not work."""


@dataclass(frozen=True, slots=True)
class ObjectStore:
    """The commands; an empty one was not given. `timeout_s` is for each file."""

    store: str = ""
    fetch: str = ""
    remove: str = ""
    timeout_s: float = FILE_TIMEOUT_S

    async def put(self, directory: Path, manifest: Manifest) -> None:
        """Copies a backup to the store. Raises CtlError."""
        there = await self.manifest_of(directory.name)
        if there is not None and there != manifest:
            hint = f"{OWN_PREFIX} Otherwise rename {directory}."
            owner = "cluster" if set(there.nodes).isdisjoint(manifest.nodes) else "folder"
            raise CtlError(f"the store has a backup {directory.name} of another {owner}", hint)
        for file in _files(manifest):
            await self.put_file(directory.name, file, directory / file)

    async def manifest_of(self, name: str) -> Manifest | None:
        """None if it is absent or damaged, or cannot be fetched."""
        with suppress(CtlError):
            if self.fetch:
                return from_json((await self.read(name, MANIFEST)).decode(errors="replace"))
        return None

    async def has_any(self, names: Iterable[str]) -> bool:
        """Whether it returns the manifest of one of these backups."""
        for name in names:
            with suppress(FetchError):
                await self.read(name, MANIFEST)
                return True
        return False

    async def require_copy(self, name: str, path: Path) -> None:
        """Raises CtlError if there is a command to fetch this small file, and it does not return it."""
        if not self.fetch:
            return
        content = await trio.Path(path).read_bytes()
        if await self.read(name, path.name, len(content)) != content:
            raise CtlError(f"the store returns another {name}/{path.name} than it was given")

    async def read(self, name: str, file: str, size_bytes: int = 0) -> bytes:
        """Fetches a small file. Raises CtlError."""
        with scratch_directory(size_bytes) as directory:
            await self.get_file(name, file, directory / file)
            return await trio.Path(directory, file).read_bytes()

    async def take_away(self, name: str, manifest: Manifest) -> None:
        """Removes a backup from the store. Raises CtlError."""
        for file in reversed(_files(manifest)):
            await self.remove_file(name, file)

    async def take_away_rest(self, name: str, manifest: Manifest) -> dict[str, CtlError]:
        """Continues an interrupted `take_away`. Returns the errors by file instead of raising them, since
        many commands fail for a file that is already gone.
        """
        errors = {}
        for file in reversed(_files(manifest)):
            try:
                await self.remove_file(name, file)
            except CtlError as error:
                errors[file] = error
        return errors

    async def get(self, name: str, directory: Path, expected: Manifest | None) -> Manifest:
        """Fills the empty `directory` with the backup, whose manifest may be known. Raises CtlError."""
        manifest = await self._get_manifest(name, directory, expected)
        for shard in manifest.shards:
            await self.get_file(name, shard.file, directory / shard.file)
        return manifest

    async def check(self, folder: Path, taken: SavedBackup) -> None:
        """Reads the stored copy of a backup one file at a time, wherever there is room.

        Raises BackupError if it differs, or another CtlError.
        """
        backup, manifest = folder / taken.name, taken.manifest
        size_bytes = max(shard.size_bytes for shard in manifest.shards)
        with directory_for(backup, size_bytes) as directory:
            await self._get_manifest(taken.store_name, directory, manifest)
            for shard in manifest.shards:
                await self.get_file(taken.store_name, shard.file, path := directory / shard.file)
                await trio.to_thread.run_sync(
                    verify_file, path, shard, lambda _: trio.from_thread.check_cancelled()
                )
                await trio.Path(path).unlink()

    async def _get_manifest(self, name: str, directory: Path, expected: Manifest | None) -> Manifest:
        await self.get_file(name, MANIFEST, directory / MANIFEST)
        manifest = read_manifest(directory)
        if expected not in (None, manifest):
            raise BackupError(f"the store has another backup under the name {name}", OWN_PREFIX)
        return manifest

    async def put_file(self, name: str, file: str, path: Path) -> None:
        await self._run(self.store, "store", name, file, path)

    async def get_file(self, name: str, file: str, path: Path) -> None:
        try:
            await self._run(self.fetch, "fetch", name, file, path)
        except CtlError as error:
            raise FetchError(error.text, error.hint, status=error.status) from error

    async def remove_file(self, name: str, file: str) -> None:
        await self._run(self.remove, "remove", name, file, None)

    async def _run(self, command: str, verb: str, name: str, file: str, path: Path | None) -> None:
        if not command:
            raise UsageError(f"{name} is in a store, and there is no command to {verb} it", HINTS[verb])
        variables = {"BACKUP_NAME": f"{name}/{file}", **({"BACKUP_FILE": str(path)} if path else {})}
        what = f"the command to {verb} {name}/{file}"
        await run_shell(command, variables, what, timeout_s=self.timeout_s)
        if path is not None and not await trio.to_thread.run_sync(exists, path):
            raise CtlError(f"{what} succeeded, but there is no file {path}")


HINTS = {
    "store": "Give --store-with COMMAND.",
    "fetch": "Give --fetch-with COMMAND.",
    "remove": "Give --remove-with COMMAND.",
}


def directory_for(backup: Path, size_bytes: int) -> AbstractContextManager[Path]:
    """A temporary directory for fetched files: beside the backup, unless that disk is full."""
    return partial_directory(backup) if has_room(backup.parent, size_bytes) else scratch_directory(size_bytes)


@contextmanager
def scratch_directory(size_bytes: int = 0) -> Iterator[Path]:
    """Room for one file. A full disk needs uploads, and those need checks. Raises CtlError."""
    text, hint = "cannot check the store in TMPDIR", "Set it to a folder with room."
    for parent in (None, "/dev/shm"):
        if has_room(parent, size_bytes):
            break
    else:
        raise DiskFullError(f"{text}: no space left on device", hint)
    try:
        with tempfile.TemporaryDirectory(prefix="shoal-fetched-", dir=parent) as directory:
            yield Path(directory)
    except OSError as error:
        raise write_error(text, error, hint) from error


def has_room(directory: Path | str | None, size_bytes: int) -> bool:
    """None stands for TMPDIR."""
    with suppress(OSError):
        return shutil.disk_usage(directory or tempfile.gettempdir()).free >= size_bytes + SPARE_BYTES
    return False


def _files(manifest: Manifest) -> list[str]:
    """The backup's files, in the order in which they are stored."""
    return [*(shard.file for shard in manifest.shards), MANIFEST]
