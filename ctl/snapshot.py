"""A snapshot of a cluster: what each reachable node reports about itself and the others.

Every node has its own view, and views differ while gossip spreads or when something is wrong. A snapshot
therefore keeps all `views` and derives one list of `members` from them. A node's report about itself takes
precedence. For a node that did not answer, the newest report from the others is used (highest config epoch).
`ctl.health.plan.check` deals with views that disagree with that list.

Pure data: built by `ctl.core.execute.read.gather` from replies, read by plans and renderers.
Source of the formats: the pages of CLUSTER NODES, CLUSTER INFO and INFO.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Set, Sized
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Literal, NamedTuple

from ctl.node_names import Identity, matching
from ctl.pin import Answer, Pin
from gossip.node_lines import NodeFields, parse_slots, split_reply
from gossip.slots import SLOT_COUNT, SlotSet, slot_in

SENTINEL = "sentinel"
"""The flag that marks a member as a sentinel."""

OTHER_NODE = "another node answers"
"""How the reason starts if a member is unreachable because its address leads to another node."""

FEW_NODES = 30
"""A cluster with more nodes is large: they join by gossip, and are summarised instead of listed."""
PONG_LATE_MS = 2_000
"""A node that has waited this long for a PONG does not hear the other node."""
LINES_PER_S = 30_000
"""How many lines of CLUSTER NODES a polling loop reads. One poll of N nodes has N * N."""


class Expected(NamedTuple):
    """Who should answer at an address; `ctl.core.execute.connect.identity` checks it.

    `id` is the ID of a `node` or a `sentinel`, the replication ID of a `replica`, or the run ID of a server
    that is `watched` by `sentinels`. The target of a redirection has only the `sender` of that.
    """

    kind: Literal["node", "sentinel", "replica", "watched", "redirected"]
    id: str = ""
    sentinels: frozenset[str] = frozenset()
    sender: Address | None = None


class Address(NamedTuple):
    """Where a node listens for clients.

    An address that ctl has learned also says who is `expected` there, and one that the operator gave
    has a `pin`. Comparisons ignore both.
    """

    host: str
    port: int

    @property
    def expected(self) -> Expected | None:
        return None

    @property
    def pin(self) -> Pin | None:
        return None

    @property
    def is_loopback(self) -> bool:
        return self.host.startswith("127.") or self.host == "::1"

    def expecting(self, expected: Expected | None) -> Address:
        """The same address, at which a `Fleet` accepts only `expected`; with None, anybody."""
        address = _LearnedAddress(*self)
        address.who = expected
        return address

    def of_node(self, node_id: str) -> Address:
        return self.expecting(Expected("node", node_id))

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parses `host:port`, `[v6]:port` or Redis's bare `v6:port`. Raises ValueError."""
        host, colon, port = text.rpartition(":")
        if not colon or not host or not port.isdecimal() or not 0 < int(port) < 65536:
            raise ValueError(f"{text!r} is not an address like 127.0.0.1:7000")
        return cls(host.removeprefix("[").removesuffix("]"), int(port))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class _LearnedAddress(Address):
    who: Expected | None = None

    @property
    def expected(self) -> Expected | None:
        return self.who


class _PinnedAddress(_LearnedAddress):
    shared: Pin

    @property
    def pin(self) -> Pin:
        return self.shared


def pinned(addresses: Collection[Address], pin: Pin | None = None) -> tuple[Address, ...]:
    """The same addresses with one pin. The first look through any of them sets a new one."""
    pin, seeds = pin or Pin(), tuple(_PinnedAddress(*address) for address in addresses)
    for seed, address in zip(seeds, addresses, strict=True):
        seed.shared, seed.who = pin, address.expected
    return seeds


def require_pinned(seeds: Iterable[Address], answers: Iterable[Answer], kind: str = "cluster") -> None:
    """Checks the IDs in the answers against the seeds' pin, if any. Raises OtherClusterError."""
    for seed in seeds:
        if seed.pin:
            seed.pin.require(str(seed), answers, kind)
            return


