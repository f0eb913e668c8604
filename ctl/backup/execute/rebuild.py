"""Rebuilds the data of a past moment from an archive, as RDB files for an ordinary restore.

    read the log: the checkpoint, and each shard's path to it → read it again: one AOF for each shard
    → replay the shards one at a time → count the keys

All this happens on this machine, before anything is written to the cluster.
"""

import shutil
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.archive.history import flushes
from ctl.backup.execute.archive.reader import Archive
from ctl.backup.execute.filters import matching
from ctl.backup.execute.restore.changes import ChangeFile
from ctl.backup.execute.restore.memory import loaded_bytes
from ctl.backup.execute.restore.replay import ReplayNode, replay_node
from ctl.backup.execute.restore.run import keys_in
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.archive.flushes import Flush
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.lineage import Lineage, ReplayPath
from ctl.backup.plan.archive.moment import (
    NEARBY_FLUSHES_MS,
    Moment,
    clock_notes,
    moment_at,
    moment_before,
    open_slots,
    skew_notes,
)
from ctl.backup.plan.archive.records import Checkpoint, Chunk, ShardState
from ctl.backup.plan.archive.times import TimeRange, restorable_range
from ctl.backup.plan.backup import (
    ARCHIVED_UNTIL,
    COMPRESSION,
    REPLAY_SETTINGS,
    UNSHARDED,
    BackupError,
    Keys,
    Manifest,
    OwnedKeyFilter,
    Settings,
    TransferProgress,
)
from ctl.backup.plan.restore import RestoreSource, SourceFile
from ctl.backup.plan.selection import KeySelection
from ctl.backup.plan.stream import check_commands
from ctl.core.execute.keys.rdb import kind_in
from ctl.core.plan.engines import HIDES_VECTORS, is_since
from ctl.core.plan.optional_types import command_for
from ctl.errors import CtlError
from ctl.snapshot import slots_of
from ctl.text import count, name_of
from node.base.free_memory import free_bytes
from node.formats.batches.keys import positions

UNKNOWN_COMMAND = (
    "Nothing was written. If the nodes had a module or a renamed command, add --loadmodule PATH or "
    "--rename-command NAME NEW."
)
OTHER_TMPDIR = "Nothing was written. Set TMPDIR to a folder with more room."


@dataclass(frozen=True, slots=True)
class ReplayOptions:
    """The archived cluster's loadmodule directives, and its commands' names by lower-case new name."""

    modules: tuple[str, ...]
    original_names: Mapping[bytes, bytes]


