"""`Member`, what one node knows of another, and `Link`, a bus connection between them.

Two nodes have up to two links. We open the outbound link; it carries our requests (PING, MEET, AUTH REQUEST)
and their answers. The peer opens the inbound link, and we use it only to answer. So each side monitors the
other through its own outbound link.

Roles. A member is a primary, a replica, or (in a handshake, or known from gossip only) neither yet. `primary`
of a replica is None when it follows a node we do not know. A primary's `replicas` mirrors that relation.
Only `gossip.state.ClusterState` changes roles and slots, so both ends always agree.

Health. `pfail` is our own suspicion, `failed` the verdict of a majority of voters; never both at once.

All times are Unix milliseconds, 0 for "never" or "none".
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from gossip.messages import Dialect, Extensions, Header, MessageFlag, NodeFlag, NodeId
from gossip.slots import SlotSet

LinkId = int
NO_SLOTS = SlotSet()
SILENT_PONGS = 3
LINEAGE_MAX = (1 << 24) - 1


def lineage_from(seed: int) -> int:
    """A lineage that fits the header; 0 for the run id 0 of Redis and Valkey."""
    return seed and seed % LINEAGE_MAX + 1


class RequiredOffset(NamedTuple):
    """A replica below `offset` is behind the primary's process `run` (`gossip.elections.lag`)."""

    run: int
    offset: int


@dataclass(eq=False, repr=False, slots=True)
class Link:
    """One bus connection.

    `member` is None on an inbound link until the peer has identified itself. `unanswered` counts the PINGs
    and MEETs on an outbound link that still await a PONG; a link keeps order, so the count shows which PING a
    PONG answers. `run` is the peer's run id (0: it sends none), set once the peer has spoken for `member`.
    `stranger` is the last header on a link without a member. Its sender may become a member through another
    link, and then send light messages here, which name no sender.
    """

    id: LinkId
    inbound: bool
    created_ms: int
    member: Member | None = None
    peer_ip: str = ""
    local_ip: str = ""
    is_open: bool = False
    unanswered: int = 0
    run: int | None = None
    stranger: Header | None = None
    is_kept_alive: bool = False

    @property
    def dialect(self) -> int:
        """Which extensions the peer may be sent. A stranger to us may already count us as a member."""
        if self.member is not None:
            return self.member.dialect
        if self.stranger is None or not self.stranger.message_flags & MessageFlag.EXT_DATA:
            return Dialect.NONE
        return _dialect_of(self.stranger.flags)


