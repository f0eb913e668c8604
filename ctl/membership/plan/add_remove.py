"""Adding or removing a node: which primary gets a new replica, and what must happen before a node leaves.

A replica goes to a primary with the fewest live replicas. `placement` chooses among those, and ties
go to the primary with the most slots.
"""

from collections.abc import Mapping, Sequence

from ctl.access.plan.copy_users import UsersToCopy
from ctl.changes.plan.change import Attach, CopyUsers, Join, Leave, Move, Start, Step, Stop
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.health.plan.findings.finding import count
from ctl.membership.plan.placement import best_replica, cost, location_of
from ctl.roles.plan.failover import find_one
from ctl.roles.plan.voters import before_joining, before_leaving
from ctl.slots.plan.moves import moves_of, owners_of, require_stable_slots
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from gossip.placement import VOTERS_MIN, Location


def zones_of(snapshot: ClusterSnapshot) -> list[str]:
    """The zones that the nodes with data report; only the empty name if they report none."""
    members = (member for member in snapshot.members if member not in snapshot.witnesses)
    return sorted({location_of(member).zone for member in members} - {""}) or [""]


def place_node(
    snapshot: ClusterSnapshot, locations: Sequence[Location], *, replica: bool, primary: Member | None = None
) -> tuple[Location, Member | None]:
    """The best of `locations` for a new node, and the primary it will replicate, if any. Raises PlanError.

    It replicates `primary` if that is given, or with `replica` the one that needs it most.
    """
    if primary is None and not replica:
        shards = [
            _live_shard(snapshot, m) for m in snapshot.primaries if m.healthy and m not in snapshot.witnesses
        ]
        return min(locations, key=lambda location: cost([*shards, [location]])), None
    able = [primary] if primary else _able_primaries(snapshot)
    location, shard = best_replica([_live_shard(snapshot, each) for each in able], locations)
    return locations[location], able[shard]


def _able_primaries(snapshot: ClusterSnapshot, but: str = "") -> list[Member]:
    able = [m for m in snapshot.primaries if m.healthy and m.line.slots and m.node_id != but]
    if not able:
        raise PlanError("no primary with slots answers, so there is none to replicate")
    return sorted(able, key=lambda primary: -len(primary.line.slots))


def _live_shard(snapshot: ClusterSnapshot, primary: Member) -> list[Location]:
    return [location_of(m) for m in (primary, *snapshot.replicas_of(primary.node_id)) if m.healthy]


def _new_primaries(snapshot: ClusterSnapshot, leaving: Member) -> list[Member]:
    """The primary that each replica of `leaving` will follow."""
    replicas = [location_of(replica) for replica in snapshot.replicas_of(leaving.node_id)]
    able = _able_primaries(snapshot, but=leaving.node_id) if replicas else []
    shards = [_live_shard(snapshot, primary) for primary in able]
    chosen: dict[int, Member] = {}
    while left := [at for at in range(len(replicas)) if at not in chosen]:
        candidate, shard = best_replica(shards, [replicas[at] for at in left])
        shards[shard].append(replicas[left[candidate]])
        chosen[left[candidate]] = able[shard]
    return [chosen[at] for at in range(len(replicas))]


def check_role(snapshot: ClusterSnapshot, member: Member, replica_of: str | None, *, replica: bool) -> None:
    """For adding a node that is already a member: raises PlanError unless it follows `replica_of`, if set.

    A `replica` may have been promoted since, but then it has slots.
    """
    is_unattached = replica and member.is_primary and not member.line.slots
    if is_unattached or (replica_of and member.line.primary_id != find_one(snapshot, replica_of).node_id):
        followed = snapshot.member(member.line.primary_id or "")
        role = f"a replica of {followed.name}" if followed else "a primary"
        raise PlanError(
            f"{member.name} is already a member of the cluster, as {role}",
            f"If it has no slots, change its role: ctl cluster call --node {member.name} "
            "CLUSTER REPLICATE ID",
        )


def needs_new_id(newcomer: NodeView) -> bool:
    """Whether the node was in a cluster before. By its old ID, ctl would mistake the new cluster for that.

    Redis or Valkey nodes that still know it would believe its new slots, and delete their keys.
    """
    return bool(newcomer.current_epoch)


def plan_add(
    snapshot: ClusterSnapshot,
    address: Address,
    view: NodeView | None,
    primary: Member | None,
    equipment: UsersToCopy,
    zone: str = "",
) -> tuple[Step, ...]:
    """Plans adding a node.

    `view` is the new node's; None if it is yet to be started, in `zone`. It will replicate `primary`.
    """
    node = view.myself.node_id if view else ""
    if any(member.node_id == node or member.address == address for member in snapshot.members):
        raise PlanError(f"{address} is already a member of the cluster")
    steps: list[Step] = [] if view else [Start(address, equipment.unsure, zone)]
    if view and equipment.users:
        steps.append(CopyUsers(address.of_node(node), equipment.users, equipment.added))
    steps += before_joining(snapshot, view)
    if view and needs_new_id(view):
        node = ""
    steps.append(Join(node, address))
    if primary is not None:
        steps.append(Attach(node, address, primary.node_id, None))
    return tuple(steps)


