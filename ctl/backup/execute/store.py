"""Copies backup files to an object store, or anywhere else, with commands that the user supplies.

Each command runs in a shell, once per file, and must exit with status 0 only if it has done its job:

    store    stores the file $BACKUP_FILE under the name $BACKUP_NAME; may be repeated for the same file
    fetch    writes the object $BACKUP_NAME into $BACKUP_FILE, which does not exist yet
    remove   removes the object $BACKUP_NAME

A name looks like `2026-07-01T030000Z/shard-00.rdb`: two parts made of letters, digits, `-` and `.`. The
manifest is stored last and removed first, so a stored manifest always has all its files, even if ctl stops
half-way.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import trio

from ctl.backup.execute.files import read_manifest
from ctl.backup.plan.backup import MANIFEST, Manifest
from ctl.errors import CtlError, UsageError
from ctl.execute.shell import run_shell

FILE_TIMEOUT_S = 3600.0


@dataclass(frozen=True, slots=True)
class ObjectStore:
    """The commands; an empty one was not given. `timeout_s` is for each file."""

    store: str = ""
    fetch: str = ""
    remove: str = ""
    timeout_s: float = FILE_TIMEOUT_S

    async def put(self, directory: Path, manifest: Manifest) -> None:
        """Copies a backup to the store. Raises CtlError."""
        for file in _files(manifest):
            await self.put_file(directory.name, file, directory / file)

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

    async def get(self, name: str, directory: Path) -> Manifest:
        """Fills the empty `directory` with the backup. Raises CtlError."""
        await self.get_file(name, MANIFEST, directory / MANIFEST)
        manifest = read_manifest(directory)
        for shard in manifest.shards:
            await self.get_file(name, shard.file, directory / shard.file)
        return manifest

    async def put_file(self, name: str, file: str, path: Path) -> None:
        await self._run(self.store, "store", name, file, path)

    async def get_file(self, name: str, file: str, path: Path) -> None:
        await self._run(self.fetch, "fetch", name, file, path)

    async def remove_file(self, name: str, file: str) -> None:
        await self._run(self.remove, "remove", name, file, None)

    async def _run(self, command: str, verb: str, name: str, file: str, path: Path | None) -> None:
        if not command:
            raise UsageError(f"{name} is in a store, and there is no command to {verb} it", HINTS[verb])
        variables = {"BACKUP_NAME": f"{name}/{file}", **({"BACKUP_FILE": str(path)} if path else {})}
        what = f"the command to {verb} {name}/{file}"
        await run_shell(command, variables, what, timeout_s=self.timeout_s)
        if path is not None and not await trio.Path(path).exists():
            raise CtlError(f"{what} succeeded, but there is no file {path}")


HINTS = {
    "store": "Give --store-with COMMAND.",
    "fetch": "Give --fetch-with COMMAND.",
    "remove": "Give --remove-with COMMAND.",
}


def _files(manifest: Manifest) -> list[str]:
    """The backup's files, in the order in which they are stored."""
    return [*(shard.file for shard in manifest.shards), MANIFEST]
