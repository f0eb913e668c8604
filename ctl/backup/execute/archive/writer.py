"""Appends records to an archive.

Sealing takes three durable steps: the end mark, the next segment's header, the catalog. Until the last one
the segment counts as open, and a restart cuts it back to its last record and continues it.
"""

import os
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from ctl.backup.execute.files import partial_directory, write_atomically
from ctl.backup.execute.segments.folder import (
    archive_lock,
    read_catalog,
    read_file,
    require_current,
    scan_open_segment,
    usable_points,
    write_catalog,
    writing,
)
from ctl.backup.execute.segments.sealed import Report, SealedSegments
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.catalog import ArchiveCatalog
from ctl.backup.plan.archive.index import CHANGES, ArchiveIndex, StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Checkpoint, Chunk, Record, Resync
from ctl.backup.plan.archive.segment import SegmentCodec, segment_name
from ctl.backup.plan.series import name_at
from ctl.core.execute.connect.polling import Polling
from ctl.errors import CtlError
from node.base.files import sync_directory

STORE_EVERY_S = 60.0
RETRY_S = 10.0
REMIND_EVERY_S = 600.0
PRUNE_EVERY_S = 3600.0
LAST_UPLOAD_S = 10.0


@dataclass(frozen=True, slots=True)
class ArchiveSettings:
    keep_changes_s: float | None = None
    store_every_s: float = STORE_EVERY_S
    segment_bytes: int = 16 << 20


@asynccontextmanager
async def open_writer(
    folder: Path, store: ObjectStore, report: Report, settings: ArchiveSettings | None = None
) -> AsyncIterator[ArchiveWriter]:
    """Creates or continues the folder's archive. `report` gets warnings, as sentences. Raises CtlError."""
    with archive_lock(folder):
        with writing(folder / CHANGES):
            writer = await trio.to_thread.run_sync(
                ArchiveWriter, folder, store, report, settings or ArchiveSettings()
            )
        try:
            yield writer
        finally:
            with trio.CancelScope(shield=True):
                await writer.close()


def _create(folder: Path) -> ArchiveCatalog:
    catalog = ArchiveCatalog(f"{CHANGES}-{name_at(round(time.time() * 1000), ())}-{secrets.token_hex(4)}")
    codec = SegmentCodec(catalog.name, catalog.open_segment)
    with partial_directory(folder / CHANGES) as directory:
        write_atomically(directory / codec.name, codec.header())
        write_catalog(directory, catalog)
        directory.rename(folder / CHANGES)
    sync_directory(folder)
    return catalog


