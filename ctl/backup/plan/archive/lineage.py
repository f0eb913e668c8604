"""Which snapshot and which bytes lead to a position. The archiver and the restore both ask here.

Streams form trees: a promoted replica's stream branches off its primary's. Any snapshot on the path from a
position to the root will do, if no byte after it is missing. So shards need no identity of their own.
"""

from collections.abc import Iterable
from dataclasses import asdict, dataclass

from ctl.backup.plan.archive.records import Branch, Checkpoint, Chunk, Position, Record, Resync
from ctl.backup.plan.backup import Json, ShardFile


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
        self._extents: dict[str, list[Extent]] = {}

    def add(self, record: Record) -> None:
        match record:
            case Chunk(Position(replication_id, start), data):
                self._extend(replication_id, start, start + len(data))
            case Branch(replication_id, parent):
                self._parents[replication_id] = parent
                self._extend(replication_id, parent.offset, parent.offset)
            case Resync(shard):
                self._bases.append(shard)

    def add_bases(self, bases: Iterable[ShardFile]) -> None:
        self._bases += bases

    def _extend(self, stream: str, start: int, end: int) -> None:
        extents = self._extents.setdefault(stream, [])
        if extents and extents[-1].start <= start <= extents[-1].end:
            last = extents.pop()
            start, end = last.start, max(end, last.end)
        extents.append(Extent(stream, start, end))

    def end_of(self, replication_id: str) -> int | None:
        """The offset at which the log continues a stream; None if it has no Chunk or Branch."""
        return max((each.end for each in self._extents.get(replication_id, ())), default=None)

    def with_ends_of(self, earlier: Lineage) -> Lineage:
        """A copy that also knows where the streams end that only `earlier` mentions."""
        copy = Lineage.from_json(self.to_json())
        for stream in earlier._extents.keys() - self._extents.keys():
            end = max(each.end for each in earlier._extents[stream])
            copy._extend(stream, end, end)
        return copy

    def to_json(self) -> Json:
        return {
            "bases": [asdict(each) for each in self._bases],
            "parents": {stream: asdict(parent) for stream, parent in self._parents.items()},
            "extents": [asdict(each) for extents in self._extents.values() for each in extents],
        }

    @classmethod
    def from_json(cls, document: Json) -> Lineage:
        lineage = cls(ShardFile(**each) for each in document["bases"])
        lineage._parents = {stream: Position(**parent) for stream, parent in document["parents"].items()}
        for each in document["extents"]:
            lineage._extend(each["replication_id"], each["start"], each["end"])
        return lineage

    def reaches(self, checkpoint: Checkpoint) -> bool:
        return all(self.path_to(each.position) is not None for each in checkpoint.shards)

    def path_to(self, position: Position) -> ReplayPath | None:
        """The shortest path; None if bytes or a snapshot are missing."""
        extents: list[Extent] = []
        for _ in range(len(self._parents) + 1):
            stream, end = position.replication_id, position.offset
            held = self._extents.get(stream, ())
            start = min((each.start for each in held if each.start <= end <= each.end), default=end)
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
