"""Decides what enters the log: a checkpoint only once the latest starting point leads to it.

A new backup is a candidate until a checkpoint can be reached from it alone. It may lack a shard that had no
slots, or have writes that a failover then lost. Such a shard needs a snapshot of its own.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

import trio

from ctl.backup.execute.archive.writer import ArchiveWriter
from ctl.backup.plan.archive.checkpoints import Timeline
from ctl.backup.plan.archive.events import Archiving, OnEvent, Problem
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Branch, Checkpoint, Chunk, Position, Record, Resync
from ctl.backup.plan.archive.times import Gap
from ctl.backup.plan.backup import Manifest, ShardFile

UNFLUSHED_BYTES_MAX = 16 << 20
STALLED_S = 5.0


@dataclass
class _Candidate:
    """`backup` is empty until it has been taken."""

    segment: int
    backup: str = ""
    lineage: Lineage = field(default_factory=Lineage)
    accepted: trio.Event = field(default_factory=trio.Event)


class Recorder:
    """Methods that write raise CtlError if the disk fails."""

    def __init__(self, writer: ArchiveWriter, on_event: OnEvent) -> None:
        self.writer = writer
        self.timeline = Timeline(writer.last_checkpoint)
        self.has_started = False
        self._on_event = on_event
        self._candidate: _Candidate | None = None
        self._snapshot_offsets: dict[str, int] = {}
        self._is_archiving = False
        self._warn_at = trio.current_time() + STALLED_S
        self._flush_due = trio.Event()
        states = writer.last_checkpoint.shards if writer.last_checkpoint else ()
        self._starts = {each.position.replication_id: each.position.offset for each in states}

    # Streams

    def end_of(self, replication_id: str) -> int | None:
        """The offset up to which a stream has been followed, even if it sent nothing."""
        offsets = (self.writer.lineage.end_of(replication_id), self._starts.get(replication_id))
        return max((each for each in offsets if each is not None), default=None)

    def start_stream(self, start: Position, parent: Position | None) -> None:
        self._starts[start.replication_id] = start.offset
        if parent is not None and parent != start:
            self._append(Branch(start.replication_id, parent))

    async def add_chunk(self, chunk: Chunk) -> None:
        """Waits while the disk is behind. The node buffers meanwhile, up to its limit for a replica."""
        self._append(chunk)
        if self.writer.pending_bytes > UNFLUSHED_BYTES_MAX:
            await self.writer.flush()

    def needs_snapshot(self, end: Position) -> bool:
        """Whether no further bytes of the stream can make it restorable."""
        if end.offset < self._snapshot_offsets.get(end.replication_id, 0):
            return False
        lineages = self._lineages()
        return bool(lineages) and lineages[-1].path_to(end) is None

    def add_snapshot(self, shard: ShardFile) -> None:
        self._append(Resync(shard))
        self._note_snapshots([shard])

    def _note_snapshots(self, shards: Iterable[ShardFile]) -> None:
        for each in shards:
            known = self._snapshot_offsets.get(each.replication_id, 0)
            self._snapshot_offsets[each.replication_id] = max(known, each.offset)

    def _append(self, record: Record) -> None:
        self.writer.append(record)
        if self._candidate is not None:
            self._candidate.lineage.add(record)

    # Backups

    async def begin_backup(self) -> None:
        self._candidate = _Candidate(await self.writer.seal())

    async def accept_backup(self, name: str, manifest: Manifest) -> None:
        """Returns when the backup is a starting point."""
        candidate = self._candidate
        assert candidate is not None, "begin_backup() comes first"
        candidate.backup = name
        candidate.lineage.add_bases(manifest.shards)
        self._note_snapshots(manifest.shards)
        await candidate.accepted.wait()

    def _lineages(self) -> list[Lineage]:
        """Those of the latest starting point and of a complete candidate."""
        current = [self.writer.lineage] if self.writer.index.starting_points else []
        return [*current, self._candidate.lineage] if self._candidate and self._candidate.backup else current

    # Checkpoints

    async def log_checkpoints(self, *, skip_idle: bool = True) -> None:
        """Logs the proposed checkpoints whose bytes have arrived."""
        previous = self.timeline.last
        for checkpoint in self.timeline.release(self._is_reachable, skip_idle=skip_idle):
            self._append(checkpoint)
            self._flush_due.set()
            candidate = self._candidate
            if candidate and candidate.backup and candidate.lineage.reaches(checkpoint):
                self._candidate = None
                point = StartingPoint(candidate.backup, candidate.segment, checkpoint.time_ms)
                with trio.CancelScope(shield=True):
                    await self.writer.add_starting_point(point, candidate.lineage)
                candidate.accepted.set()
            self._report(previous, checkpoint)
            previous = checkpoint
        if trio.current_time() > self._warn_at and self._lineages():
            self._is_archiving, self._warn_at = False, trio.current_time() + 60
            reason = self.timeline.obstacle or "the streams are behind"
            self._on_event(Problem(f"the archive is not advancing: {reason}"))

    def _is_reachable(self, checkpoint: Checkpoint) -> bool:
        return any(lineage.reaches(checkpoint) for lineage in self._lineages())

    def _report(self, previous: Checkpoint | None, checkpoint: Checkpoint) -> None:
        self.has_started = True
        if previous and checkpoint.gap:
            self._on_event(Gap(previous.time_ms, checkpoint.time_ms, checkpoint.gap))
        if not self._is_archiving:
            self._on_event(Archiving(checkpoint.time_ms))
        self._is_archiving, self._warn_at = True, trio.current_time() + STALLED_S

    async def flush_forever(self) -> None:
        """A task of its own, so that a slow fsync delays no round."""
        while True:
            with trio.move_on_after(1):
                await self._flush_due.wait()
            self._flush_due = trio.Event()
            await self.writer.flush()
