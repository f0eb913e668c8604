"""What happens to sealed segments: they move to the store, and are removed when no backup needs them.

    changes-2026-07-01T030000Z-5f3a9c1e/FILE   an archive in the store, with its indexes (`stored_index.py`)

A store cannot be listed, and a failed fetch does not prove that an object is absent. So each archive has a
directory of its own, where no later one can overwrite it. An index is stored after the files that it adds,
and before the removal of those that it drops.
"""

import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.files import DiskFullError, write_atomically
from ctl.backup.execute.segments.folder import (
    SEGMENTS,
    read_damage,
    usable_points,
    write_catalog,
    write_damage,
    writing,
)
from ctl.backup.execute.segments.stored_index import Fetch, latest_catalog, unless_absent
from ctl.backup.execute.series import doubt_about, read_all
from ctl.backup.execute.store import ObjectStore, scratch_directory
from ctl.backup.plan.archive.catalog import (
    FIRST_INDEX,
    INDEX,
    NEXT_INDEX,
    ArchiveCatalog,
    decode_catalog,
    encode_catalog,
    numbered_index,
    oldest_needed,
    previous_archive_note,
    signposts,
)
from ctl.backup.plan.archive.index import CHANGES, ArchiveIndex, Damage, StartingPoint
from ctl.backup.plan.archive.segment import segment_name
from ctl.errors import CtlError
from ctl.text import count
from node.base.files import exists

Report = Callable[[str], None]
PADDING_BYTES = 251
"""Varies the size of indexes, since some commands replace a shortcut only by one of another size."""
SEGMENT_ROOM_BYTES = 48 << 20


