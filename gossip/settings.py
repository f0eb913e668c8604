"""The core's settings, and the interface it needs from the node that hosts it."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Protocol

KEEPALIVE_MS = 1_000
"""The shortest period that the kernel allows."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The core's configuration; assign a changed copy to `Core.settings` at run time.

    Fields are named after the directives `cluster-*`, `repl-ping-replica-period` and `port`. An `announce_*`
    of 0 or "" means: announce the real value, and let peers use the address they see. Three fields
    have no directive in Redis: how long a forgotten node is kept out, and whether and how soon refused
    connections make a node suspect (`gossip.bus.detector`).

    A node may have two client ports, one of them for TLS. `port` is the one that nodes announce first, and
    `plain_port` the second (0: none). `tls_first` says which is which, and must be the same on all nodes.
    With `replicates_by_second_port`, replicas connect to the second.

    With `is_durable` (`cache no`), a shard keeps a record whose minimum follows its size. `must_acknowledge`
    fixes how many replicas must have a write before it is answered (`min-replicas-to-acknowledge`).
    With `may_degrade`, writes are answered without those replicas instead of
    being refused (`min-replicas-policy`). With `may_shrink`, a shard's record may list its primary alone.
    """

    node_timeout_ms: int = 15_000
    ping_interval_ms: int = 0
    migration_barrier: int = 1
    allow_replica_migration: bool = True
    require_full_coverage: bool = True
    replica_validity_factor: int = 10
    replica_no_failover: bool = False
    manual_failover_timeout_ms: int = 5_000
    repl_ping_period_ms: int = 10_000

    port: int = 6379
    plain_port: int = 0
    tls_first: bool = False
    replicates_by_second_port: bool = False
    bus_port: int = 16379
    announce_ip: str = ""
    announce_port: int = 0
    announce_plain_port: int = 0
    announce_bus_port: int = 0
    announce_hostname: str = ""
    announce_human_nodename: str = ""
    announce_client_ipv4: str = ""
    announce_client_ipv6: str = ""
    announce_client_port: int = 0
    announce_client_tls_port: int = 0
    availability_zone: str = ""

    is_durable: bool = False
    must_acknowledge: int = 0
    may_degrade: bool = False

    forget_ttl_ms: int = 60_000
    refusals_are_evidence: bool = True
    refusal_window_ms: int = 100

    may_shrink: bool = False
    machine_timeout_ms: int = 1_500

    def replace(self, **changes: int | str | bool) -> Settings:
        """A copy with some fields changed."""
        return replace(self, **changes)  # type: ignore[arg-type]

    @property
    def client_port(self) -> int:
        return self.announce_port or self.port

    @property
    def client_plain_port(self) -> int:
        return self.announce_plain_port or self.plain_port

    @property
    def peer_bus_port(self) -> int:
        return self.announce_bus_port or self.bus_port

    @property
    def handshake_timeout_ms(self) -> int:
        return max(self.node_timeout_ms, 1_000)

    @property
    def heartbeat_ms(self) -> int:
        """A member not heard from for longer is pinged."""
        return self.ping_interval_ms or self.node_timeout_ms // 2

    @property
    def vote_ms(self) -> int:
        """How long a vote may count."""
        return 2 * self.node_timeout_ms

    @property
    def confirming_replicas(self) -> int:
        """How many replicas a write waits for while its shard has no active record."""
        return 0 if self.may_degrade else self.must_acknowledge

    @property
    def minimum_copies(self) -> int:
        """The least minimum for the record of a shard that this node leads; 0 if it needs no record."""
        if self.may_degrade or not (self.is_durable or self.must_acknowledge):
            return 0
        return 1 if self.may_shrink else self.must_acknowledge + 1

    def minimum_of(self, size: int) -> int:
        """The minimum for a shard of this many nodes. The survivor of two writes alone."""
        follows_shard = self.minimum_copies == 1 and not self.may_shrink
        return size // 2 + 1 if follows_shard and size > 2 else self.minimum_copies

    @property
    def rejoin_delay_ms(self) -> int:
        """How long a primary refuses clients after leaving a minority, so that it hears of a failover."""
        return min(max(self.node_timeout_ms, 500), 5_000)


class StreamState(Enum):
    """The state of the replication stream from a replica's current primary."""

    AWAITED = "awaited"  # it never came
    LOST = "lost"
    UP = "up"
    STUCK = "stuck"  # it contained writes that cannot be applied here, so they are known to be missing


class Sockets(Protocol):
    """What the core needs from the kernel to find a dark machine (`gossip.bus.silence`)."""

    def keep_alive(self, link: int) -> None:
        """Has a keepalive sent on an open link whenever it has been silent for KEEPALIVE_MS."""

    def silence_ms(self, link: int) -> int:
        """How long ago an open link last got data or an acknowledgement, less its round-trip time."""


class Host(Protocol):
    """What the core needs to know about the node's data; every method returns immediately."""

    def offset(self) -> int:
        """The replication offset: produced, on a primary; processed, on a replica."""

    def history(self) -> int:
        """The id of the replication history that the offset belongs to; never 0."""

    def data_age_ms(self, now_ms: int) -> int | None:
        """On a replica, how long ago its data last matched its primary's, or the age from a later
        `FollowPrimary`; None if it never matched.
        """

    def has_data(self) -> bool:
        """On a replica, whether it has a data set, however old. False before its first sync, and while a new
        data set is replacing the old one.
        """

    def whole(self) -> str:
        """Whether the node's files hold all that it acknowledges: "always"; an id of the machine's
        current boot, if only until the machine stops; or "" for no.
        """

    def is_whole(self, whole: str) -> bool:
        """Whether our data was loaded from complete files, given what `whole()` said before the restart."""

    def stream(self) -> StreamState:
        """On a replica, the state of its primary's stream."""

    def has_keys(self) -> bool:
        """Whether database 0 holds any key."""

    def count_keys_in_slot(self, slot: int) -> int:
        """How many keys of the slot are here."""

    def data_offset(self) -> int:
        """On a primary, the offset of its last change, or of the start of its history."""

    def acknowledged(self) -> Mapping[str, int]:
        """On a primary, each connected replica's last acknowledged offset; -1 until it has sent one."""

    def replicas_in_step(self) -> int:
        """On a primary, how many replicas have reported the same data as ours."""

    def replicas_attached(self) -> int:
        """On a primary, how many replicas have asked for our stream. Used only after `Core.loaded_files`."""

    def has_waiting_clients(self) -> bool:
        """Whether any client is blocked, or its request is paused."""

    def has_pending_writes(self) -> bool:
        """On a primary, whether writes have yet to run, replies are held, or slots are changing hands."""