@dataclass(slots=True)  # frozen instances are slow to create, and N nodes report N * N lines
class NodeLine:
    """One line of CLUSTER NODES: a node as seen by the queried node."""

    node_id: str
    address: Address | None
    flags: frozenset[str]
    bus_port: int = 0
    hostname: str = ""
    primary_id: str | None = None
    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    config_epoch: int = 0
    link_up: bool = True
    slots: SlotSet = field(default_factory=SlotSet)
    migrating: Mapping[int, str] = field(default_factory=dict)
    importing: Mapping[int, str] = field(default_factory=dict)

    @property
    def is_primary(self) -> bool:
        return "master" in self.flags

    @property
    def failed(self) -> bool:
        return "fail" in self.flags

    @property
    def suspected(self) -> bool:
        return "fail?" in self.flags

    @property
    def in_handshake(self) -> bool:
        return "handshake" in self.flags


@dataclass(frozen=True, slots=True)
class LastBackup:
    """The last good backup: taken at `at_s` (Unix seconds), too old after `max_age_s` (0: never)."""

    at_s: int
    age_s: float
    max_age_s: int

    @property
    def too_old(self) -> bool:
        return 0 < self.max_age_s < self.age_s


@dataclass(frozen=True, slots=True)
class VoterSet:
    """The ids of the named voters; none under Redis's rule, where the primaries with slots vote.

    `next` are the voters that an unfinished change leads to; None if there is no such change.
    """

    version: int = 0
    ids: frozenset[str] = frozenset()
    next: frozenset[str] | None = None

    @property
    def is_named(self) -> bool:
        """Whether named voters have a say, if only as the target of a change."""
        return bool(self.ids or self.next)

    def electorates(self, slot_owners: Iterable[str]) -> list[frozenset[str]]:
        """The groups that must each have a majority: one, or two during a change."""
        primaries = frozenset(slot_owners)
        return [ids or primaries for ids in (self.ids, self.next) if ids is not None]


