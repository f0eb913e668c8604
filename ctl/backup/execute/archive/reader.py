"""Reads an archive as it was when it was opened, from its folder, its store or both.

It takes no lock. The archiver only appends, and a file that it drops from the folder is in the store by then.
"""

import os
import tempfile
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path

import trio

from ctl.backup.execute.files import partial_directory, read_manifest, verify_file
from ctl.backup.execute.segments.folder import (
    has_archive,
    read_catalog,
    read_damage,
    read_file,
    require_current,
    scan_open_segment,
    usable_points,
    writing,
)
from ctl.backup.execute.segments.stored_index import latest_catalog, require_latest, unless_absent
from ctl.backup.execute.series import read_record
from ctl.backup.execute.store import HINTS, FetchError, ObjectStore, has_room
from ctl.backup.plan.archive.catalog import ArchiveCatalog, is_archive_name, is_file_name
from ctl.backup.plan.archive.index import CHANGES, ArchiveIndex, Damage, StartingPoint
from ctl.backup.plan.archive.records import Checkpoint, Record
from ctl.backup.plan.archive.segment import DAMAGED, SegmentCodec, segment_name
from ctl.backup.plan.backup import MANIFEST, BackupError, Manifest, ShardFile
from ctl.core.execute.connect.polling import Polling
from ctl.errors import CtlError, UsageError
from node.base.files import exists

CATCH_UP_S = 3.0


class NotFetchedError(UsageError):
    """A file is in a store, and there is no command to fetch it."""


@asynccontextmanager
async def open_archive(
    folder: Path, store: ObjectStore, now_ms: int = 0, *, with_damaged: bool = False
) -> AsyncIterator[Archive]:
    """Opens the folder's archive. If it has none, opens the stored archive that has the folder's name, or
    else the latest stored one. Fetched files are removed on exit. Raises CtlError.

    A running archiver gets a moment to reach `now_ms`. The times that --verify has found damaged are left
    out, unless `with_damaged`.
    """
    with ExitStack() as stack:
        copies = _Copies(folder, store, stack)
        if has_archive(folder):
            archive = await _open_caught_up(folder, copies, now_ms)
            if not with_damaged:
                archive.leave_out(read_damage(folder))
            yield archive
            return
        hint = "Give the folder of `ctl cluster archive`, or --fetch-with COMMAND if it is lost."
        if not store.fetch:
            raise UsageError(f"{folder} has no archive of changes", hint)
        try:
            catalog = await latest_catalog(
                copies.fetch_again, folder.name if is_archive_name(folder.name) else CHANGES
            )
        except BackupError:
            raise
        except CtlError as error:
            raise CtlError(f"{folder} has no archive of changes, and {error.text}") from error
        if not is_archive_name(folder.name):
            await require_latest(copies.fetch_again, catalog)
        yield Archive(folder, copies, catalog, catalog.index, None)


async def _open_caught_up(folder: Path, copies: _Copies, now_ms: int) -> Archive:
    async for _ in Polling(CATCH_UP_S, every_s=0.1):
        archive = await trio.to_thread.run_sync(_open_local, folder, copies)
        lag_ms = now_ms - archive.index.periods[-1].last_ms if archive.index.periods else 0
        if not 0 < lag_ms < 1000 * CATCH_UP_S:
            break
    return archive


def _open_local(folder: Path, copies: _Copies) -> Archive:
    catalog, data = _read_consistently(folder)
    index = catalog.index

    def on_record(record: Record) -> None:
        nonlocal index
        if isinstance(record, Checkpoint):
            index = index.with_checkpoint(record)

    codec, damage = scan_open_segment(catalog, data, on_record)
    index = replace(index.restricted_to(usable_points(folder, index)), damage=damage)
    return Archive(folder, copies, catalog, index, (data or b"")[: codec.size_bytes])


def _read_consistently(folder: Path) -> tuple[ArchiveCatalog, bytes | None]:
    """The catalog and its open segment. Starts again if the archiver seals that one meanwhile."""
    while (catalog := read_catalog(folder)) is not None:
        data = read_file(folder / CHANGES / segment_name(catalog.open_segment))
        try:
            require_current(folder, catalog)
        except BackupError:
            if read_catalog(folder) == catalog:
                raise
        else:
            return catalog, data
    raise BackupError(f"{folder / CHANGES} was removed")


