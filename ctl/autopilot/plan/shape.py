"""The shape that a cluster had before its losses: each member's shard, and the number of data nodes.

Nodes do not record to which shard a replaced primary belonged, or whether a failed member has been replaced.
So the shape is carried from one observation to the next, and follows what an operator adds and removes. For
the first observation it is inferred; in doubt, a failed member still needs a replacement.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from ctl.autopilot.plan.health import has_heard, is_working
from ctl.snapshot import ClusterSnapshot, Member, owners

NO_SHARD = ""
WITNESS = "witness"


@dataclass(frozen=True, slots=True)
class Shape:
    """`shard_of` maps each member's id to that of its shard's primary, or to NO_SHARD or WITNESS.

    `size` is the number of nodes that all shards together should have, and `working` are those that work.
    """

    shard_of: Mapping[str, str] = field(default_factory=dict)
    size: int = 0
    working: frozenset[str] = frozenset()

    def updated(self, snapshot: ClusterSnapshot, flapping: frozenset[str]) -> Shape:
        """The shape after one more observation. The `flapping` replicas never count as working."""
        shard_of = _assign_shards(snapshot, self.shard_of)
        nodes = {m.node_id: m for m in snapshot.members if _is_shard(shard_of[m.node_id])}
        working = frozenset(node for node, member in nodes.items() if is_working(member)) - flapping
        if self.shard_of:
            known = {node for node in nodes if _is_shard(self.shard_of.get(node, NO_SHARD))}
            damaged = {shard_of[node] for node in known - working}
            added = sum(shard_of[node] not in damaged for node in nodes.keys() - known if nodes[node].healthy)
            size = self.size + added - len(self.working - nodes.keys())
        else:
            size = _inferred_size(list(nodes.values()), shard_of)
        return Shape(shard_of, min(max(size, len(working)), len(nodes)), working)


def _is_shard(value: str) -> bool:
    return value not in (NO_SHARD, WITNESS)


def _assign_shards(snapshot: ClusterSnapshot, before: Mapping[str, str]) -> dict[str, str]:
    primaries = owners(snapshot)
    heads = {member.node_id: _head(snapshot, member) for member in snapshot.members}
    shard_of = {node: head.node_id for node, head in heads.items() if head.node_id in primaries}
    successors = {before[node]: shard for node, shard in shard_of.items() if node in before}
    successors |= {NO_SHARD: NO_SHARD, WITNESS: WITNESS}
    successors |= {shard: shard_of[shard] for shard in before.values() if shard in shard_of}
    latest_epoch = max((member.line.config_epoch for member in snapshot.slot_owners), default=0)
    for head in dict.fromkeys(head for node, head in heads.items() if node not in shard_of):
        former = before.get(head.node_id)
        is_empty = head.healthy and head.is_primary and not head.line.slots
        if not is_empty and former in successors:
            shard = successors[former]
        elif not is_empty and (former or 0 < head.line.config_epoch < latest_epoch):
            # It was probably replaced, since a successor has a later epoch.
            unexplained = [each for each in primaries if each not in successors.values()] or list(primaries)
            shard = min(unexplained, key=Counter(shard_of.values()).__getitem__, default=NO_SHARD)
        else:
            shard = WITNESS if head.node_id in snapshot.named_voters else NO_SHARD
        for node in (node for node, each in heads.items() if each is head):
            shard_of[node] = shard if _is_shard(shard) or node == head.node_id else NO_SHARD
    return shard_of


def _head(snapshot: ClusterSnapshot, member: Member) -> Member:
    """The end of the member's chain of primaries. A replica that is down may follow a former primary."""
    seen = {member.node_id}
    while (primary := snapshot.member(member.line.primary_id or "")) and primary.node_id not in seen:
        member = primary
        seen.add(member.node_id)
    return member


def _inferred_size(nodes: list[Member], shard_of: Mapping[str, str]) -> int:
    """Counts the nodes, less those that have joined since a loss, as long as the shards stay even."""
    views = [member.view for member in nodes if member.view]
    silent = [member for member in nodes if not member.view]
    newcomers = sum(not all(has_heard(view, member) for member in silent) for view in views)
    if newcomers == len(views):  # no node remembers it, so nothing can be concluded
        return len(nodes)
    sizes = Counter(shard_of[view.myself.node_id] for view in views)
    return max(len(nodes) - newcomers, len(sizes) * max(sizes.values()))
