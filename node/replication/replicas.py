"""One replica as its primary sees it, and the collection of all of them.

A replica is a client that asked for the stream. It waits for a snapshot (`WAITING`), receives it
(`LOADING`: changes after the snapshot point are buffered for it), and then receives the stream (`ONLINE`).
After a snapshot with an end mark, the stream starts only with the replica's first acknowledgement:
redis-server looks for the mark at the end of what it has read, so nothing may follow it directly.

Source: https://redis.io/docs/management/replication/; the names of states are those of INFO replication.
"""

from collections.abc import Iterator
from enum import Enum

import trio

from node.client.client import Client
from node.formats.rdb.primitives import RdbDialect
from node.replication.links import Link, Links

REPLICA_VERSION = (9, 0, 0)
"""The Valkey version that Shoal announces to its primary: the first that reads hashes with field expiries.
If such a hash exists, Valkey 9 sends no snapshot to older replicas.
"""
_KNOWS_SETSLOT_SINCE = (8, 0, 0)
_HAS_FIELD_EXPIRY_SINCE = (9, 0, 0)


class ReplicaState(Enum):
    """A replica's state, as INFO replication shows it."""

    GREETING = "none"  # has sent REPLCONF, but not yet asked for the stream
    WAITING = "wait_bgsave"
    LOADING = "send_bulk"
    ONLINE = "online"
    SNAPSHOT_ONLY = "rdb_transmitted"  # wanted only the snapshot, and has it


class Replica(Link):
    """A replica as its primary sees it.

    `ack_offset` is the last acknowledged offset and `ack_ms` its Unix time. `synced_offset` is the offset
    that the replica has on disk, or -1 if it has no append-only file.

    A tool such as an import `is_observer`. It can never take over, so its acknowledgements confirm nothing.
    """

    __slots__ = (
        "_state",
        "acknowledges",
        "address",
        "asked_ms",
        "changed",
        "gone",
        "grants_lease",
        "has_rdb_channel",
        "node_id",
        "port",
        "snapshot_only",
        "understands_eof",
        "understands_psync2",
        "version",
        "wants_functions",
        "wants_keys",
    )

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.address = client.address.rpartition(b":")[0].strip(b"[]")
        self.port = 0
        self.state = ReplicaState.GREETING
        self.understands_eof = False
        self.understands_psync2 = False
        self.grants_lease = False  # by its acknowledgements: see gossip.durable.lease
        self.snapshot_only = False
        self.wants_functions = self.wants_keys = True  # in the snapshot
        self.has_rdb_channel = False  # it is Redis 8.0 or later
        self.version: tuple[int, ...] = ()  # sent by Valkey since 8.0; Redis does not send one
        self.node_id = b""  # cluster node id; sent by replicas whose primary may tell them to take over
        self.acknowledges = True  # False after SYNC, which is older than acknowledgements
        self.asked_ms = 0
        self.gone = False
        self.changed = trio.Event()  # set when its output has drained, or it has disconnected

    @property
    def name(self) -> str:
        """The replica's name in log lines."""
        if self.port:
            return f"{self.address.decode()}:{self.port}"
        return f"client id #{self.client.id}"

    @property
    def knows_setslot(self) -> bool:
        """Whether the replica accepts CLUSTER SETSLOT from its primary."""
        return self.version >= _KNOWS_SETSLOT_SINCE

    @property
    def dialect(self) -> RdbDialect:
        """The format that the replica reads. Shoal reads all formats, and announces `REPLICA_VERSION`."""
        if self.has_rdb_channel or self.version == REPLICA_VERSION:
            return RdbDialect.REDIS
        return RdbDialect.VALKEY if self.version >= _HAS_FIELD_EXPIRY_SINCE else RdbDialect.REDIS_7

    @property
    def state(self) -> ReplicaState:
        return self._state

    @state.setter
    def state(self, state: ReplicaState) -> None:
        self._state, self.is_online = state, state is ReplicaState.ONLINE

    def lag_s(self, now_ms: int) -> int:
        """Seconds since the last acknowledgement; 0 unless the replica is online."""
        return max(0, now_ms - self.ack_ms) // 1000 if self.is_online else 0

    def unsent_bytes(self) -> int:
        """The part of the stream that waits for this replica."""
        return self.client.behind_bytes + (self.client.output_bytes() if self.is_online else 0)

    def leave(self) -> None:
        """Marks the replica as disconnected."""
        self.gone = True
        self.changed.set()

    async def drained(self, deadline_s: float) -> bool:
        """Waits until the socket has accepted all output, or the replica is gone; False on a timeout."""
        if self.gone or not self.client.output_bytes():
            return True
        self.changed = trio.Event()
        self.client.when_sent(self.changed.set)
        with trio.move_on_at(deadline_s):
            await self.changed.wait()
        return self.changed.is_set()


class Replicas(Links):
    """All replicas in order of arrival, including clients that have only sent REPLCONF so far."""

    def __iter__(self) -> Iterator[Replica]:
        return iter(self.present())

    def present(self) -> list[Replica]:
        """The replicas that have asked for the stream."""
        return (
            [r for r in self.all if r.is_online or r.state is not ReplicaState.GREETING] if self.all else []
        )

    def __len__(self) -> int:
        return sum(r.state is not ReplicaState.GREETING for r in self.all)

    def of(self, client: Client) -> Replica:
        """The client's record, created if needed. This does not make the client a replica."""
        replica = self.find(client)
        if replica is None:
            self.all.append(replica := Replica(client))
        return replica

    def find(self, client: Client) -> Replica | None:
        return next((replica for replica in self.all if replica.client is client), None)

    def remove(self, client: Client) -> Replica | None:
        """Forgets a client; returns the replica it was, if it was one."""
        replica = self.find(client)
        if replica is None:
            return None
        self.all.remove(replica)
        replica.leave()
        return replica if replica.state is not ReplicaState.GREETING else None

    def online(self) -> list[Replica]:
        """Returns the online replicas, except observers."""
        return [r for r in self if r.state is ReplicaState.ONLINE and not r.is_observer]

    def notify(self) -> None:
        """Calls `on_ack`."""
        for callback in tuple(self.on_ack):
            callback()

    def waiting(self) -> list[Replica]:
        return [r for r in self if r.state is ReplicaState.WAITING]