class ArchiveWriter:
    """Tasks may share it. Methods raise CtlError; after a failed write, the archive must be opened again.

    `lineage` is that of the latest starting point. Like `last_checkpoint`, it includes unflushed records.
    """

    def __init__(self, folder: Path, store: ObjectStore, report: Report, settings: ArchiveSettings) -> None:
        catalog = read_catalog(folder, report) or _create(folder)
        require_current(folder, catalog)
        self.lineage = Lineage.from_json(catalog.lineage)
        self.last_checkpoint = catalog.last_checkpoint
        self.pending_bytes = 0
        self._folder, self._directory = folder, folder / CHANGES
        self._store, self._report, self._settings = store, report, settings
        self._sealed = SealedSegments(folder, catalog, store, report)
        self._lock = trio.Lock()
        self._failure: CtlError | None = None
        self._pending: list[Record] = []
        self._index = catalog.index
        self._unsealed_resyncs: list[str] = []
        self._codec = self._recover(catalog)
        self._flushed_ms = self.last_checkpoint.time_ms if self.last_checkpoint else 0

    def _recover(self, catalog: ArchiveCatalog) -> SegmentCodec:
        write_catalog(self._directory, catalog)  # the copies may differ after a kill
        path = self._directory / segment_name(catalog.open_segment)
        data = read_file(path)
        codec, damage = scan_open_segment(catalog, data, self._track)
        if damage:
            self._report(f"The archive continues from its last intact record: {damage}.")
            if data:
                write_atomically(path.with_suffix(f".damaged-{secrets.token_hex(4)}"), data)
        if codec.size_bytes:
            os.truncate(path, codec.size_bytes)  # the next flush makes it durable
        else:
            write_atomically(path, codec.header())
        resyncs = {*catalog.resyncs, *self._unsealed_resyncs}
        for pattern in (".*.json*", ".*.log.*", "resync-*.rdb"):
            for leftover in self._directory.glob(pattern):
                if leftover.name not in resyncs:
                    leftover.unlink()
        return codec

    @property
    def index(self) -> ArchiveIndex:
        """All that was logged, whether or not its backups still exist."""
        return self._sealed.catalog.retained(self._index)

    async def usable_points(self) -> list[StartingPoint]:
        return await trio.to_thread.run_sync(usable_points, self._folder, self._sealed.catalog.index)

    @property
    def archived_until_ms(self) -> int:
        """The time from which the lag counts; 0 before the first starting point."""
        return self._sealed.catalog.archived_until_ms(self._flushed_ms)

    @property
    def is_store_behind(self) -> bool:
        """Whether there is a store, and it lacks the latest changes or the backup that they start from."""
        periods = self.index.periods
        return bool(self._store.store and periods) and self._sealed.catalog.stored_ms != periods[-1].last_ms

    @property
    def lost_before(self) -> int:
        """The store has turned out to lack the segments before this one."""
        return self._sealed.lost_before

    def new_resync_path(self) -> Path:
        """Where to write the file of a Resync, and fsync it, before appending the record."""
        return self._directory / f"resync-{secrets.token_hex(8)}.rdb"

    def append(self, record: Record) -> None:
        self._pending.append(record)
        self._track(record)
        if isinstance(record, Chunk):
            self.pending_bytes += len(record.data)

    def _track(self, record: Record) -> None:
        self.lineage.add(record)
        if isinstance(record, Resync):
            self._unsealed_resyncs.append(record.shard.file)
        elif isinstance(record, Checkpoint):
            self._index = self._index.with_checkpoint(record)
            self.last_checkpoint = record

    async def flush(self) -> None:
        """Makes the appended records durable."""
        async with self._exclusively():
            if self._codec.size_bytes + self.pending_bytes >= self._settings.segment_bytes:
                await self._seal()
            elif self._pending:
                await self._write(seal=False)

    async def seal(self) -> int:
        """Begins a new segment unless the open one is empty, and returns its number.

        Records that are appended during the call may be in either segment.
        """
        async with self._exclusively():
            await self._seal()
            return self._sealed.catalog.open_segment

    async def add_starting_point(self, point: StartingPoint, lineage: Lineage) -> None:
        """`lineage` has the backup's files and all records since. The point's checkpoint is appended."""
        assert self.last_checkpoint is not None
        point = replace(point, closes_gap=not self.lineage.reaches(self.last_checkpoint))
        self.lineage = lineage.with_ends_of(self.lineage)
        self._index = replace(self._index, starting_points=(*self._index.starting_points, point))
        await self.seal()

    @asynccontextmanager
    async def _exclusively(self) -> AsyncIterator[None]:
        async with self._lock:
            if self._failure is not None:
                raise self._failure
            try:
                with trio.CancelScope(shield=True), writing(self._directory):
                    yield
            except CtlError as error:
                self._failure = error  # the segment may end in part of a frame
                raise

    async def _seal(self) -> None:
        if self._codec.is_empty and not self._pending and self.index == self._sealed.catalog.index:
            return
        # Records that arrive during the waits below belong to the next segment.
        index, lineage, checkpoint = self._index, self.lineage.to_json(), self.last_checkpoint
        resyncs = dict.fromkeys(self._unsealed_resyncs, self._sealed.catalog.open_segment)
        self._unsealed_resyncs = []
        await self._write(seal=True)
        number = self._sealed.catalog.open_segment + 1
        self._codec = SegmentCodec(self._sealed.catalog.name, number)
        await trio.to_thread.run_sync(
            write_atomically, self._directory / self._codec.name, self._codec.header()
        )

        def sealed(catalog: ArchiveCatalog) -> ArchiveCatalog:
            return replace(
                catalog,
                index=catalog.retained(index),
                open_segment=number,
                store_every_ms=round(self._settings.store_every_s * 1000) if self._store.store else 0,
                resyncs=catalog.resyncs | resyncs,
                lineage=lineage,
                last_checkpoint=checkpoint,
            )

        await self._sealed.commit(sealed)

    async def _write(self, *, seal: bool) -> None:
        records, checkpoint = self._pending, self.last_checkpoint
        self._pending, self.pending_bytes = [], 0

        def write() -> None:
            for record in records:
                if isinstance(record, Resync):
                    (self._directory / record.shard.file).chmod(0o600)
                    sync_directory(self._directory)
            # Opened each time, so that a removed folder is an error and not a silent loss.
            with (self._directory / self._codec.name).open("r+b", buffering=1 << 18) as file:
                if file.seek(0, os.SEEK_END) != self._codec.size_bytes:
                    raise OSError(f"another program has changed {self._codec.name}")
                file.writelines(map(self._codec.encode, records))
                if seal:
                    file.write(self._codec.end_mark())
                file.flush()
                os.fsync(file.fileno())

        await trio.to_thread.run_sync(write)
        self._flushed_ms = checkpoint.time_ms if checkpoint else 0

    async def upload(self) -> None:
        """Seals the open segment, and brings the store up to date if there is one."""
        await self.seal()
        await self._sealed.upload()

    async def prune(self) -> None:
        """Applies the retention. A failure is only reported, since the next call catches up."""
        try:
            await self._sealed.prune(self._settings.keep_changes_s, self._flushed_ms)
        except CtlError as error:
            self._report(f"Old changes were not removed: {error.text}")

    async def upload_forever(self) -> None:
        """Uploads and prunes in the background. Failures are reported and retried."""
        async with trio.open_nursery() as nursery:
            if self._store.store:
                nursery.start_soon(self._keep_uploading)
            while True:
                await trio.sleep(min(PRUNE_EVERY_S, self._settings.keep_changes_s or PRUNE_EVERY_S))
                await self.prune()

    async def _keep_uploading(self) -> None:
        every_s = self._settings.store_every_s
        reported_at: float | None = None
        while True:
            due, included_ms = trio.current_time() + every_s, self._flushed_ms
            try:
                await self.upload()
            except CtlError as error:
                if reported_at is None or trio.current_time() - reported_at > REMIND_EVERY_S:
                    reported_at = trio.current_time()
                    self._report(f"Changes stay in the folder until the store works again: {error.text}")
                await trio.sleep(min(every_s, RETRY_S))
                continue
            if reported_at is not None:
                self._report("The store works again.")
            reported_at = None
            # The first checkpoint after a long gap must not wait, or the gap would count as lag.
            async for _ in Polling(due - trio.current_time(), every_s=1):
                if self._flushed_ms - included_ms > 1000 * every_s:
                    break

    async def close(self) -> None:
        """Seals the log, so that any truncation shows, and gives the store a little time to catch up."""
        if self._failure is not None:
            return
        await self.seal()
        reason = f"the store took more than {LAST_UPLOAD_S:g} s"
        with trio.move_on_after(LAST_UPLOAD_S):
            try:
                await self._sealed.upload()
            except CtlError as error:
                reason = error.text
            else:
                return
        self._report(f"The latest changes are only in the folder, and the next run stores them: {reason}")
