"""A snapshot of a primary, its replicas, and the sentinels that watch them.

The servers are modelled as a cluster of one shard: the primary named by the sentinels owns all slots, ids are
addresses, and a server that a sentinel flags as down is flagged as failed. All code written for a
`ClusterSnapshot` (findings on replication, the doctor, drills, tables) therefore works for these servers too.

Pure data, built by `ctl.sentinel.execute.gather` from replies. Source of the fields: SENTINEL MASTER,
REPLICAS and SENTINELS, and the page of INFO.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from ctl.snapshot import SENTINEL, Address, ClockOffset, ClusterSnapshot, Expected, Member, NodeLine, NodeView
from gossip.slots import SlotSet

Fields = Mapping[str, str]


def address_of(fields: Fields) -> Address:
    """An instance's address, as a sentinel reports it."""
    return Address(fields["ip"], int(fields["port"]))


def peer_address(peer: Fields) -> Address:
    """The address of a sentinel, as another one reports it."""
    return address_of(peer).expecting(Expected("sentinel", peer["runid"]) if peer.get("runid") else None)


def flags_of(fields: Fields) -> frozenset[str]:
    return frozenset(fields.get("flags", "").split(","))


@dataclass(frozen=True, slots=True)
class SentinelView:
    """What one sentinel reports about the primary. `primary` is empty if it watches no primary of this name.
    `quorum_problem` is the error from CKQUORUM, or empty.
    """

    address: Address
    sentinel_id: str
    info: Fields
    primary: Fields
    replicas: tuple[Fields, ...]
    peers: tuple[Fields, ...]
    quorum_problem: str

    @property
    def config_epoch(self) -> int:
        return int(self.primary.get("config-epoch", "-1"))

    @property
    def in_tilt(self) -> bool:
        return self.info.get("sentinel_tilt") == "1"

    @property
    def fails_over(self) -> bool:
        return "failover_in_progress" in flags_of(self.primary)

    def instances(self) -> Iterable[Fields]:
        """The servers that it watches, the primary first."""
        return (self.primary, *self.replicas) if self.primary else ()


@dataclass(frozen=True)
class SentinelSnapshot:
    """The state of a monitored primary.

    `name` is the sentinels' name for the primary; `silent` maps unreachable sentinels to the reason.
    """

    name: str
    sentinels: tuple[SentinelView, ...]
    silent: Mapping[Address, str]
    servers: ClusterSnapshot

    @cached_property
    def primary(self) -> Member:
        """The server that sentinels send clients to."""
        return next(member for member in self.servers.members if member.line.slots)

    @property
    def replicas(self) -> tuple[Member, ...]:
        return tuple(member for member in self.servers.members if member is not self.primary)

    @property
    def candidates(self) -> tuple[Member, ...]:
        """The replicas that answer, and whose priority allows a promotion."""
        return tuple(
            each for each in self.replicas if each.view and each.view.info.get("slave_priority") != "0"
        )

    @property
    def unsynced(self) -> tuple[Member, ...]:
        """The candidates that have had no link since their start or their last REPLICAOF."""
        return tuple(
            each
            for each in self.candidates
            if each.view and each.view.info.get("master_link_down_since_seconds") == "-1"
        )

    @property
    def quorum(self) -> int:
        """The most common quorum setting; sentinels may differ."""
        quorums = Counter(int(view.primary["quorum"]) for view in self.sentinels if view.primary)
        return quorums.most_common(1)[0][0]

    @property
    def down_after_ms(self) -> int:
        """The longest setting, so every sentinel has noticed a failure after this time."""
        return max(int(view.primary["down-after-milliseconds"]) for view in self.sentinels if view.primary)

    @property
    def sentinel_count(self) -> int:
        """Includes sentinels that did not answer and are known only from their peers."""
        return len(self.sentinels) + len(self.silent)

    @property
    def can_agree(self) -> bool:
        """Whether enough sentinels answer to replace the primary. A sentinel that just went down counts as
        missing here at once, although its peers notice only later.
        """
        answering = len(self.sentinels)
        if answering <= self.sentinel_count // 2 or answering < self.quorum:
            return False
        return not all(view.quorum_problem for view in self.sentinels)


