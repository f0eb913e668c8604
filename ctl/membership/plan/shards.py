"""Whole shards: how large a new one is, where it goes, and how one leaves."""

from collections import Counter
from collections.abc import Collection, Sequence

from ctl.changes.plan.change import Leave, Step, Stop
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.membership.plan.add_remove import emptied
from ctl.roles.plan.voters import before_leaving
from ctl.slots.plan.moves import require_stable_slots
from ctl.slots.plan.one_shard import ONE_SHARD, needing_requests
from ctl.snapshot import Address, ClusterSnapshot, Member
from ctl.text import count, listed


def shard_of(snapshot: ClusterSnapshot, member: Member) -> list[Member]:
    """The primary first."""
    primary = snapshot.member(member.line.primary_id or "") or member
    return [primary, *snapshot.replicas_of(primary.node_id)]


def usual_copies(snapshot: ClusterSnapshot) -> int:
    """The size of most shards, and the larger in a tie. Raises PlanError."""
    sizes = Counter(len(shard_of(snapshot, owner)) for owner in snapshot.slot_owners)
    if not sizes:
        raise PlanError("no node has slots", "`ctl cluster create` forms a cluster.")
    return max(sizes, key=lambda size: (sizes[size], size))


def unfinished_shard(snapshot: ClusterSnapshot) -> list[Member]:
    """A shard that has yet to get its slots, if there is one."""
    waiting = (
        m for m in snapshot.primaries if m.healthy and not m.line.slots and m not in snapshot.witnesses
    )
    return next((shard_of(snapshot, primary) for primary in waiting), [])


def least_used(snapshot: ClusterSnapshot, hosts: Collection[str], number: int) -> list[str]:
    """The hosts with the fewest nodes. Raises PlanError if there are too few."""
    if len(hosts) < number:
        raise PlanError(f"the new nodes need {count(number, 'machine')}", "Name others, or give --replicas.")
    nodes = Counter(member.host for member in snapshot.members)
    return sorted(hosts, key=nodes.__getitem__)[:number]


def require_healthy(snapshot: ClusterSnapshot, but: Collection[Member] = ()) -> None:
    """Raises NoAnswerError. Slots and votes should not pass to shards that lack a copy."""
    if down := [each.name for each in snapshot.members if not each.healthy and each not in but]:
        raise NoAnswerError(f"{listed(down, 'is')} down", "`ctl cluster check` says what to do first.")


def require_shardable(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if applications have relied on the one shard."""
    if snapshot.is_one_shard and (needed := needing_requests(snapshot)):
        raise PlanError(
            f"applications have sent {count(needed, 'request')} that several shards would refuse",
            "Give their keys hash tags, and start the count again with CONFIG RESETSTAT. "
            f"To go on anyway, run `ctl cluster set-config {ONE_SHARD} no`.",
        )


def plan_leaving(members: Sequence[Member], own: Collection[Address]) -> tuple[Step, ...]:
    """Forgets members without slots or votes, replicas first. Those among `own` are removed too."""
    steps: list[Step] = []
    for member in sorted(members, key=lambda each: each.is_primary):
        steps.append(Leave(member.node_id, member.address, stop=member.address in own))
        if member.address is not None and member.address in own:
            steps.append(Stop(member.address, remove=True))
    return tuple(steps)


def plan_remove_shard(
    snapshot: ClusterSnapshot, shard: Sequence[Member], own: Collection[Address]
) -> tuple[Step, ...]:
    """`own` are the addresses of the nodes that ctl started. Raises PlanError."""
    require_stable_slots(snapshot)
    require_healthy(snapshot, but=[each for each in shard if not each.line.slots])
    if list(snapshot.slot_owners) == [shard[0]]:
        raise PlanError("this is the only shard", "`ctl cluster destroy` removes a whole cluster.")
    moves = emptied(snapshot, shard[0]) if shard[0].line.slots else ()
    return (*before_leaving(snapshot, [each.node_id for each in shard]), *moves, *plan_leaving(shard, own))