@dataclass(frozen=True, slots=True)
class Rebuilder:
    """Writes its files into `scratch`, a folder in TMPDIR. The methods raise CtlError."""

    archive: Archive
    point: StartingPoint
    scratch: Path
    options: ReplayOptions
    selection: KeySelection
    on_progress: Callable[[TransferProgress], None]

    async def at(self, time_ms: int) -> RestoreSource:
        lineage, settings, checkpoint, next_ms = await self._read_log(time_ms)
        notes = clock_notes(self.archive.index, time_ms, checkpoint, next_ms)
        notes += tuple(skew_notes(await self.archive.manifest(self.point)))
        return await self._rebuild(moment_at(checkpoint, notes), lineage, settings)

    async def before(self, flush: Flush, now_ms: int, *, only_flushed: bool) -> RestoreSource:
        lineage, settings, *_ = await self._read_log(flush.after_ms)
        until_ms = min(flush.before_ms + NEARBY_FLUSHES_MS, restorable_range(self.archive.index)[1])
        around = TimeRange(flush.before_ms - NEARBY_FLUSHES_MS, until_ms)
        nearby: list[Flush] = []
        with suppress(BackupError):  # damage elsewhere in the log does not affect this restore
            nearby = [each async for each in flushes(self.archive, around, self.options.original_names)]
        moment = moment_before(flush, nearby, now_ms, only_flushed=only_flushed)
        return await self._rebuild(moment, lineage, settings)

    async def _rebuild(self, moment: Moment, lineage: Lineage, settings: Settings) -> RestoreSource:
        manifest = await self.archive.manifest(self.point)
        paths = [_path_to(lineage, shard) for shard in moment.shards]
        has_unsharded = any(shard.has_unsharded for shard in moment.shards)
        _require_room(paths, self.scratch)
        try:
            changes = await self._write_changes(paths)
            snapshots = await self._replay_all(changes, manifest, has_unsharded)
            size_bytes = sum(snapshot.stat().st_size for snapshot in snapshots)
            files, keys = await TransferMeter(self.on_progress, "counting", size_bytes).in_thread(
                partial(_select_keys, moment, snapshots, has_unsharded)
            )
            inexact = await TransferMeter(self.on_progress, "checking types").in_thread(
                partial(_inexact_vectors, paths, files, self.selection)
            )
        except OSError as error:
            raise CtlError(
                f"cannot write to {self.scratch.parent}: {error.strerror}", OTHER_TMPDIR
            ) from error
        commands = count(sum(each.commands.total() for each in changes), "command")
        origin = f"{count(keys.total(), 'key')}, from the backup {self.point.backup} and {commands}"
        return RestoreSource(
            title="restore a point in time",
            lines=(*moment.lines, origin),
            files=files,
            size_bytes=size_bytes,
            databases=frozenset(keys),
            notes=(*moment.notes, *_limitations(paths)),
            nodes=manifest.nodes,
            settings=settings,
            time_ms=moment.time_ms,
            missing=inexact | _inexact_ttls(changes),
        )

    async def _read_log(self, until_ms: int | None) -> tuple[Lineage, Settings, Checkpoint, int]:
        """Reads up to the last checkpoint at or before `until_ms`, or else to the end.

        Also returns the time of the checkpoint that ended the reading.
        """
        manifest = await self.archive.manifest(self.point)
        lineage, settings = Lineage(manifest.shards), Settings.decode(manifest.settings)
        meter, last = TransferMeter(self.on_progress, "checking the archive"), None
        async for record in self.archive.records(self.point):
            lineage.add(record)
            if isinstance(record, Chunk):
                meter.add(len(record.data))
            elif isinstance(record, Settings) and (until_ms is None or record.time_ms <= until_ms):
                settings = record
            elif isinstance(record, Checkpoint):
                if until_ms is None or record.time_ms <= until_ms:
                    last = record
                if last is not None and until_ms is not None and record.time_ms >= until_ms:
                    return lineage, settings, last, record.time_ms
        if last is None or until_ms is not None:
            raise BackupError("the archive is damaged: its log does not cover that time")
        return lineage, settings, last, last.time_ms

    async def _write_changes(self, paths: Sequence[ReplayPath]) -> list[ChangeFile]:
        files: list[ChangeFile] = []
        by_stream: dict[str, set[ChangeFile]] = defaultdict(set)
        for number, path in enumerate(paths):
            TransferMeter(self.on_progress, f"checking snapshot {number + 1} of {len(paths)}").add(0)
            base = await self.archive.base_file(self.point, path.base)
            _require_memory(loaded_bytes(base, path.base.keys, path.base.server))
            file = ChangeFile(
                self.scratch / f"{number}.aof", base, path, self.options.original_names, self.selection
            )
            await trio.to_thread.run_sync(file.begin)
            files.append(file)
            for extent in path.extents:
                by_stream[extent.replication_id].add(file)
        meter = TransferMeter(self.on_progress, "reading changes", sum(map(_changes_bytes, paths)))
        async for record in self.archive.records(self.point):
            if isinstance(record, Chunk):
                meter.add(sum(file.add(record) for file in by_stream[record.start.replication_id]))
            if meter.size_bytes == meter.size_total:
                return files
        raise BackupError("the archive is damaged: its changes are out of order")

    async def _replay_all(
        self, changes: Sequence[ChangeFile], manifest: Manifest, has_unsharded: bool
    ) -> list[Path]:
        extra = [
            ("import-mode", "yes"),  # so that the restore can count the keys that have expired since
            (UNSHARDED, "yes" if has_unsharded else "no"),
            *(("loadmodule", module) for module in self.options.modules),
        ]
        database_count = 1 + max((db for each in changes for db in each.databases), default=0)
        snapshots = []
        async with replay_node(database_count, is_clustered=True, extra=extra) as node:
            commands = sum((each.commands for each in changes), Counter[bytes]())
            check_commands("the archive", commands, node.table, UNKNOWN_COMMAND)
            for number, file in enumerate(changes, 1):
                TransferMeter(self.on_progress, f"replaying shard {number} of {len(changes)}").add(0)
                snapshots.append(await _replay(node, file, manifest))
        return snapshots


async def _replay(node: ReplayNode, file: ChangeFile, manifest: Manifest) -> Path:
    title = f"the shard of {file.shard.source_address}"
    settings = manifest.shards[0].settings | file.shard.settings
    defaults = {name: settings[name] for name in REPLAY_SETTINGS if name in settings}
    result = await node.replay(title, file.aof, defaults | file.shard.memory_settings, file.base)
    for command, why in result.failures.items():
        raise CtlError(
            f"{title} cannot be replayed: {command} failed: {why}",
            "Nothing was written. Choose a time before that command, or after the next backup.",
        )
    return result.snapshot.replace(file.aof.with_suffix(".rdb"))


