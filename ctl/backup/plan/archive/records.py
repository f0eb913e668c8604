"""The records of an archive: one log with the replication streams of all primaries.

A stream is named by its replication ID, and its bytes are stored as they arrive. They carry no time, and the
order of arrival says nothing about the order across shards. So time comes from checkpoints: several times a
second, ctl asks every primary for its offset and its slots. A restore replays each stream up to a checkpoint.
"""

from dataclasses import dataclass

from ctl.backup.plan.backup import Settings, ShardFile


@dataclass(frozen=True, slots=True)
class Position:
    """The state of a shard after the first `offset` bytes of a stream."""

    replication_id: str
    offset: int


@dataclass(frozen=True, slots=True)
class Chunk:
    """The bytes that follow `start`. They may begin and end inside a command."""

    start: Position
    data: bytes


@dataclass(frozen=True, slots=True)
class Branch:
    """A stream that continues another, after a failover or a restart. The parent may have further bytes,
    which that event has lost.
    """

    replication_id: str
    parent: Position


@dataclass(frozen=True, slots=True)
class Resync:
    """A snapshot in the archive, of a primary whose stream could not be continued."""

    shard: ShardFile


@dataclass(frozen=True, slots=True)
class ShardState:
    """What a primary reported of itself at one instant. Slots are written as in a manifest.

    `importing` are the slots that it was receiving key by key.
    """

    node_id: str
    position: Position
    slots: str
    importing: str = ""
    has_unsharded: bool = False


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A moment that can be restored. The log holds all bytes up to its positions before this record.

    Every state was read during the `within_ms` before `time_ms`, a Unix time that only increases. Each slot
    has exactly one owner, and a node that imports a slot was read after its owner: so a moving key may be on
    both nodes, but never on neither. A node that both sends and receives keys therefore has two states. `gap`
    says why the time since the previous checkpoint cannot be restored, and is empty if it can.
    """

    time_ms: int
    within_ms: int
    shards: tuple[ShardState, ...]
    gap: str = ""


type Record = Chunk | Branch | Resync | Checkpoint | Settings