@dataclass(frozen=True)
class DeploymentSnapshot(ClusterSnapshot):
    """Servers and sentinels as members of one snapshot, for changes that apply to all of them.

    A server's id is its address, so another server may have had it before. A sentinel's id never changes.
    """

    watched: SentinelSnapshot = field(kw_only=True)

    @classmethod
    def of(cls, snapshot: SentinelSnapshot) -> DeploymentSnapshot:
        servers = snapshot.servers
        known = {f"{snapshot.name}@{view.sentinel_id}": view.address for view in snapshot.sentinels}
        for peer in (each for view in snapshot.sentinels for each in view.peers if each.get("runid")):
            known.setdefault(f"{snapshot.name}@{peer['runid']}", peer_address(peer))
        lines = [NodeLine(each, at, frozenset((SENTINEL,))) for each, at in known.items()]
        views = [
            NodeView(
                view.address,
                tuple(_own(line) if line.address == view.address else line for line in lines),
                {},
                view.info,
            )
            for view in snapshot.sentinels
        ]
        return cls((*servers.views, *views), {**servers.unreachable, **snapshot.silent}, watched=snapshot)

    @property
    def has_sentinels(self) -> bool:
        return True

    @property
    def without_sentinels(self) -> ClusterSnapshot:
        return self.watched.servers

    @property
    def program(self) -> str:
        return "ctl sentinel"

    @property
    def identities(self) -> frozenset[str]:
        return frozenset(each.node_id for each in self.members if SENTINEL in each.line.flags)


def server_addresses(views: Collection[SentinelView]) -> dict[Address, Address]:
    """Maps the address of each server to one that expects it, unless no sentinel has ever reached it."""
    peers = (peer["runid"] for view in views for peer in view.peers if peer.get("runid"))
    sentinels = frozenset({*peers, *(view.sentinel_id for view in views)})
    found: dict[Address, Address] = {}
    for server in (each for view in views for each in view.instances()):
        address = address_of(server)
        found.setdefault(address, address)
        if server.get("runid"):
            found[address] = address.expecting(Expected("watched", server["runid"], sentinels))
    return found


def primary_address(views: Collection[SentinelView]) -> Address:
    """The primary's address in the newest configuration. At least one sentinel must watch the primary."""
    newest = max((view for view in views if view.primary), key=lambda view: view.config_epoch)
    return server_addresses(views)[address_of(newest.primary)]


@dataclass(frozen=True, slots=True)
class DownServers:
    """Servers that some sentinels consider down, and servers that enough sentinels do."""

    by_some: frozenset[Address] = field(default=frozenset())
    by_enough: frozenset[Address] = field(default=frozenset())

    @classmethod
    def of(cls, views: Iterable[SentinelView]) -> DownServers:
        """Replicas get no quorum, so a replica counts as failed if every sentinel sees it as down."""
        views = [view for view in views if view.primary]
        down = Counter(
            address_of(each) for view in views for each in view.instances() if "s_down" in flags_of(each)
        )
        agreed = {address_of(view.primary) for view in views if "o_down" in flags_of(view.primary)}
        missed = {at for at, count in down.items() if count == len(views)}
        return cls(frozenset(down), frozenset(agreed | missed))


def servers_of(
    infos: Mapping[Address, Fields],
    unreachable: Mapping[Address, str],
    primary: Address,
    suspicion: DownServers,
    between_ms: tuple[int, int] | None = None,
) -> ClusterSnapshot:
    """Describes the servers as a cluster of one shard.

    `infos` has the INFO of each server that answered, and `between_ms` says when. Every view lists all
    servers, as sentinels do.
    """
    lines = {at: _line(at, infos.get(at), primary, suspicion) for at in (*infos, *unreachable)}
    views = tuple(
        NodeView(
            at,
            tuple(_own(line) if other == at else line for other, line in lines.items()),
            {"cluster_state": "ok"},
            info,
            ClockOffset.of(info, *between_ms) if between_ms else None,
        )
        for at, info in sorted(infos.items())
    )
    return ClusterSnapshot(views, dict(unreachable))


def _own(line: NodeLine) -> NodeLine:
    return replace(line, flags=line.flags | {"myself"})


def _line(at: Address, info: Fields | None, primary: Address, suspicion: DownServers) -> NodeLine:
    """Takes the role from the server's own INFO, or from the sentinels if the server did not answer."""
    is_primary = at == primary if info is None else info.get("role") == "master"
    follows = primary
    if info is not None and info.get("master_host"):
        follows = Address(info["master_host"], int(info.get("master_port", "0")))
    flags = {"master" if is_primary or at == primary else "slave"}
    if at in suspicion.by_enough:
        flags.add("fail")
    elif at in suspicion.by_some:
        flags.add("fail?")
    primary_id = None if "master" in flags else str(follows)
    slots = SlotSet.all() if at == primary else SlotSet()
    return NodeLine(str(at), at, frozenset(flags), primary_id=primary_id, slots=slots)