class _Copies:
    """Temporary copies of stored files. Each is fetched once."""

    def __init__(self, folder: Path, store: ObjectStore, stack: ExitStack) -> None:
        self._folder, self._store, self._stack = folder, store, stack
        self._locks: dict[tuple[str, str], trio.Lock] = defaultdict(trio.Lock)
        self._complete: dict[tuple[str, str], Path] = {}

    @cached_property
    def _directory(self) -> Path:
        """Preferably on the backups' disk, since the temporary directory is often small."""
        for beside in (self._folder / CHANGES, self._folder.absolute().parent / CHANGES):
            with suppress(CtlError):  # missing or read-only
                return self._stack.enter_context(partial_directory(beside))
        return self._temporary

    @cached_property
    def _temporary(self) -> Path:
        return Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-archive-")))

    def _path(self, directory: Path, name: str, file: str) -> Path:
        with writing(self._folder):
            (directory / name).mkdir(mode=0o700, exist_ok=True)
        return directory.absolute() / name / file

    async def fetch(self, name: str, file: str) -> Path:
        if not self._store.fetch:
            raise NotFetchedError(f"{name}/{file} is in a store", HINTS["fetch"])
        async with self._locks[name, file]:
            if (name, file) not in self._complete:
                try:
                    await self._fetch_into(self._directory, name, file)
                except CtlError:
                    if has_room(self._directory, 0) or not has_room(None, 0):
                        raise
                    (self._directory / name / file).unlink(missing_ok=True)
                    await self._fetch_into(self._temporary, name, file)
            return self._complete[name, file]

    async def _fetch_into(self, directory: Path, name: str, file: str) -> None:
        path = self._path(directory, name, file)
        path.unlink(missing_ok=True)
        await self._store.get_file(name, file, path)
        self._complete[name, file] = path

    async def fetch_again(self, name: str, file: str) -> Path:
        self._complete.pop((name, file), None)
        return await self.fetch(name, file)

    def pin(self, path: Path) -> Path | None:
        """A name for a local file that stays valid if the archiver drops it; None if it is gone already."""
        link = self._path(self._directory, f"local-{path.parent.name}", path.name)
        with suppress(OSError):  # linked before, gone, or no hard link is possible
            os.link(path, link)
        return next((each for each in (link, path) if exists(each)), None)

    def discard(self) -> None:
        while self._complete:
            self._complete.popitem()[1].unlink(missing_ok=True)


