"""Commands of an archive's log, with their shards and the checkpoints around them."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ctl.backup.plan.archive.records import Branch, Checkpoint, Position, Record, Resync, ShardState
from ctl.backup.plan.backup import ShardFile
from ctl.backup.plan.stream import FLUSHING, SLOT_DELETING, Argv

KEYLESS = FLUSHING | SLOT_DELETING | {b"swapdb"}
"""The commands that can change or move a key without naming it."""


class LoggedCommand(NamedTuple):
    """`start` is the position before the command, or before its transaction. `name` is in lower case.

    Long values in `argv` are cut. Until a stream's first SELECT, `db` is the snapshot that records it.
    """

    shard: str
    start: Position
    db: int | ShardFile
    name: bytes
    argv: Argv
    in_transaction: bool
    is_lost: bool


class StreamMap:
    """Where each stream can be parsed from, and which streams have replaced which."""

    def __init__(self, bases: Iterable[ShardFile]) -> None:
        self.bases: dict[str, list[ShardFile]] = defaultdict(list)
        self.parents: dict[str, Position] = {}
        self.lost_from: dict[str, int] = {}
        self._shards: dict[str, str] = {}
        self._current: set[str] = set()
        for base in bases:
            self.add(Resync(base))

    def add(self, record: Record) -> None:
        if isinstance(record, Resync):
            self.bases[record.shard.replication_id].append(record.shard)
        elif isinstance(record, Branch):
            self.parents[record.replication_id] = record.parent
        elif isinstance(record, Checkpoint):
            current = {each.position.replication_id for each in record.shards}
            for stream in current - self._current:
                self._link(stream, self._current - current)
            self._current = current

    def finish(self) -> None:
        """Assigns the streams of failovers after the last checkpoint to their shards."""
        for stream in self.parents.keys() - self._shards.keys() - self._current:
            for parent in self.ancestors(stream):
                if parent.replication_id in self._current:
                    self._shards.setdefault(stream, self.shard_of(parent.replication_id))

    def _link(self, stream: str, ended: set[str]) -> None:
        # A branch alone is not a failover: a replica may also leave to form a new shard.
        path = []
        for parent in self.ancestors(stream):
            path.append(parent)
            if parent.replication_id in ended:
                shard = self._shards[stream] = self.shard_of(parent.replication_id)
                for each in path:
                    self._shards[each.replication_id] = shard
                    self.lost_from[each.replication_id] = each.offset
                return

    def ancestors(self, stream: str) -> Iterator[Position]:
        for _ in self.parents:
            if (parent := self.parents.get(stream)) is None:
                return
            yield parent
            stream = parent.replication_id

    def shard_of(self, stream: str) -> str:
        """A name that is the same before and after a failover."""
        return self._shards.get(stream, stream)

    def states(self, checkpoint: Checkpoint) -> list[tuple[str, ShardState]]:
        return [(self.shard_of(each.position.replication_id), each) for each in checkpoint.shards]


@dataclass(frozen=True, slots=True)
class Interval:
    """The commands between two restorable checkpoints, in order within each shard.

    `after` is None at the end of the log, and if too many commands were waiting for it. `has_gap` is then
    true as well, since the owners of slots are not known throughout.
    """

    before: Checkpoint
    after: Checkpoint | None
    has_gap: bool
    commands: Sequence[LoggedCommand]
    streams: StreamMap

    @property
    def after_ms(self) -> int | None:
        return self.after.time_ms if self.after else None
