"""Archives of one made-up stream, written without a cluster. Its offset is also its time in seconds."""

import hashlib
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ctl.backup.execute.archive.reader import Archive, open_archive
from ctl.backup.execute.archive.writer import ArchiveWriter
from ctl.backup.execute.files import new_directory
from ctl.backup.execute.series import drop_files, write_record
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Checkpoint, Chunk, Position, Resync, ShardState
from ctl.backup.plan.archive.times import starting_point_for
from ctl.backup.plan.backup import BackupError, Manifest, ShardFile
from ctl.backup.plan.series import BackupStatus, SavedBackup, name_at
from ctl.errors import CtlError

STREAM = "stream"
NO_STORE = ObjectStore()


@dataclass(frozen=True, slots=True)
class DirectoryStore(ObjectStore):
    """A store that needs no shell. `before` is called with the verb of each operation.

    `on_existing` is what an upload does to a name that the store has: "replace", "skip", "refuse", or
    "skip same size", as rclone does with WebDAV.
    """

    store: str = "store"
    fetch: str = "fetch"
    remove: str = "remove"
    root: Path = Path()
    before: Callable[[str], object] = str
    on_existing: str = "replace"

    async def _run(self, command: str, verb: str, name: str, file: str, path: Path | None) -> None:
        assert command
        self.before(verb)
        stored = self.root / name / file
        try:
            if path is None:
                stored.unlink()
            elif verb == "fetch":
                shutil.copyfile(stored, path)
            elif stored.exists() and self.on_existing == "refuse":
                raise CtlError(f"{name}/{file} exists")
            elif (
                not stored.exists()
                or self.on_existing == "replace"
                or (self.on_existing == "skip same size" and stored.stat().st_size != path.stat().st_size)
            ):
                stored.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, stored)
        except FileNotFoundError:
            raise CtlError(f"cannot {verb} {name}/{file}") from None


def data_at(second: int) -> bytes:
    return bytes(each % 251 for each in range(second))


def shard_file(file: str, offset: int, stream: str = STREAM) -> ShardFile:
    digest = hashlib.sha256(data_at(offset)).hexdigest()
    return ShardFile(
        file, "node", "0-16383", "node", "", "primary", "", stream, offset, 11, offset, digest,
        0, 0, 0, {}, 0, 0, {},
    )  # fmt: skip


def checkpoint(second: int, gap: str = "") -> Checkpoint:
    return Checkpoint(1000 * second, 1, (ShardState("node", Position(STREAM, second), "0-16383"),), gap)


def now(writer: ArchiveWriter) -> int:
    checkpoint_s = writer.last_checkpoint.time_ms // 1000 if writer.last_checkpoint else 0
    return max(checkpoint_s, writer.lineage.end_of(STREAM) or 0)


async def advance(writer: ArchiveWriter, seconds: int = 1) -> None:
    for second in range(now(writer), now(writer) + seconds):
        writer.append(Chunk(Position(STREAM, second), bytes([second % 251])))
        writer.append(checkpoint(second + 1))
    await writer.flush()


async def resync(writer: ArchiveWriter) -> None:
    """Leaves a gap of one second."""
    second, path = now(writer) + 2, writer.new_resync_path()
    path.write_bytes(data_at(second))
    writer.append(Resync(shard_file(path.name, second)))
    writer.append(checkpoint(second, "the backlog was too short"))
    await writer.flush()


def backup_at(second: int) -> str:
    return name_at(1000 * second, ())


def save_backup(folder: Path, second: int) -> SavedBackup:
    shard = shard_file("shard-00.rdb", second)
    manifest = Manifest("", 1000 * second, 0, 0, "", 0, (shard,), nodes=("node",), number=second)
    with new_directory(folder / backup_at(second)) as (directory, commit):
        (directory / shard.file).write_bytes(data_at(second))
        commit(manifest)
    return SavedBackup(backup_at(second), manifest)


async def back_up(writer: ArchiveWriter, folder: Path, store: ObjectStore = NO_STORE) -> None:
    """Takes one second, and adds a starting point."""
    segment = await writer.seal()
    await advance(writer)
    saved = save_backup(folder, now(writer))
    point = StartingPoint(saved.name, segment, 1000 * now(writer))
    await writer.add_starting_point(point, Lineage(saved.manifest.shards))
    if store.store:
        await store.put(folder / saved.name, saved.manifest)
        write_record(folder / saved.name, BackupStatus(stored=True))
        drop_files(folder, saved)


async def restorable(folder: Path, store: ObjectStore = NO_STORE, *, damaged: bool = False) -> list[int]:
    """Restores every second in the index, and checks its data. With `damaged`, skips refused ones."""
    restored = []
    async with open_archive(folder, store) as archive:
        for period in archive.index.periods:
            for second in range(period.first_ms // 1000, period.last_ms // 1000 + 1):
                try:
                    assert await restore(archive, second) == data_at(second)
                    restored.append(second)
                except BackupError:
                    if not damaged:
                        raise
    return restored


async def restore(archive: Archive, second: int) -> bytes:
    point = starting_point_for(archive.index, 1000 * second, 0)
    lineage, chunks = Lineage((await archive.manifest(point)).shards), {}
    async for record in archive.records(point):
        lineage.add(record)
        if isinstance(record, Chunk):
            assert record.start.offset not in chunks
            chunks[record.start.offset] = record.data
        elif isinstance(record, Checkpoint) and record.time_ms == 1000 * second:
            path = lineage.path_to(record.shards[0].position)
            assert path is not None
            base = (await archive.base_file(point, path.base)).read_bytes()
            return base + b"".join(chunks[each] for each in range(path.base.offset, second))
    raise AssertionError(f"no checkpoint at {second} s")