class SealedSegments:
    """Owns the catalog. The caller holds the archive's lock. Methods raise CtlError, and can be retried."""

    def __init__(self, folder: Path, catalog: ArchiveCatalog, store: ObjectStore, report: Report) -> None:
        self.catalog = self._written = catalog
        self.lost_before = 0  # the store has turned out to lack the segments before this one
        self._folder = folder
        self._directory = folder / CHANGES
        self._store = store
        self._report = report
        self._stored_index: ArchiveIndex | None = None
        self._probe = f"probe-{secrets.token_hex(4)}"
        self._lost_indexes = range(0)
        self._is_old_copy = self._keeps_shortcuts = self._is_store_checked = self._is_linked = False
        self._committing, self._uploading, self._pruning = trio.Lock(), trio.Lock(), trio.Lock()

    async def commit(self, change: Callable[[ArchiveCatalog], ArchiveCatalog]) -> None:
        async with self._committing:
            if (catalog := change(self.catalog)) != self._written:
                await self._write(catalog)

    async def _release(self, change: Callable[[ArchiveCatalog], ArchiveCatalog]) -> None:
        """Commits a change after which some local files are not needed.

        On a full disk they go first, and the change waits for a later commit if there is still no room.
        """
        try:
            await self.commit(change)
        except DiskFullError:
            async with self._committing:
                self.catalog = catalog = change(self.catalog)
                await trio.to_thread.run_sync(
                    self._drop_local, max(catalog.first_segment, catalog.first_local)
                )
                with suppress(DiskFullError):
                    await self._write(catalog)

    async def _write(self, catalog: ArchiveCatalog) -> None:
        with writing(self._directory):
            await trio.to_thread.run_sync(write_catalog, self._directory, catalog)
        self.catalog = self._written = catalog

    async def upload(self) -> None:
        """Moves the sealed segments to the store, if there is one."""
        if not self._store.store:
            return
        async with self._uploading:
            await self._refuse_old_copy()
            catalog = self.catalog
            for segment in range(max(catalog.first_local, catalog.first_segment), catalog.open_segment):
                await self._upload_segment(segment)
            await self._upload_index(catalog)
            await trio.to_thread.run_sync(self._drop_local, self.catalog.first_local)

    async def _upload_segment(self, segment: int) -> None:
        for file in self.catalog.files_of(segment):
            if await trio.to_thread.run_sync(exists, self._directory / file):
                await self._store.put_file(self.catalog.name, file, self._directory / file)
            else:  # waiting for it would keep all later changes out of the store
                self._report(f"{CHANGES}/{file} is missing, and was not stored.")
                with suppress(CtlError):
                    if await self._lacks(file):
                        self._record_loss([segment], self.catalog.stored_ms, f"{CHANGES}/{file} is missing")

        last = self._directory / segment_name(segment)
        if not self._is_store_checked and await trio.to_thread.run_sync(exists, last):
            await self._store.require_copy(self.catalog.name, last)
            self._is_store_checked = True

        def stored(catalog: ArchiveCatalog) -> ArchiveCatalog:
            first = catalog.first_stored if catalog.first_stored < catalog.first_local else segment
            return replace(catalog, first_stored=first, first_local=segment + 1)

        await self._release(stored)

    async def _upload_index(self, catalog: ArchiveCatalog) -> None:
        await self.commit(lambda latest: latest)  # or the folder would pass for an old copy of the store
        if await trio.to_thread.run_sync(exists, self._next_index_path()):
            await self._put_next_index()  # it may be there in part, and no number gets two contents
        points = [
            each for each in await self._usable_points(catalog.index) if each.segment >= self.lost_before
        ]
        index = catalog.index.restricted_to(points).without(read_damage(self._folder))
        if not index.periods or index == self._stored_index:
            return
        if not catalog.stored_backup:
            await self._note_previous()
        stored = replace(
            catalog,
            previous=self.catalog.previous,
            index=index,
            first_local=catalog.open_segment,
            index_number=self.catalog.index_number + 1,
        )
        data = encode_catalog(stored) + b" " * (index.periods[-1].last_ms % PADDING_BYTES)
        with writing(self._directory):
            await trio.to_thread.run_sync(write_atomically, self._next_index_path(), data)
        await self._put_next_index()

    def _next_index_path(self) -> Path:
        return self._directory / numbered_index(self.catalog.index_number + 1)

    async def _put_next_index(self) -> None:
        path = self._next_index_path()
        stored = decode_catalog(await trio.Path(path).read_bytes(), f"Remove {path}.")
        for number in sorted(signposts(stored.index_number).intersection(self._lost_indexes)):
            await self._put_shortcut(stored.name, numbered_index(number), path)
        self._lost_indexes = range(0)
        await self._store.put_file(stored.name, path.name, path)
        if stored.previous and not stored.stored_backup:
            await self._store.put_file(stored.previous, NEXT_INDEX, path)
        if stored.index_number == 1 and not await self._has_index(CHANGES, FIRST_INDEX):
            await self._put_shortcut(CHANGES, FIRST_INDEX, path)
        for name in (stored.name, CHANGES):
            await self._put_shortcut(name, INDEX, path)
        await self._link(path)
        await self.commit(
            lambda latest: replace(
                latest,
                stored_ms=stored.index.periods[-1].last_ms,
                stored_backup=stored.index.starting_points[-1].backup,
                index_number=stored.index_number,
            )
        )
        self._stored_index = stored.index
        for each in self._directory.glob(numbered_index(0).replace("0", "[0-9]")):
            each.unlink()

    async def _link(self, index: Path) -> None:
        """Checks that readers find this archive. Its start may have lacked a working command to fetch."""
        if self._is_linked or (last := await self._fetch_catalog(CHANGES)) is None:
            return
        self._is_linked = last.name == self.catalog.name or await self._has_index(
            self.catalog.name, NEXT_INDEX
        )
        if not self._is_linked and last.name != self.catalog.previous:
            await self._store.put_file(last.name, NEXT_INDEX, index)
            await self._set_previous(last.name)

    async def _has_index(self, name: str, file: str) -> bool:
        """False without a command to fetch it, since this archive is then not linked to an earlier one."""
        with suppress(CtlError):
            return bool(self._store.fetch and decode_catalog(await self._store.read(name, file)))
        return False

    async def _put_shortcut(self, name: str, file: str, path: Path) -> None:
        """A store may refuse to replace one. Only the very first is essential."""
        try:
            await self._store.put_file(name, file, path)
        except CtlError as error:
            if not self.catalog.stored_backup and not self.catalog.previous:
                raise
            if not self._keeps_shortcuts:
                self._keeps_shortcuts = True
                self._report(f"The store keeps an old {name}/{file}, which only slows restores: {error.text}")

    async def _fetch_catalog(self, name: str) -> ArchiveCatalog | None:
        """None if it cannot be had, which usually means that there is none."""
        if not self._store.fetch:
            return None
        with self._fetching() as fetch, suppress(CtlError):
            return await latest_catalog(fetch, name)
        return None

    @contextmanager
    def _fetching(self, size_bytes: int = 0) -> Iterator[Fetch]:
        async def fetch(directory: str, file: str) -> Path:
            path.unlink(missing_ok=True)
            await self._store.get_file(directory, file, path)
            return path

        with scratch_directory(size_bytes) as scratch:
            path = scratch / INDEX
            yield fetch

    async def _lacks(self, file: str) -> bool:
        """False without a command or the room to fetch it. Raises CtlError during an outage."""
        if self._store.fetch:
            with suppress(DiskFullError), self._fetching(SEGMENT_ROOM_BYTES) as fetch:
                name = self.catalog.name
                return await unless_absent(partial(fetch, name, file), fetch, name) is None
        return False

    def _record_loss(self, segments: Iterable[int], intact_ms: int, text: str) -> None:
        """Makes them a gap, which the archiver closes with a backup."""
        known = read_damage(self._folder)
        if new := sorted(set(segments) - {each.segment for each in known}):
            write_damage(self._folder, [*known, *(Damage(each, intact_ms, text) for each in new)])
            self._report(f"New changes need a new backup: {text}.")

    async def _find_losses(self, stored: ArchiveCatalog) -> None:
        """The store may have been emptied before the last run, or be an old copy itself."""
        catalog, first = self.catalog, stored.index.starting_points[0].segment
        for point in catalog.index.starting_points:
            if point.segment < first and await self._lacks(segment_name(point.segment)):
                self.lost_before = point.segment + 1
        unindexed = range(max(stored.open_segment, catalog.first_segment), catalog.first_local)
        if unindexed and await self._lacks(segment_name(unindexed[-1])):
            self._lost_indexes = range(stored.index_number + 1, catalog.index_number + 1)
            self._record_loss(unindexed, stored.index.periods[-1].last_ms, "the store lacks some uploads")

    async def _note_previous(self) -> None:
        stored = await self._fetch_catalog(CHANGES)
        if stored is not None and stored.name not in (self.catalog.name, self.catalog.previous):
            await self._set_previous(stored.name)

    async def _set_previous(self, name: str) -> None:
        await self.commit(lambda latest: replace(latest, previous=name))
        self._report(previous_archive_note(name))

    async def _refuse_old_copy(self) -> None:
        """A folder that was restored from a disk snapshot would overwrite the later segments in the store."""
        if self._stored_index is None and self._store.fetch and not self._is_old_copy:
            if (stored := await self._own_stored_catalog()) is None:
                return
            self._is_old_copy = (
                stored.open_segment > self.catalog.first_local
                or stored.index_number > self.catalog.index_number + 1
            )
            if not self._is_old_copy:
                await self._find_losses(stored)
        if self._is_old_copy:
            raise CtlError(f"{self._folder} is an old copy of the archive in the store; use an empty folder")

    async def _own_stored_catalog(self) -> ArchiveCatalog | None:
        """Sets `lost_before` if the store should have one, works, and has none."""
        stored = await self._fetch_catalog(self.catalog.name)
        if stored is not None:
            self.lost_before = 0
        elif self.catalog.stored_backup and not self.lost_before:
            await self._require_store()
            if (stored := await self._fetch_catalog(self.catalog.name)) is None:
                self.lost_before = self.catalog.first_local
                self._next_index_path().unlink(missing_ok=True)  # it lists what is lost
                self._report("The store lacks the archive so far, so new changes need a new backup.")
        return stored

    async def _require_store(self) -> None:
        """Tells an outage from an emptied store, by a file that no restore needs."""
        with suppress(CtlError):  # an earlier attempt may have stored it
            if await self._store.read(self.catalog.name, self._probe) == self._probe.encode():
                return
        with scratch_directory() as scratch:
            await trio.Path(path := scratch / self._probe).write_text(self._probe)
            await self._store.put_file(self.catalog.name, path.name, path)
            await self._store.require_copy(self.catalog.name, path)

    async def _usable_points(self, index: ArchiveIndex) -> list[StartingPoint]:
        return await trio.to_thread.run_sync(
            partial(usable_points, self._folder, index, stored_only=bool(self._store.store))
        )

    def _drop_local(self, first_kept: int) -> None:
        paths = [
            self._directory / file for file, number in self.catalog.resyncs.items() if number < first_kept
        ]
        with writing(self._directory):
            paths += [path for path in self._directory.glob(SEGMENTS) if int(path.stem) < first_kept]
            for path in paths:
                path.unlink(missing_ok=True)

    async def prune(self, keep_changes_s: float | None, flushed_ms: int = 0) -> None:
        """Removes the changes before the oldest backup, and those that `keep_changes_s` does not need."""
        since_ms = self.catalog.kept_since_ms(keep_changes_s, round(time.time() * 1000), flushed_ms)
        async with self._pruning:
            await self.upload()  # an interrupted upload may have stored more than the catalog says
            index = self.catalog.index
            if (point := await self._first_kept(index, since_ms)) is None:
                return
            async with self._uploading:
                await self._release(lambda catalog: catalog.cut_at(point))
                await trio.to_thread.run_sync(self._drop_local, point.segment)
            if self._store.store:
                await self.upload()
                await self._remove_stored()
                if not self._store.remove and point != index.starting_points[0]:
                    self._report("Old changes stay in the store: there is no --remove-with.")
            await self.commit(_without_removed_resyncs)

    async def _first_kept(self, index: ArchiveIndex, since_ms: int) -> StartingPoint | None:
        """Its backup replaces the changes before it, so it is read first."""
        present = [each for each in index.starting_points if exists(self._folder / each.backup)]
        usable = await self._usable_points(index)
        while (point := oldest_needed(present, usable, since_ms)) and point in present[1:]:
            saved = next((each for each in read_all(self._folder)[0] if each.name == point.backup), None)
            if not (doubt := await doubt_about(self._folder, saved, self._store) if saved else "it is gone"):
                break
            self._report(f"The changes before {point.backup} are kept, because it failed a check: {doubt}.")
            usable.remove(point)
        return point

    async def _remove_stored(self) -> None:
        """Many commands fail for a file that an interrupted run has removed. So a failure is tolerated if a
        later removal succeeds; otherwise the next run tries again.
        """
        catalog = self.catalog
        first, end = catalog.first_stored, min(catalog.first_segment, catalog.first_local)
        if not self._store.remove:
            first = end  # the store expires files itself
        errors = []
        for segment in range(first, end):
            for file in catalog.files_of(segment):
                try:
                    await self._store.remove_file(catalog.name, file)
                    first = segment + 1 if file.endswith(".log") else segment
                except CtlError as error:
                    errors.append(error.text)
        if first > catalog.first_stored:
            await self.commit(lambda latest: replace(latest, first_stored=first))
        if self._store.remove:
            errors += await self._remove_stored_indexes()
        if errors:
            self._report(f"{count(len(errors), 'old file')} may still be in the store: {errors[0]}")

    async def _remove_stored_indexes(self) -> list[str]:
        """Returns the errors. As with segments, those before the last removal are tolerated."""
        first, last = self.catalog.pruned_number, self.catalog.index_number
        errors, has_worked = [], True
        for number in sorted(signposts(first).union(range(first + 1, last)) - signposts(last)):
            try:
                await self._store.remove_file(self.catalog.name, numbered_index(number))
                has_worked = True
            except CtlError as error:
                has_worked = False
                errors.append(error.text)
        if has_worked:
            await self.commit(lambda latest: replace(latest, pruned_number=last))
        return errors


def _without_removed_resyncs(catalog: ArchiveCatalog) -> ArchiveCatalog:
    kept = {
        file: segment
        for file, segment in catalog.resyncs.items()
        if segment >= catalog.first_segment or catalog.first_stored <= segment < catalog.first_local
    }
    return replace(catalog, resyncs=kept)