def plan_remove(snapshot: ClusterSnapshot, member: Member, own: Sequence[Address]) -> tuple[Step, ...]:
    """Passes the member's vote, slots and replicas to other nodes, then has all nodes forget it.

    `own` are the addresses of the nodes that ctl started; such a node is also stopped. Raises PlanError.
    """
    steps: list[Step] = []
    moves: Sequence[Move] = ()
    if member.line.slots or any(member.node_id in m.line.migrating.values() for m in snapshot.slot_owners):
        require_stable_slots(snapshot)
    if member.line.slots:
        moves = emptied(snapshot, member)
    primaries = _new_primaries(snapshot, member)
    added = {primary.node_id for primary in primaries}
    for replica, to in zip(snapshot.replicas_of(member.node_id), primaries, strict=True):
        if not replica.reachable:
            raise NoAnswerError(
                f"its replica {replica.name} does not answer: {replica.reason}",
                "Bring it back, or remove it first.",
            )
        steps.append(Attach(replica.node_id, replica.address, to.node_id, member.node_id))
    # The member and its replicas follow whoever gets its last slot. Anywhere else they would be spare
    # replicas for a moment, and the cluster might move that primary's own replica away.
    moves = sorted(moves, key=lambda move: move.target in added)
    steps[:0] = [*before_leaving(snapshot, [member.node_id]), *moves]
    is_reused = not member.reachable and any(view.address == member.address for view in snapshot.views)
    is_own = member.address in own and not is_reused
    steps.append(Leave(member.node_id, member.address, stop=is_own))
    if member.address is not None and is_own:
        steps.append(Stop(member.address, remove=True))
    return tuple(steps)


def is_needed_there(snapshot: ClusterSnapshot, replica: Member, step: Attach) -> bool:
    """Whether `replica` should stay with its current primary instead of following `step`. The cluster moves
    replicas to orphaned primaries by itself, for example after a primary gave away its last slot. The replica
    stays if its current primary has no other replica, while the primary in `step` now has one.
    """
    own = replica.line.primary_id
    if own is None or own in (step.primary, step.former):
        return False
    leaving = (replica.node_id, step.former)

    def others(primary: str) -> bool:
        return any(r.healthy and r.node_id not in leaving for r in snapshot.replicas_of(primary))

    return others(step.primary) and not others(own)


def after_removal(snapshot: ClusterSnapshot, member: Member) -> tuple[str, ...]:
    """Sentences about the failures that the cluster can no longer survive without `member`."""
    left = [m for m in snapshot.primaries if m.line.slots and m.node_id != member.node_id]
    risks = []
    if member.line.slots and len(left) < VOTERS_MIN and not snapshot.named_voters:
        risks.append(
            f"{count(len(left), 'primary')} will be left: if one fails, no majority is left to elect its "
            "replica."
        )
    primary = snapshot.member(member.line.primary_id or "")
    if primary is not None and len(snapshot.replicas_of(primary.node_id)) == 1:
        risks.append(f"{primary.name} will have no replica: if it fails, its slots are unavailable.")
    return tuple(risks)


def emptied(snapshot: ClusterSnapshot, member: Member) -> tuple[Move, ...]:
    """Distributes the member's slots so that the others end up even. No slot moves between the others."""
    others = [m for m in snapshot.primaries if m.healthy and m.line.slots and m.node_id != member.node_id]
    if not others:
        failover = f"`ctl cluster failover {member.name}`"
        raise PlanError(
            f"{member.name} owns all slots, and there is no other primary to take them",
            f"Promote a replica first: {failover}."
            if any(replica.healthy for replica in snapshot.replicas_of(member.node_id))
            else f"Add a replica and promote it first: `ctl cluster add-node --replica`, then {failover}.",
        )
    to: dict[int, str] = {}
    slots = sorted(member.line.slots)
    for node, number in filled({m.node_id: len(m.line.slots) for m in others}, len(slots)).items():
        to.update(dict.fromkeys(slots[:number], node))
        slots = slots[number:]
    return moves_of(owners_of(snapshot), to)


def filled(levels: Mapping[str, int], count: int) -> dict[str, int]:
    """Splits `count` among the nodes so that their levels end up as even as possible, lowest first."""
    heights = dict(levels)
    while count:
        low = min(heights.values())
        lowest = [node for node, height in heights.items() if height == low]
        above = [height - low for height in heights.values() if height > low]
        step = max(min([*above, count // len(lowest)]), 1)
        for node in lowest:
            take = min(step, count)
            heights[node] += take
            count -= take
    return {node: heights[node] - level for node, level in levels.items()}
