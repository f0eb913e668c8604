"""Whether nodes have enough free memory, below their maxmemory, for the data that a change would give them.

An `allkeys-*` policy is consent to evict: such a *cache* gets the data after a warning. Any other node that
lacks memory is refused. A replica evicts nothing by default, but does so as soon as it is promoted, so its
limit counts too. Slots that a node gives away in the same change are not subtracted, since they may leave
later than the others arrive.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ctl.changes.plan.change import Move
from ctl.core.plan.engines import is_supported_shoal
from ctl.core.plan.sizes import MIB, size
from ctl.core.plan.steps import PlanError
from ctl.snapshot import (
    Address,
    ClusterSnapshot,
    Member,
    NodeView,
    lasting_keys,
    server_name,
)
from ctl.text import count, listed
from node.base.size_limits import EXEMPT_BACKLOG_BYTES

COMPRESSIBLE_BYTES = range(64, (128 << 10) + 1)  # the lengths of strings that a node may compress
NEARLY_FULL, FULL = 0.9, 0.98  # of the limit
COPY_GROWTH, COPY_EXTRA_BYTES = 1.25, 2 << 20  # what a replica with its primary's encodings may use
HEADROOM = 1.25  # of the limit that a refusal suggests
EVICTS = "will evict keys to make room"


def exempts_buffers(info: Mapping[str, str]) -> bool:
    """Whether the server leaves unread replies and the start of its backlog out of maxmemory."""
    return is_supported_shoal(server_name(info))


@dataclass(frozen=True, slots=True)
class Capacity:
    """A node's memory. `limit_bytes` is 0 without a limit. The replication backlog may still grow by
    `backlog_free_bytes`, which counts towards the limit.
    """

    address: Address
    limit_bytes: int
    used_bytes: int
    policy: str
    backlog_free_bytes: int
    compresses: bool = False
    saved_bytes: int = 0  # by compression
    protected: frozenset[int] = frozenset()  # databases
    index_bytes: int | None = None  # the part of `used_bytes`; None without search indexes
    allowance_bytes: int = 0  # how far a copy may stay above the limit

    @classmethod
    def of(cls, address: Address, info: Mapping[str, str]) -> Capacity:
        def number(name: str) -> int:
            return int(info.get(name, 0))

        allowance_bytes = max(number("mem_copy_deferred"), number("mem_indexes_deferred"))
        used_bytes = number("used_memory") - number("mem_not_counted_for_evict") + allowance_bytes
        backlog_bytes = number("repl_backlog_size") * number("repl_backlog_active")
        exempt_bytes = EXEMPT_BACKLOG_BYTES if exempts_buffers(info) else 0
        backlog_free_bytes = max(0, backlog_bytes - max(number("repl_backlog_histlen"), exempt_bytes))
        return cls(
            address,
            number("maxmemory"),
            used_bytes,
            info.get("maxmemory_policy", ""),
            backlog_free_bytes,
            bool(number("compression_enabled")),
            number("compression_saved_bytes"),
            frozenset(int(name[2:]) for name in info.get("maxmemory_protected_databases", "").split()),
            number("mem_indexes") if "mem_indexes" in info else None,
            allowance_bytes,
        )

    def size_on(self, other: Capacity, data_bytes: int) -> int:
        """What this much of the node's data needs on another node, which may not compress strings."""
        return data_bytes + (
            0 if other.compresses else data_bytes * self.saved_bytes // max(1, self.used_bytes)
        )

    @property
    def evicts(self) -> bool:
        """Whether the node evicts keys when it is full."""
        return bool(self.limit_bytes) and self.policy != "noeviction"

    @property
    def is_cache(self) -> bool:
        """Whether its policy is consent to evict for copied keys."""
        return self.evicts and self.policy.startswith("allkeys")

    def shortage(self, data_bytes: int) -> str | None:
        """A sentence with the figures if `data_bytes` more do not fit; else None."""
        needed_bytes = data_bytes + min(data_bytes, self.backlog_free_bytes)
        if not self.limit_bytes or not data_bytes or self.used_bytes + needed_bytes <= self.limit_bytes:
            return None
        return (
            f"{self.address} has no room for about {size(needed_bytes)}: "
            f"it uses {size(self.used_bytes)} of its maxmemory of {size(self.limit_bytes)} ({self.policy})"
        )


class Shortage(NamedTuple):
    """A node that lacks memory, and the limit that it would need. `is_accepted`: a cache will evict."""

    text: str
    node: Capacity
    needed_bytes: int
    is_accepted: bool = False