@dataclass(eq=False, repr=False, slots=True)
class Member:
    """A node of the cluster as seen from here (`myself` is set for this node).

    `port` is the first client port and `plain_port` the second (0: none): see `gossip.settings`. During a
    `handshake`, `node_id` is a random placeholder for the peer's real id. Clients are given `client_ipv4` and
    `client_ipv6` instead of `ip` ("": not announced), and `client_port` and `client_tls_port` instead of the
    ports (0: not announced).
    """

    node_id: NodeId
    ip: str = ""
    port: int = 0
    bus_port: int = 0
    plain_port: int = 0
    hostname: str = ""
    human_nodename: str = ""
    shard_id: str = ""
    availability_zone: str = ""
    client_ipv4: str = ""
    client_ipv6: str = ""
    client_port: int = 0
    client_tls_port: int = 0
    created_ms: int = 0

    myself: bool = False
    is_primary: bool = False
    is_replica: bool = False
    pfail: bool = False
    failed: bool = False
    handshake: bool = False
    no_address: bool = False
    wants_meet: bool = False
    migrate_to: bool = False
    no_failover: bool = False
    extensions: bool = False
    own_flags: int = 0  # the flags in its last header; 0: no header on this link yet
    said: Extensions | None = None  # from its last heartbeat that had extensions
    says_ok: bool = False  # the cluster state that it reports
    unproven: bool = False  # this and the next are as in its last header: `gossip.elections.succession`
    doubts: bool = False
    lineage: int | None = None  # see `gossip.elections.failover`; None unless its last header was a primary's
    secret: str = field(default="", repr=False)  # Redis nodes authenticate to each other with it
    alone: bool = False  # it reports that it cannot reach a majority

    primary: Member | None = field(default=None, repr=False)
    replicas: list[Member] = field(default_factory=list, repr=False)
    slots: SlotSet = NO_SLOTS
    config_epoch: int = 0

    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    data_received_ms: int = 0
    failed_ms: int = 0
    refused_since_ms: int = 0
    refused_ms: int = 0
    reached: bool = False
    queued: bool = False  # our first connection to it waits for its turn
    newcomer: bool = False  # we met it by a handshake, and have not told it of all members yet
    voted_ms: int = 0
    voted_for: NodeId = ""
    voted_epoch: int = 0
    orphaned_ms: int = 0
    offset: int = 0
    offset_ms: int = 0
    is_durable: bool = False
    required: RequiredOffset | None = None  # by this primary
    warned_of: RequiredOffset | None = None  # what we have told this candidate that it lacks
    silent_pongs: int = 0
    failure_reports: dict[NodeId, int] = field(default_factory=dict, repr=False)

    lines: tuple[object, str, str] = (None, "", "")  # what nodes.conf last said of it: `gossip.nodes_conf`

    link: Link | None = field(default=None, repr=False)
    inbound_link: Link | None = field(default=None, repr=False)

    named_vote: bool | None = None  # whether the voter set gives it a vote; None: its slots decide
    keeps_records: bool | None = None  # whether it supports `gossip.durable`; None until it has spoken
    voters_tag: int = 0  # the stage of the voter set in its last header
    heartbeat_tag: int = 0  # and in its last heartbeat

    searches: bool = False  # whether it takes part in `gossip.bus.silence`
    acknowledged_ms: int = 0  # when its machine was last known to answer (`gossip.bus.silence`)
    is_silent: bool = False  # whether a search finds no sign of its machine
    dark_ms: int = 0  # when that made us suspect it

    @property
    def unreachable(self) -> bool:
        """Suspected by us or declared failed by the majority."""
        return self.pfail or self.failed

    @property
    def is_dark(self) -> bool:
        return self.dark_ms > self.data_received_ms

    @property
    def run(self) -> int | None:
        """The run id of the process that has accepted us at the member's address; None if none has."""
        return None if self.link is None else self.link.run

    @property
    def contests(self) -> bool:
        """Whether this node doubts its primary, and has had its answer (`gossip.elections.succession`)."""
        return self.doubts and self.primary is not None and self.primary.run is not None

    @property
    def owns_slots(self) -> bool:
        return self.is_primary and bool(self.slots)

    @property
    def votes(self) -> bool:
        """Whether it counts in a majority."""
        return self.is_primary and bool(self.slots) if self.named_vote is None else self.named_vote

    @property
    def flags(self) -> int:
        """The member's role and health as wire flags."""
        flags = 1024 if self.extensions else 0  # tests are quicker than arithmetic on booleans
        if self.is_primary:
            flags += 1
        if self.is_replica:
            flags += 2
        if self.pfail:
            flags += 4
        if self.failed:
            flags += 8
        if self.myself:
            flags += 16
        if self.handshake:
            flags += 32
        if self.no_address:
            flags += 64
        if self.wants_meet:
            flags += 128
        if self.migrate_to:
            flags += 256
        if self.no_failover:
            flags += 512
        return flags

    def requires_more(self, offset: int) -> bool:
        """Whether a replica at this offset is behind this primary."""
        return self.required is not None and offset < self.required.offset

    def port_of(self, *, second: bool) -> int:
        """The first or second client port; falls back to the first if no second is known."""
        return self.plain_port if second and self.plain_port else self.port

    @property
    def tells_clients(self) -> bool:
        """Whether it announces anything meant only for clients: addresses, ports or a zone."""
        return bool(
            self.client_ipv4
            or self.client_ipv6
            or self.client_port
            or self.client_tls_port
            or self.availability_zone
        )

    @property
    def dialect(self) -> int:
        """Which extensions the member may be sent. Other extensions would fill its log with warnings, and
        Redis 8 would mistake a client address for the secret (`gossip.wire`).

        A peer of 7.2 or later answers our PINGs with its shard id; after three PONGs without one, we treat
        the peer as older.
        """
        if not self.extensions:
            return Dialect.NONE
        if self.silent_pongs >= SILENT_PONGS:
            return Dialect.REDIS_7_0
        return _dialect_of(self.own_flags)

    @property
    def label(self) -> str:
        """Id and human name as log lines show them."""
        return f"{self.node_id} ({self.human_nodename})"


def _dialect_of(own_flags: int) -> int:
    """Infer a peer's dialect from its flags. Valkey 9 sets the extensions flag in its own header flags."""
    if not own_flags & NodeFlag.LIGHT_PUBLISH_SUPPORTED:
        return Dialect.REDIS_7_2
    return Dialect.VALKEY_9 if own_flags & NodeFlag.EXTENSIONS_SUPPORTED else Dialect.VALKEY_8


def same_shard(one: Member, other: Member) -> bool:
    """Whether the two are the same member or belong to the same shard."""
    if one is other or one.primary is other or other.primary is one:
        return True
    return bool(one.shard_id) and one.shard_id == other.shard_id