class Archive:
    """`index` has only the times that a usable backup leads to. Methods raise CtlError."""

    def __init__(
        self, folder: Path, copies: _Copies, catalog: ArchiveCatalog, index: ArchiveIndex, tail: bytes | None
    ) -> None:
        """`tail` is the intact part of the open segment; None if only the store is left."""
        self.index = index
        self.catalog = catalog
        self.is_store_only = tail is None
        self._folder, self._copies, self._tail = folder, copies, tail
        self._damaged: set[int] = set()

    def leave_out(self, damaged: Sequence[Damage]) -> None:
        self.index, self._damaged = self.index.without(damaged), {each.segment for each in damaged}
        if not self.index.damage:
            self.index = replace(self.index, damage=self.catalog.index.lost_end(self.index.starting_points))

    def segment_after_damage(self, segment: int) -> int | None:
        """Where the log can be read again; None unless the damage is known, and a backup has followed."""
        later = (each.segment for each in self.index.starting_points if each.segment > segment)
        return next(later, None) if segment in self._damaged else None

    def records(self, point: StartingPoint) -> AsyncIterator[Record]:
        """The log from `point` on. Known damage is a gap, and other damage is raised when it is reached."""
        return _Records(self, point.segment)

    async def segment(self, number: int) -> Iterator[Record]:
        codec = SegmentCodec(self.catalog.name, number)
        if number == self.catalog.open_segment:
            return self._open_segment(codec)
        data = await trio.to_thread.run_sync(read_file, self._folder / CHANGES / codec.name)
        if data is None:
            data = await trio.to_thread.run_sync(read_file, await self._fetch(codec.name, number))
        return codec.decode(data or b"", is_sealed=True)

    def _open_segment(self, codec: SegmentCodec) -> Iterator[Record]:
        if self._tail:
            yield from codec.decode(self._tail, is_sealed=False)
        if self.index.damage:
            raise BackupError(self.index.damage, DAMAGED)

    async def _fetch(self, file: str, segment: int) -> Path:
        if segment >= self.catalog.first_local:
            latest = read_catalog(self._folder) or self.catalog
            if segment < latest.first_segment:
                raise CtlError(f"{CHANGES}/{file} has just expired", "Choose a later time.")
            if segment >= latest.first_local:
                with suppress(CtlError):  # a full disk may have kept the upload out of the catalog
                    return await self._copies.fetch(self.catalog.name, file)
                raise BackupError(f"{CHANGES}/{file} is missing", DAMAGED)
        return await self._copies.fetch(self.catalog.name, file)

    async def manifest(self, point: StartingPoint) -> Manifest:
        if self.is_store_only:
            return read_manifest((await self._copies.fetch(point.backup, MANIFEST)).parent)
        return read_manifest(self._folder / point.backup)

    async def base_file(self, point: StartingPoint, shard: ShardFile) -> Path:
        """The verified file of a shard of the point's backup, or of a Resync. It must not be modified."""
        if shard.file.startswith("resync-"):
            return await self.resync_file(shard)
        directory = self._folder / point.backup
        path = self._copies.pin(directory / shard.file)
        if path is None and (self.is_store_only or read_record(directory).stored):
            path = await self._copies.fetch(point.backup, shard.file)
        hint = f"After `ctl cluster backup --verify {self._folder}`, restores skip this backup."
        return await _verified(path or directory / shard.file, shard, point.backup, hint)

    async def resync_file(self, shard: ShardFile) -> Path:
        if not is_file_name(shard.file):
            raise BackupError(f"the archive has an invalid file name: {shard.file!r}", DAMAGED)
        segment = self.catalog.resyncs.get(shard.file, self.catalog.open_segment)
        path = self._copies.pin(self._folder / CHANGES / shard.file) or await self._fetch(shard.file, segment)
        return await _verified(path, shard, CHANGES, DAMAGED)

    async def has_unindexed_changes(self) -> bool:
        """Whether the store has a segment beyond the index that was found. A failed fetch may have hidden a
        later index, or the folder may be an old copy.
        """
        number = self.catalog.open_segment
        codec = SegmentCodec(self.catalog.name, number)
        read = partial(self._copies.fetch, self.catalog.name, codec.name)
        try:
            path = await unless_absent(read, self._copies.fetch_again, self.catalog.name)
        except NotFetchedError:
            return False
        except FetchError as error:
            if not (self.is_store_only or self.catalog.stored_backup):  # it has no index to return
                return False
            raise CtlError(
                f"the store may have later changes: {error.text}", "Try again, or name a time with --at."
            ) from error
        data = (read_file(path) if path else None) or b""
        was_sealed_since = (read_catalog(self._folder) or self.catalog).open_segment > number
        return data.startswith(codec.header()) and not was_sealed_since

    async def has_successor(self) -> bool:
        """Whether the store has another archive, which ends after the folder's."""
        if self.is_store_only or not (self.catalog.stored_backup and self.index.periods):
            return False
        read, last = partial(self.stored_catalog, CHANGES), None
        with suppress(NotFetchedError, BackupError):
            last = await unless_absent(read, self._copies.fetch_again, self.catalog.name)
        if last is None or last.name == self.catalog.name:
            return False
        return last.index.periods[-1].last_ms > self.index.periods[-1].last_ms

    async def stored_catalog(self, name: str) -> ArchiveCatalog:
        """What a reader without the folder finds under `name`."""
        return await latest_catalog(self._copies.fetch_again, name)

    def has_expired(self, segment: int) -> bool:
        """Whether retention has overtaken this reader."""
        points = usable_points(self._folder, (read_catalog(self._folder) or self.catalog).index)
        return bool(points) and segment < points[0].segment

    def discard_copies(self) -> None:
        """Frees the space of the files fetched so far."""
        self._copies.discard()


async def _verified(path: Path, shard: ShardFile, directory: str, hint: str) -> Path:
    try:
        await trio.to_thread.run_sync(verify_file, path, shard, lambda _: trio.from_thread.check_cancelled())
    except BackupError as error:
        raise BackupError(f"{directory}: {error.text}", hint) from error
    return path


class _Records(AsyncIterator[Record]):
    """Not a generator, so that a caller can stop early without closing it."""

    def __init__(self, archive: Archive, first_segment: int) -> None:
        self._archive = archive
        self._segment = first_segment - 1
        self._records: Iterator[Record] = iter(())

    async def __anext__(self) -> Record:
        while True:
            try:
                while (record := next(self._records, None)) is None:
                    if self._segment >= self._archive.catalog.open_segment:
                        raise StopAsyncIteration
                    self._segment += 1
                    self._records = await self._archive.segment(self._segment)
                return record
            except CtlError:
                if (segment := self._archive.segment_after_damage(self._segment)) is None:
                    raise
                self._segment = segment - 1