def limited_nodes(snapshot: ClusterSnapshot, primary: str) -> list[Capacity]:
    """The nodes of a primary's shard that answer and have a maxmemory."""
    members = (snapshot.member(primary), *snapshot.replicas_of(primary))
    capacities = (Capacity.of(each.view.address, each.view.info) for each in members if each and each.view)
    return [capacity for capacity in capacities if capacity.limit_bytes]


def caches(snapshot: ClusterSnapshot) -> list[Capacity]:
    """The primaries that are caches."""
    found = (Capacity.of(each.view.address, each.view.info) for each in snapshot.slot_owners if each.view)
    return [each for each in found if each.is_cache]


def _eviction_warning(nodes: Sequence[Capacity]) -> list[str]:
    names = listed((str(node.address) for node in nodes), limit=3)
    return [f"{names} {EVICTS} ({nodes[0].policy})."] if nodes else []


def full_cache_risks(snapshot: ClusterSnapshot) -> list[str]:
    """The warning of a restore or an import, whose size in memory is not known."""
    full = [each for each in caches(snapshot) if each.used_bytes >= NEARLY_FULL * each.limit_bytes]
    return _eviction_warning(full)


def evicted_between(before: ClusterSnapshot, after: ClusterSnapshot) -> int:
    """How many keys the primaries have evicted."""
    first, last = (
        {each.node_id: int(each.view.info.get("evicted_keys", 0)) for each in one.primaries if each.view}
        for one in (before, after)
    )
    return sum(max(last[node] - first[node], 0) for node in first.keys() & last.keys())


def eviction_risk(replica: Member, primary: Member) -> str:
    """A message if the replica's settings would evict keys that those of its primary keep."""
    if replica.view is None or primary.view is None:
        return ""
    own, theirs = (Capacity.of(view.address, view.info) for view in (replica.view, primary.view))
    if exposed := _lost_protection(primary.view, own):
        return exposed
    is_full = theirs.used_bytes >= NEARLY_FULL * theirs.limit_bytes
    if own.is_cache and theirs.is_cache and is_full and theirs.limit_bytes <= own.limit_bytes:
        return ""
    if _evicts_more(own, primary.view):
        room_bytes = NEARLY_FULL * own.limit_bytes
    elif theirs.limit_bytes <= own.limit_bytes and theirs.used_bytes >= FULL * theirs.limit_bytes:
        # The primary hovers around its limit, and its writes evict anyway.
        room_bytes = max(own.limit_bytes, COPY_GROWTH * theirs.used_bytes + COPY_EXTRA_BYTES)
    else:
        room_bytes = own.limit_bytes
    if theirs.limit_bytes <= own.limit_bytes and not _evicts_more(own, primary.view):
        larger_bytes = max((own.index_bytes or 0) - (theirs.index_bytes or 0), 0)
        deferrable_bytes = min(larger_bytes, int(replica.view.info.get("mem_indexes_deferrable", 0)))
        room_bytes += own.allowance_bytes + deferrable_bytes
    if not own.evicts or not primary.view.key_count or own.used_bytes <= room_bytes:
        return ""
    return (
        f"{replica.name} would evict keys that its primary keeps, now or after a few writes: "
        f"they need {size(own.used_bytes)}, and its maxmemory is {size(own.limit_bytes)} ({own.policy})"
    )


def _evicts_more(target: Capacity, source: NodeView) -> bool:
    """Whether the target's policy covers keys of the source that its own spares."""
    theirs = Capacity.of(source.address, source.info)
    is_wider = target.policy.startswith("allkeys") and not theirs.policy.startswith("allkeys")
    return target.evicts and (not theirs.evicts or (is_wider and bool(lasting_keys(source.info))))


def policy_risks(snapshot: ClusterSnapshot, moves: Iterable[Move]) -> Iterator[str]:
    """A sentence for each node that may evict moved keys which are safe where they are."""
    for source_id, target_id in dict.fromkeys((move.source, move.target) for move in moves):
        source = snapshot.member(source_id)
        for target in limited_nodes(snapshot, target_id):
            if source and source.view and _evicts_more(target, source.view):
                yield f"When full, {target.address} evicts keys that {source.name} keeps ({target.policy})."


def _lost_protection(source: NodeView, target: Capacity) -> str:
    """A message if the target may evict from a database that the source protects."""
    protected = Capacity.of(source.address, source.info).protected
    if not target.evicts or protected <= target.protected:
        return ""
    return (
        f"{target.address} would evict keys of database {min(protected - target.protected)}: "
        f"it needs the maxmemory-protected-databases of {source.address}"
    )


