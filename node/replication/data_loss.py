"""Protects a replica's data from a primary that has restarted with older data, or none.

A supervisor may restart a primary before any failover. Its replicas would copy what it has loaded, and lose
the later writes. So a replica *defends* the data of its shard: from a primary's stream, or from files that
the replica keeps up to date. Without persistence, a leftover snapshot may be of any age. The directive
replica-refuse-empty-primary controls all of this: yes, no, or auto, which means yes in a cluster.

The newer data wins. Before PSYNC the replica states its position (REPLCONF data-position), and the primary
compares that with what it has loaded, or had when it was promoted (`Origin`):

    FOLLOW     the primary's data contains the replica's
    TAKEOVER   the replica is ahead, and the primary is a cluster node that has not served yet
               (`gossip.fencing.data_loss`). The replica stands for election (`gossip.elections.succession`)
    KEEP       neither is so, or the replica may not stand. It keeps its files before a full sync
               (`node.persistence.kept_files`), as it does for a primary that does not know the question

Offsets decide within one history. Every restart and failover begins another, and then data is ahead if it has
a greater offset and was current at a later time. Snapshots record that time, since a new file may have old
data.

A replaced primary defends its data in the same way. Its position is its last change, so PINGs do not count.

An AOF has a position even after a crash (`node.persistence.aof.positions`). But unless it ends with a clean
exit, no replica takes over from it: an operator may have cut it to undo a mistake.

A replica never copies a nearly empty primary, even one that has served or is another server. It keeps its own
data if

- the primary's history is unrelated to ours: it has restarted, and without a file that records its position
  (a FLUSHALL, however it reaches us, is part of the same history), and
- the snapshot has less than a hundredth of the keys held here (clients may already have written some).

A replica that has restarted too may have missed a flush, so it also asks the primary (REPLCONF LOST FILES)
whether that started without any data file, and has had no flush since. The replica then keeps serving its
data, logs the fact, and retries periodically. In a cluster it stands for election, as with CLUSTER FAILOVER
FORCE; the primary becomes its replica and gets the data back.
"""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from node.base.plurals import plural
from node.config.config import Config
from node.config.table import CACHE, CLUSTER_ENABLED, REPLICA_REFUSE_EMPTY_PRIMARY
from node.dataset.database import Database
from node.persistence.snapshot import StreamPosition

NO_HISTORY = b"?"
_FILE_TIME_MS = 2_000  # how inexact a file's time may be
_FEWER_BY = 100


class Advice(Enum):
    """A primary's reply to a replica's position."""

    FOLLOW = b"+FOLLOW"
    TAKEOVER = b"+TAKEOVER"
    KEEP = b"+KEEP"


class DataPosition(NamedTuple):
    """How far a node's data goes. `replid` is NO_HISTORY if that is unknown.

    If it `is_dated`, `at_ms` is when it was last the shard's current data. Otherwise that is when its file
    was written. It is this node's steady time, and is sent as an age, so two nodes' clocks need not agree.
    """

    replid: bytes
    offset: int
    at_ms: int
    is_dated: bool = False

    def encode(self, now_ms: int) -> bytes:
        return b"%b %d %d %d" % (self.replid, self.offset, now_ms - self.at_ms, self.is_dated)

    @classmethod
    def decode(cls, text: bytes, now_ms: int) -> DataPosition:
        """Raises ValueError."""
        replid, offset, age_ms, is_dated = text.split()
        return cls(replid, int(offset), now_ms - int(age_ms), is_dated == b"1")


class Origin(NamedTuple):
    """A primary's data when its term began at `started_ms`: a snapshot, an AOF, a replica's, or none."""

    loaded: DataPosition
    is_snapshot: bool
    started_ms: int
    may_be_cut: bool = False

    def advise(self, replica: DataPosition, replid: bytes) -> Advice:
        """`replid` names the primary's present history."""
        loaded = self.loaded
        if replica.replid == NO_HISTORY:
            is_older = loaded.is_dated and replica.at_ms < loaded.at_ms - _FILE_TIME_MS
            return Advice.FOLLOW if is_older or replica.at_ms > self.started_ms else Advice.KEEP
        if replica.replid == replid:
            return Advice.FOLLOW
        if replica.replid == loaded.replid:
            if replica.offset <= loaded.offset:
                return Advice.FOLLOW
            return Advice.KEEP if self.may_be_cut else Advice.TAKEOVER
        is_earlier = replica.is_dated and loaded.is_dated and replica.at_ms < loaded.at_ms
        if is_earlier and replica.offset <= loaded.offset:
            return Advice.FOLLOW
        # The snapshot may predate a restart, a failover or the first replica. Offsets go on across those.
        is_later = self.is_snapshot and replica.is_dated and replica.at_ms > loaded.at_ms
        return Advice.TAKEOVER if is_later and replica.offset > loaded.offset else Advice.KEEP


class PrimaryLostData(Exception):  # noqa: N818  a condition of the other side, not a mistake
    """The primary has lost its data. The message is worded to follow the primary's address."""

    def __init__(self, keys: int, held: int) -> None:
        super().__init__(
            f"was restarted without its data: it has {plural(keys, 'key')}, so this replica keeps its own "
            f"{held} (replica-refuse-empty-primary)"
        )


def is_data_loss(keys: int, held: int) -> bool:
    """Whether a data set of `keys` keys is nearly empty compared with the `held` keys here."""
    return keys * _FEWER_BY < held


def refuses_data_loss(config: Config) -> bool:
    """Whether replica-refuse-empty-primary is in effect."""
    chosen = config[REPLICA_REFUSE_EMPTY_PRIMARY]
    return chosen == "yes" or (chosen == "auto" and (config[CLUSTER_ENABLED] or not config[CACHE]))


def has_lost_data(config: Config, databases: Sequence[Database], position: StreamPosition | None) -> bool:
    """Whether replicas would refuse this node, which has just loaded its files.

    `position` is where its replication stream continues, or None if it starts a new history.
    """
    return (
        position is None and not any(database.count for database in databases) and refuses_data_loss(config)
    )
