"""Which snapshot and which bytes lead to a position. The archiver and the restore both ask here.

Streams form trees: a promoted replica's stream branches off its primary's. Any snapshot on the path from a
position to the root will do, if no byte after it is missing. So shards need no identity of their own.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from ctl.backup.plan.archive.records import Branch, Chunk, Position, Record, Resync
from ctl.backup.plan.backup import ShardFile


@dataclass(frozen=True, slots=True)
class Extent:
    """The bytes of a stream from offset `start` up to `end`."""

    replication_id: str
    start: int
    end: int


@dataclass(frozen=True, slots=True)
class ReplayPath:
    """A snapshot, and the bytes to apply to it in order."""

    base: ShardFile
    extents: tuple[Extent, ...]


class Lineage:
    """What a backup's files and the records since then contain."""

    def __init__(self, bases: Iterable[ShardFile] = ()) -> None:
        self._bases = list(bases)
        self._parents: dict[str, Position] = {}
        self._extents: dict[str, list[Extent]] = defaultdict(list)

    def add(self, record: Record) -> None:
        match record:
            case Chunk(Position(replication_id, start), data):
                extents, end = self._extents[replication_id], start + len(data)
                if extents and extents[-1].end == start:
                    start = extents.pop().start
                extents.append(Extent(replication_id, start, end))
            case Branch(replication_id, parent):
                self._parents[replication_id] = parent
            case Resync(shard):
                self._bases.append(shard)

    def path_to(self, position: Position) -> ReplayPath | None:
        """The shortest path; None if bytes or a snapshot are missing."""
        extents: list[Extent] = []
        for _ in range(len(self._parents) + 1):
            stream, end = position.replication_id, position.offset
            start = min(
                (each.start for each in self._extents[stream] if each.start <= end <= each.end), default=end
            )
            bases = [
                each for each in self._bases if each.replication_id == stream and start <= each.offset <= end
            ]
            if bases:
                base = max(bases, key=lambda each: each.offset)
                return ReplayPath(base, (Extent(stream, base.offset, end), *extents))
            parent = self._parents.get(stream)
            if parent is None or not start <= parent.offset <= end:
                break
            extents.insert(0, Extent(stream, parent.offset, end))
            position = parent
        return None