def require_protection(snapshot: ClusterSnapshot, moves: Iterable[Move]) -> None:
    """Raises PlanError if a move would expose protected keys to eviction."""
    for move in moves:
        source = snapshot.member(move.source)
        for capacity in limited_nodes(snapshot, move.target):
            if source and source.view and (exposed := _lost_protection(source.view, capacity)):
                raise PlanError(exposed, "Give all nodes the same value first: `ctl cluster set-config`.")


def shortages(
    snapshot: ClusterSnapshot, moves: Iterable[Move], replicas: Iterable[tuple[NodeView, str]]
) -> Iterator[Shortage]:
    """The nodes that lack memory. `replicas` pairs nodes with their future primary ids."""
    incoming = defaultdict[str, list[Move]](list)
    for move in moves:
        incoming[move.target].append(move)
    for target, some in incoming.items():
        cache = _consenting_cache(snapshot, target, some)
        for node in limited_nodes(snapshot, target):
            if cache and node != cache and node.limit_bytes >= cache.limit_bytes:
                continue  # a replica, whose primary evicts for it
            data_bytes = sum(_size_on(snapshot, node, move) for move in some)
            if text := node.shortage(data_bytes):
                needed_bytes = node.used_bytes + data_bytes + node.backlog_free_bytes
                yield Shortage(text, node, needed_bytes, is_accepted=node == cache)
    for view, primary in replicas:
        member = snapshot.member(primary)
        if member is None or member.view is None:
            continue
        own, theirs = Capacity.of(view.address, view.info), Capacity.of(member.view.address, member.view.info)
        data_bytes = theirs.used_bytes + sum(_size_on(snapshot, theirs, move) for move in incoming[primary])
        data_bytes = min(data_bytes, theirs.limit_bytes or data_bytes)  # a full cache hovers around its limit
        data_bytes = theirs.size_on(own, data_bytes)
        if 0 < own.limit_bytes < data_bytes:
            text = f"{own.address} has no room for the {size(data_bytes)} of {member.name}"
            yield Shortage(f"{text}: its maxmemory is {size(own.limit_bytes)}", own, data_bytes)


def _consenting_cache(snapshot: ClusterSnapshot, target: str, moves: Iterable[Move]) -> Capacity | None:
    """The target, if it is a cache and these moves bring no keys that their sources would never evict."""
    member = snapshot.member(target)
    if member is None or member.view is None:
        return None
    node = Capacity.of(member.view.address, member.view.info)
    sources = (snapshot.member(move.source) for move in moves)
    views = (each.view for each in sources if each and each.view)
    is_exposing = any(
        not view.info.get("maxmemory_policy", "").startswith("allkeys") and _evicts_more(node, view)
        for view in views
    )
    return node if node.is_cache and not is_exposing else None


def _size_on(snapshot: ClusterSnapshot, target: Capacity, move: Move) -> int:
    source, size_bytes = snapshot.member(move.source), move.size_bytes or 0
    view = source and source.view
    return Capacity.of(view.address, view.info).size_on(target, size_bytes) if view else size_bytes


def shortage_risks(found: Sequence[Shortage]) -> list[str]:
    """One warning for all caches, and one for the nodes that --ignore-maxmemory concerns."""
    risks = _eviction_warning([each.node for each in found if each.is_accepted])
    others = [each for each in found if not each.is_accepted]
    return [*risks, f"{_summary(others)}."] if others else risks


def _summary(found: Sequence[Shortage]) -> str:
    first, *others = found
    return first.text + (f"; {count(len(others), 'other node', 'has')} none either" if others else "")


def shortage_remedy(snapshot: ClusterSnapshot, found: Sequence[Shortage]) -> str:
    """How to give these nodes the memory that they need. It lowers no other node's limit."""
    limit_mb = int(HEADROOM * max(each.needed_bytes for each in found)) // MIB + 1
    if all(0 < int(view.info.get("maxmemory", 0)) <= limit_mb * MIB for view in snapshot.views):
        hint = f"Raise the limit: `ctl cluster set-config maxmemory {limit_mb}mb`."
    else:
        command = f"ctl cluster call --node {found[0].node.address} CONFIG SET maxmemory {limit_mb}mb"
        hint = f"Raise its limit, also in its file: `{command}`."
    if all(each.node.evicts and not each.is_accepted for each in found):
        hint += " Or add --ignore-maxmemory, which lets the node evict keys."
    return hint


def require_no_shortages(snapshot: ClusterSnapshot, found: Sequence[Shortage]) -> None:
    """Raises PlanError unless all are accepted."""
    if refused := [each for each in found if not each.is_accepted]:
        raise PlanError(_summary(refused), shortage_remedy(snapshot, refused))