class ClockOffset(NamedTuple):
    """The bounds of how far a node's clock is ahead of ctl's. A slow reply widens them."""

    least_ms: int
    most_ms: int

    @classmethod
    def of(cls, info: Mapping[str, str], asked_ms: int, answered_ms: int) -> ClockOffset | None:
        """None if INFO has no time."""
        if not (time_us := info.get("server_time_usec", "")).isdecimal():
            return None
        return cls(int(time_us) // 1000 - answered_ms, int(time_us) // 1000 - asked_ms)


@dataclass(frozen=True)
class NodeView:
    """One node's replies. `address` is where ctl reached it; `lines` is its CLUSTER NODES.

    `ip` replaces the host of `address` in a MEET, which takes no names.
    """

    address: Address
    lines: tuple[NodeLine, ...]
    cluster_info: Mapping[str, str]
    info: Mapping[str, str]
    clock: ClockOffset | None = field(default=None, compare=False)
    ip: str = ""

    @cached_property
    def ip_address(self) -> Address:
        return Address(self.ip or self.address.host, self.address.port)

    @cached_property
    def myself(self) -> NodeLine:
        return next(line for line in self.lines if "myself" in line.flags)

    @cached_property
    def others(self) -> tuple[NodeLine, ...]:
        return tuple(line for line in self.lines if "myself" not in line.flags)

    def is_unanswered(self, line: NodeLine) -> bool:
        """Whether its link to that node is down or mute. Redis and Valkey count an attempt as a link."""
        now_ms = int(self.info.get("server_time_usec", "0")) // 1000
        return not line.link_up or 0 < line.ping_sent_ms < now_ms - PONG_LATE_MS

    def hears(self, line: NodeLine) -> bool:
        """Whether that node answers it. After a start, Redis and Valkey take seconds to send a first PING."""
        is_deaf = self.cluster_info.get("cluster_stats_messages_received") == "0"
        return not (is_deaf or line.in_handshake or self.is_unanswered(line))

    @property
    def has_joined(self) -> bool:
        """A lone node that starts with old keys claims their slots, but that does not make it a cluster."""
        return bool(self.others) or len(self.myself.slots) == SLOT_COUNT

    @property
    def state_ok(self) -> bool:
        return self.cluster_info.get("cluster_state") == "ok"

    @property
    def copy_of(self) -> str:
        """The address of the live node that this node is a copy of; empty if it is not a copy."""
        return self.info.get("cluster_copy_of", "")

    @property
    def refused_copies(self) -> tuple[tuple[str, Address], ...]:
        """Copies of members that this node recently refused, as (member's id, copy's address)."""
        values = [value for name, value in self.info.items() if name.startswith("cluster_refused_copy")]
        facts = [dict(pair.partition("=")[::2] for pair in value.split(",")) for value in values]
        return tuple((each["id"], Address(each["ip"], int(each["port"]))) for each in facts)

    @property
    def last_backup(self) -> LastBackup | None:
        """The last backup that a schedule reported to this node. The age is by the node's clock."""
        at_s, now_us = self.info.get("last_backup_time", ""), self.info.get("server_time_usec", "")
        if not (at_s.isdecimal() and now_us.isdecimal()):
            return None
        max_age_s = int(self.info.get("last_backup_max_age", "0"))
        return LastBackup(int(at_s), int(now_us) / 1e6 - int(at_s), max_age_s)

    @property
    def unsharded(self) -> range:
        """The numbers of the node's unsharded databases."""
        return range(1, 1 + int(self.info.get("cluster_unsharded_databases", "0")))

    @property
    def has_one_shard(self) -> bool:
        """Whether the node has `cluster-one-shard`."""
        return "cluster_one_shard" in self.info

    @cached_property
    def voter_set(self) -> VoterSet | None:
        """The voters that this node knows; None if it does not support named voters."""
        if "cluster_voters_version" not in self.info:
            return None
        following = self.info.get("cluster_voters_next")
        return VoterSet(
            int(self.info["cluster_voters_version"]),
            _parse_voters(self.info.get("cluster_voters", "")),
            None if following is None else _parse_voters(following),
        )

    @property
    def record_state(self) -> str:
        """Whether its shard's record is `active`, `missing` or `off`; empty if the server keeps none."""
        return self.info.get("cluster_shard_record", "")

    @property
    def wants_record(self) -> bool:
        return self.record_state in ("active", "missing")

    @property
    def is_durable(self) -> bool:
        return self.info.get("durability_mode") == "durable"

    @property
    def is_in_sync(self) -> bool | None:
        """Whether its shard's record vouches for its data; None without a record."""
        return {"0": False, "1": True}.get(self.cluster_info.get("shard_is_in_sync", ""))

    @property
    def in_sync_ids(self) -> frozenset[str]:
        """The nodes that its shard's record lists; none without a record."""
        return frozenset(self.cluster_info.get("shard_in_sync", "").split(",")) - {""}

    @property
    def slow_replica_ids(self) -> frozenset[str]:
        """The replicas that this primary keeps out of its shard's record."""
        return frozenset(self.cluster_info.get("shard_slow_replicas", "").split(",")) - {""}

    @property
    def undecided_slots(self) -> SlotSet:
        """Slots in a handover between durable shards. Until it ends, SCAN and requests for them may wait."""
        return parse_slots(self.cluster_info.get("shard_undecided_slots", "").replace(",", " "))[0]

    @property
    def minimum_copies(self) -> int:
        """How many copies a write needs by its shard's record; 0 without a record."""
        return int(self.cluster_info.get("shard_min_copies", "0"))

    @property
    def data_position(self) -> tuple[int, int] | None:
        """The epoch and offset of its data, which hold across restarts; None without a record."""
        epoch, _, offset = self.cluster_info.get("shard_position", "").partition("/")
        return (int(epoch), int(offset)) if offset else None

    @property
    def election_wait(self) -> str:
        """The node's own sentence on why it is not elected; empty if it waits for nothing."""
        return self.cluster_info.get("election_wait_reason", "")

    @property
    def current_epoch(self) -> int:
        return int(self.cluster_info.get("cluster_current_epoch", "0"))

    @property
    def key_count(self) -> int:
        """Keys of all databases."""
        return sum(keys_by_database(self.info).values())

    @cached_property
    def by_id(self) -> Mapping[str, NodeLine]:
        return {line.node_id: line for line in self.lines}

    def slots_of(self, node_id: str) -> SlotSet:
        """The slots that a node owns in this view."""
        line = self.by_id.get(node_id)
        return line.slots if line else SlotSet()

    def owners(self) -> dict[str, SlotSet]:
        """Slots by the id of the primary that owns them in this view."""
        return {line.node_id: line.slots for line in self.lines if line.slots}


@dataclass(frozen=True, slots=True)
class Member:
    """A node of the cluster: its best known line, and its own view when it answered.

    `reason` says why it did not answer. `failed_by` and `suspected_by` are the ids of the nodes that flag it.
    """

    line: NodeLine
    address: Address | None
    view: NodeView | None
    reason: str
    failed_by: frozenset[str]
    suspected_by: frozenset[str]

    def __hash__(self) -> int:
        return hash(self.line.node_id)

    @property
    def node_id(self) -> str:
        return self.line.node_id

    @property
    def name(self) -> str:
        """What to call it in a sentence: its address, or its id where it has none."""
        return str(self.address) if self.address else self.line.node_id[:8]

    @property
    def host(self) -> str:
        return self.address.host if self.address else ""

    @property
    def identity(self) -> Identity:
        addresses = sorted(self.addresses, key=lambda each: each != self.address)
        return Identity(addresses, self.node_id, self.line.hostname, self.reachable)

    @property
    def addresses(self) -> frozenset[Address]:
        """The member's addresses: the one other nodes know, and the one it answered on."""
        return frozenset(filter(None, (self.address, self.line.address)))

    @property
    def is_primary(self) -> bool:
        return self.line.is_primary

    @property
    def reachable(self) -> bool:
        return self.view is not None

    @property
    def healthy(self) -> bool:
        return self.reachable and not self.failed_by

    @property
    def is_well(self) -> bool:
        """Whether it answers, serves, is suspected by nobody, and is not impaired."""
        serves = self.view is not None and self.view.state_ok and not self.impairment
        return serves and not (self.failed_by or self.suspected_by)

    @property
    def impairment(self) -> str:
        """What keeps a running node from its role: `link down`, `link syncing`, `not in sync` or `refuses
        writes`. Empty if nothing does.
        """
        if self.view is None:
            return ""
        if self.is_primary:
            is_refusing = self.line.slots and self.view.info.get("confirmation_state") == "refusing"
            return "refuses writes" if is_refusing else ""
        if self.link_state != "up":
            return f"link {self.link_state}"
        return "not in sync" if self.view.is_in_sync is False else ""

    @property
    def server(self) -> str:
        """Name and version, as `redis 7.0.15`; empty when it did not answer."""
        return server_name(self.view.info) if self.view else ""

    def slot_of(self, db: int, key: bytes) -> int:
        """The slot in which this member keeps a key of database `db`."""
        return slot_in(db, key, has_unsharded=bool(self.view and self.view.unsharded))

    @property
    def link_state(self) -> str:
        """A replica's link to its primary: `up`, `syncing` or `down`. Empty for a primary, or if unknown."""
        if self.view is None or self.is_primary:
            return ""
        if self.view.info.get("master_link_status") == "up":
            return "up"
        return "syncing" if self.view.info.get("master_sync_in_progress") == "1" else "down"

    @property
    def replication_offset(self) -> int | None:
        """The member's offset in the replication stream, in bytes."""
        if self.view is None:
            return None
        name = "master_repl_offset" if self.is_primary else "slave_repl_offset"
        text = self.view.info.get(name, "")
        return int(text) if text.lstrip("-").isdecimal() else None


@dataclass(frozen=True)
class ClusterSnapshot:
    """The views of all nodes that answered, and the addresses that did not, with the reason."""

    views: tuple[NodeView, ...]
    unreachable: Mapping[Address, str] = field(default_factory=dict)

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """Every node in any view: primaries ordered by first slot, each followed by its replicas."""
        own = {view.myself.node_id: view for view in self.views}
        lines: defaultdict[str, list[tuple[NodeView, NodeLine]]] = defaultdict(list)
        for view in self.views:
            for line in view.lines:
                if not line.in_handshake:
                    lines[line.node_id].append((view, line))
        members = [self._member(own.get(node_id), seen) for node_id, seen in lines.items()]
        return _in_order(members)

    def _member(self, own: NodeView | None, seen: list[tuple[NodeView, NodeLine]]) -> Member:
        best = own.myself if own else max((line for _, line in seen), key=lambda line: line.config_epoch)
        address = own.address if own else best.address
        return Member(
            line=best,
            address=address,
            view=own,
            reason="" if own or address is None else self._why_silent(best.node_id, address),
            failed_by=frozenset(view.myself.node_id for view, line in seen if line.failed),
            suspected_by=frozenset(view.myself.node_id for view, line in seen if line.suspected),
        )

    def _why_silent(self, node_id: str, address: Address) -> str:
        if address in self.unreachable:
            return self.unreachable[address]
        others = (view.myself.node_id for view in self.views if view.address == address)
        return next((other_node(other, node_id) for other in others), "not asked")

    @cached_property
    def primaries(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if member.is_primary)

    @cached_property
    def replicas(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if not member.is_primary)

    @cached_property
    def slot_owners(self) -> tuple[Member, ...]:
        """The primaries that own slots."""
        return tuple(member for member in self.primaries if member.line.slots)

    @cached_property
    def voter_set(self) -> VoterSet:
        """The latest voters that any node knows."""
        known = (view.voter_set for view in self.views if view.voter_set)
        return max(known, key=lambda each: (each.version, each.next is not None), default=VoterSet())

    @property
    def named_voters(self) -> frozenset[str]:
        """The ids of the named voters; empty under Redis's rule."""
        return self.voter_set.ids

    @cached_property
    def electorates(self) -> list[frozenset[str]]:
        """The ids of the voters under either rule; during a change, those before it and those after it."""
        return self.voter_set.electorates(member.node_id for member in self.slot_owners)

    @cached_property
    def voters(self) -> tuple[Member, ...]:
        """The members that vote, under either rule."""
        return tuple(m for m in self.members if any(m.node_id in ids for ids in self.electorates))

    @cached_property
    def witnesses(self) -> tuple[Member, ...]:
        """The voters that hold no data. Only those that answer: a dead one looks like a replaced primary."""
        return tuple(m for m in self.voters if m.reachable and m.is_primary and not m.line.slots)

    def is_majority(self, ids: Iterable[str]) -> bool:
        """Whether these nodes include enough voters to elect a replica."""
        present = frozenset(ids)
        return all(len(voters & present) >= majority_of(voters) for voters in self.electorates)

    @cached_property
    def failed(self) -> tuple[Member, ...]:
        """Members that some node flags as failed. Their recorded role no longer applies."""
        return tuple(member for member in self.members if member.failed_by)

    @cached_property
    def last_backup(self) -> LastBackup | None:
        """The latest backup known to any node; a node that was down may have missed some."""
        backups = [last for view in self.views if (last := view.last_backup)]
        return min(backups, key=lambda last: last.age_s, default=None)

    @cached_property
    def archive_lag_s(self) -> float | None:
        """The lag of the archive of changes, by the node that has the latest report; None without one."""
        lags = [float(lag) for view in self.views if (lag := view.info.get("archive_lag_seconds"))]
        return min(lags, default=None)

    @cached_property
    def unsharded(self) -> range:
        """The numbers of the databases that are unsharded on any node; `check` reports a disagreement."""
        return max((view.unsharded for view in self.views), key=len, default=range(0))

    @property
    def mode(self) -> str:
        """Returns `durable`, `cache` or `partly durable`."""
        durable = [view.is_durable for view in self.views]
        if not any(durable):
            return "cache"
        return "durable" if all(durable) else "partly durable"

    @cached_property
    def is_one_shard(self) -> bool:
        """Whether one primary has all slots, and any node has `cluster-one-shard` to keep them there."""
        owners = sum(bool(member.line.slots) for member in self.primaries)
        return owners == 1 and any(view.has_one_shard for view in self.views)

    @property
    def is_large(self) -> bool:
        return len(self.members) > FEW_NODES

    @property
    def has_sentinels(self) -> bool:
        """Whether this is a primary that sentinels monitor, rather than a cluster."""
        return False

    @property
    def without_sentinels(self) -> ClusterSnapshot:
        return self

    @property
    def program(self) -> str:
        """The command prefix to use in hints."""
        return "ctl cluster"

    @property
    def identities(self) -> frozenset[str]:
        """Ids that identify this deployment: no member of another one has them."""
        return frozenset(self._by_id)

    @cached_property
    def _by_id(self) -> Mapping[str, Member]:
        return {member.node_id: member for member in self.members}

    def member(self, node_id: str) -> Member | None:
        return self._by_id.get(node_id)

    def heard_at(self, node_id: str) -> Set[Address]:
        """The addresses at which other nodes hear this one, except those where ctl has found another."""
        return self._heard_at.get(node_id, frozenset())

    @cached_property
    def _heard_at(self) -> Mapping[str, Set[Address]]:
        found = {view.ip_address: view.myself.node_id for view in self.views}
        heard: defaultdict[str, set[Address]] = defaultdict(set)
        for view in self.views:
            for line in view.others:
                if not line.address or line.address in heard[line.node_id]:
                    continue
                if found.get(line.address, line.node_id) == line.node_id and view.hears(line):
                    heard[line.node_id].add(line.address)
        return heard

    def replicas_of(self, node_id: str) -> tuple[Member, ...]:
        return self._replicas_by_primary.get(node_id, ())

    @cached_property
    def _replicas_by_primary(self) -> Mapping[str | None, tuple[Member, ...]]:
        return _by_primary(self.replicas)

    def find(self, text: str) -> list[Member]:
        """Members that match `text`: an address, a port, a host name, a node id or an id prefix."""
        return matching(text, self.members, lambda member: member.identity)

    @cached_property
    def covered(self) -> SlotSet:
        """Slots that have an owner, reachable or not, according to the members' best known lines."""
        covered = SlotSet()
        for member in self.primaries:
            covered |= member.line.slots
        return covered

    @cached_property
    def uncovered(self) -> SlotSet:
        return SlotSet.all() - self.covered


def other_node(found_id: str, expected_id: str) -> str:
    """The reason why a node is unreachable if another answers at its address."""
    return f"{OTHER_NODE}: {found_id[:8]} instead of {expected_id[:8]}"


def majority_of(voters: Sized) -> int:
    """How many of these voters are a majority."""
    return len(voters) // 2 + 1


def poll_period_s(views: Iterable[NodeView]) -> float:
    """The shortest period at which these views should be fetched again and again."""
    return sum(len(view.lines) for view in views) / LINES_PER_S


def parse_cluster_nodes(text: str) -> tuple[NodeLine, ...]:
    """The lines of CLUSTER NODES. Raises ValueError for text that is not in its format."""
    return tuple(map(_parse_line, split_reply(text)))


def parse_info(text: str) -> dict[str, str]:
    """Fields of INFO or CLUSTER INFO; section headings and blank lines are dropped.

    `maxmemory_policy` is that of the node, even if the connection's database is protected from it.
    """
    parts = [line.partition(":") for line in text.splitlines()]
    info = {name: value for name, colon, value in parts if colon}
    if policy := info.get("maxmemory_unprotected_policy"):
        info["maxmemory_policy"] = policy
    return info


def lasting_keys(info: Mapping[str, str]) -> int:
    """The number of keys without a TTL."""
    counts = (re.match(r"keys=(\d+),expires=(\d+)", text) for text in info.values())
    return sum(int(each[1]) - int(each[2]) for each in counts if each)


def keys_by_database(info: Mapping[str, str]) -> dict[int, int]:
    """Key counts of non-empty databases, from the keyspace lines of INFO (`db0:keys=3,expires=0,…`)."""
    return {
        int(name[2:]): int(value.partition("keys=")[2].partition(",")[0])
        for name, value in info.items()
        if name.startswith("db") and value.startswith("keys=")
    }


def server_name(info: Mapping[str, str]) -> str:
    """A server's name and version from its INFO, such as `redis 7.0.15`."""
    name = info.get("server_name", "redis")
    return f"{name} {info.get(f'{name}_version') or info.get('redis_version', '')}".strip()


def _parse_voters(text: str) -> frozenset[str]:
    return frozenset(text.split(",")) - {"primaries", ""}


def _parse_line(fields: NodeFields) -> NodeLine:
    node_id, where, flags, primary, ping_sent, pong_received, epoch, link, slots = fields
    said = _parse_description(node_id, where, flags, primary, slots)
    return NodeLine(
        node_id=said.node_id,
        address=said.address,
        bus_port=said.bus_port,
        hostname=said.hostname,
        flags=said.flags,
        primary_id=said.primary_id,
        ping_sent_ms=int(ping_sent),
        pong_received_ms=int(pong_received),
        config_epoch=int(epoch),
        link_up=link == "connected",
        slots=said.slots,
        migrating=said.migrating,
        importing=said.importing,
    )


@lru_cache(maxsize=8192)
def _parse_description(node_id: str, where: str, flags: str, primary: str, slot_fields: str) -> NodeLine:
    """The fields that all nodes report alike, so they are parsed and stored once."""
    endpoint, _, hostname = where.partition(",")
    host_port, _, bus_port = endpoint.partition("@")
    slots, migrating, importing = parse_slots(slot_fields)
    flag_set = frozenset(flags.split(","))
    if "slave" in flag_set:
        # Valkey and Shoal replicas mirror their primary's open slots, but only the primary can close them.
        migrating, importing = {}, {}
    has_address = not ("noaddr" in flag_set or host_port.startswith(":"))
    return NodeLine(
        node_id=node_id,
        address=Address.parse(host_port).of_node(node_id) if has_address else None,
        bus_port=int(bus_port or 0),
        hostname=hostname.partition(",")[0],
        flags=flag_set,
        primary_id=None if primary == "-" else primary,
        slots=slots,
        migrating=migrating,
        importing=importing,
    )


def _by_primary(replicas: Iterable[Member]) -> dict[str | None, tuple[Member, ...]]:
    groups: dict[str | None, tuple[Member, ...]] = {}
    for replica in replicas:
        groups[replica.line.primary_id] = (*groups.get(replica.line.primary_id, ()), replica)
    return groups


def _in_order(members: list[Member]) -> tuple[Member, ...]:
    def sort_key(member: Member) -> tuple[int, str, int]:
        ranges = member.line.slots.ranges()
        return (
            ranges[0][0] if ranges else SLOT_COUNT,
            member.host,
            member.address.port if member.address else 0,
        )

    primaries = sorted((m for m in members if m.is_primary), key=sort_key)
    replicas = sorted((m for m in members if not m.is_primary), key=sort_key)
    by_primary = _by_primary(replicas)
    ordered: list[Member] = []
    for primary in primaries:
        ordered.append(primary)
        ordered += by_primary.get(primary.node_id, ())
    listed_ids = {member.node_id for member in ordered}
    return (*ordered, *(r for r in replicas if r.node_id not in listed_ids))


def lag_bytes(snapshot: ClusterSnapshot, member: Member) -> int | None:
    """How many bytes of its primary's stream a replica has not received yet. The two are not queried at the
    same instant, so on a busy primary this includes writes made in between.
    """
    primary = snapshot.member(member.line.primary_id or "")
    if primary is None or primary.replication_offset is None or member.replication_offset is None:
        return None
    return max(0, primary.replication_offset - member.replication_offset)


def owners(snapshot: ClusterSnapshot) -> dict[str, SlotSet]:
    """Slots by owner. The higher epoch wins a conflict, since a returning node still claims its old slots."""
    owned: dict[str, SlotSet] = {}
    taken = SlotSet()
    for member in sorted(snapshot.primaries, key=lambda member: -member.line.config_epoch):
        if slots := member.line.slots - taken:
            owned[member.node_id] = slots
            taken |= slots
    return owned


def role_of(snapshot: ClusterSnapshot, member: Member) -> str:
    return "witness" if member in snapshot.witnesses else "primary" if member.is_primary else "replica"


@lru_cache(maxsize=1024)
def slots_of(text: str) -> SlotSet:
    """Parses `0-5460,6000` or `0-5460 6000`. Raises ValueError."""
    pairs = (part.partition("-") for part in text.replace(",", " ").split())
    return SlotSet.from_ranges([(int(first), int(last or first)) for first, _, last in pairs])