def _limitations(paths: Sequence[ReplayPath]) -> list[str]:
    """What the replay cannot know about the archived nodes."""
    bases = [path.base for path in paths]
    if any(each.settings.keys() <= {UNSHARDED, COMPRESSION} for each in bases):
        return [
            "The archiver could not read the nodes' settings, so defaults such as bf-error-rate are assumed."
        ]
    if any(each.server.startswith("shoal") and ARCHIVED_UNTIL not in each.settings for each in bases):
        return [
            "The backup is of an earlier release of Shoal, so later changes of search index definitions "
            "may be missing."
        ]
    return []


def _inexact_ttls(changes: Sequence[ChangeFile]) -> dict[str, str]:
    for key in (each.restarted_ttl for each in changes if each.restarted_ttl is not None):
        why = "Redis before 7.0 replicates only the TTL, which has started anew; expired keys may be back"
        return {f"expiry times set since the backup, such as that of {name_of(key)!r}": why}
    return {}


def _inexact_vectors(
    paths: Sequence[ReplayPath],
    files: Sequence[SourceFile],
    selection: KeySelection,
    on_bytes: Callable[[int], None],
) -> dict[str, str]:
    for path, file in zip(paths, files, strict=True):
        if not is_since(path.base.server, HIDES_VECTORS):
            continue
        for keys in keys_in(file, on_bytes):
            heads = [head for head in keys.heads() if command_for(kind_in(head)) == b"vcard"]
            sets = matching(keys.where(keys.with_heads(heads)), selection)
            if sets and selection.target_db(keys.db) is not None:
                return {
                    f"any vectors replaced since the backup, in sets such as {name_of(sets.name(0))!r}": (
                        "Redis does not replicate such a VADD; add them again, or --exclude the vector sets"
                    )
                }
    return {}


def _path_to(lineage: Lineage, shard: ShardState) -> ReplayPath:
    if (path := lineage.path_to(shard.position)) is None:
        raise BackupError(f"the archive is damaged: changes of node {shard.node_id} are missing")
    return path


def _changes_bytes(path: ReplayPath) -> int:
    return sum(extent.end - extent.start for extent in path.extents)


def _require_memory(needed: int) -> None:
    if (free := free_bytes()) is not None and needed > free:
        raise CtlError(
            f"the replay needs about {needed >> 20:,} MB of memory, and {free >> 20:,} MB are free",
            "Nothing was written. Run ctl on a machine that can hold the largest shard.",
        )


def _require_room(paths: Sequence[ReplayPath], scratch: Path) -> None:
    """Raises CtlError unless all files fit into TMPDIR."""
    needed = sum(path.base.size_bytes + _changes_bytes(path) for path in paths)
    if needed > (free := shutil.disk_usage(scratch).free):
        raise CtlError(
            f"the replay needs about {needed >> 20:,} MB in {scratch.parent}, and {free >> 20:,} MB are free",
            OTHER_TMPDIR,
        )


class _ShardKeys(OwnedKeyFilter):
    """A shard's own keys, and those that it has received key by key and that are not `taken` elsewhere."""

    def __init__(
        self,
        shard: ShardState,
        databases: Sequence[int],
        taken: set[tuple[int, bytes]],
        *,
        has_unsharded: bool,
    ) -> None:
        super().__init__(slots_of(shard.slots), has_unsharded=has_unsharded)
        self._importing = OwnedKeyFilter(slots_of(shard.importing), has_unsharded=has_unsharded)
        self._databases = databases
        self._taken = taken

    def mask(self, keys: Keys) -> bytearray:
        mask = super().mask(keys)
        if self._databases and keys.db not in self._databases:
            return bytearray(len(mask))
        for at in positions(self._importing.mask(keys)):
            mask[at] |= (keys.db, keys.name(at)) not in self._taken
        return mask


def _select_keys(
    moment: Moment,
    snapshots: Sequence[Path],
    has_unsharded: bool,
    on_bytes: Callable[[int], None],
) -> tuple[tuple[SourceFile, ...], Counter[int]]:
    """Decides which keys of each file count, and counts them by database.

    If both ends of a move have a key, the owner's is the one that clients saw.
    """
    shards, in_slots = moment.shards, partial(OwnedKeyFilter, has_unsharded=has_unsharded)
    moving = open_slots(shards)
    at_owners: set[tuple[int, bytes]] = set()
    for shard, snapshot in zip(shards, snapshots, strict=True):
        if slots := slots_of(shard.slots) & moving:
            for keys in keys_in(SourceFile(snapshot, in_slots(slots)), lambda _: on_bytes(0)):
                at_owners.update((keys.db, key) for key in keys.names())
    files = tuple(
        SourceFile(snapshot, _ShardKeys(shard, moment.databases, at_owners, has_unsharded=has_unsharded))
        for shard, snapshot in zip(shards, snapshots, strict=True)
    )
    counts = Counter[int]()
    for keys in (each for file in files for each in keys_in(file, on_bytes)):
        counts[keys.db] += len(keys)
    return files, +counts
