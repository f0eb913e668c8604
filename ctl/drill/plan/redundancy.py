"""Decides whether a node may be destroyed, and whether the cluster has made up for it.

The drill tests the autopilot, so it does not rely on the autopilot's opinion: it asks the nodes.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from ctl.changes.plan.autopilot_status import AutopilotStatus
from ctl.core.plan.clocks import require_no_skew
from ctl.core.plan.steps import PlanError
from ctl.restarts.plan.rolling import require_fit_replicas
from ctl.roles.plan.voters import AUTO
from ctl.snapshot import ClusterSnapshot, Member, NodeView
from ctl.text import count


@dataclass(frozen=True, slots=True)
class Shape:
    """The number of replicas of each shard in ascending order, and the numbers of named voters and of the
    witnesses among them.
    """

    replicas: tuple[int, ...]
    voters: int
    witnesses: int

    @classmethod
    def of(cls, snapshot: ClusterSnapshot) -> Shape:
        replicas = sorted(len(snapshot.replicas_of(each.node_id)) for each in snapshot.slot_owners)
        return cls(tuple(replicas), len(snapshot.named_voters), len(snapshot.witnesses))

    def __str__(self) -> str:
        parts = [count(len(self.replicas), "shard"), count(sum(self.replicas), "replica")]
        parts += [count(self.voters, "named voter")] if self.voters else []
        parts += [f"{self.witnesses} of them without data"] if self.witnesses else []
        return ", ".join(parts)


def require_expendable(snapshot: ClusterSnapshot, member: Member) -> None:
    """Raises PlanError if the loss of this node would cost data, or need an operator."""
    replicas = snapshot.replicas_of(member.node_id)
    if member.line.slots and not replicas:
        raise PlanError(
            f"{member.name} has no replica: its keys would be lost for good",
            f"Add one first: `ctl cluster add-node --replica-of {member.name}`.",
        )
    if member.line.slots and any("nofailover" in each.line.flags for each in replicas):
        raise PlanError(
            f"a replica of {member.name} has cluster-replica-no-failover, so the shard may not fail over",
            "Turn that off first: `ctl cluster set-config cluster-replica-no-failover no`.",
        )
    require_no_skew(replicas, [member])
    require_fit_replicas(snapshot, [member])
    if not snapshot.is_majority(snapshot.identities - {member.node_id}):
        raise PlanError(
            f"without {member.name} no majority is left to elect a replica",
            f"A failover needs three shards, or named voters: `{AUTO}`.",
        )


def missing_redundancy(snapshot: ClusterSnapshot, shape: Shape | None, destroyed: Collection[str]) -> str:
    """The first reason why another node must not be lost now; empty if there is none.

    The cluster must have `shape` if one is given, and must have forgotten the ids in `destroyed`.
    """
    return next(_shortcomings(snapshot, shape, destroyed), "")


def _shortcomings(
    snapshot: ClusterSnapshot, shape: Shape | None, destroyed: Collection[str]
) -> Iterator[str]:
    for member in snapshot.members:
        if member.node_id in destroyed:
            state = "still answers with its old ID" if member.reachable else "is not replaced yet"
            yield f"{member.name} {state}"
    for member in snapshot.members:
        if member.view is None:
            yield f"{member.name} does not answer"
        else:
            yield from (f"{member.name} {text}" for text in _troubles(snapshot, member, member.view))
    if snapshot.uncovered:
        yield f"{count(len(snapshot.uncovered), 'slot', 'has')} no owner"
    if snapshot.voter_set.next is not None:
        yield "the voters are changing"
    if shape is not None and (found := Shape.of(snapshot)) != shape:
        is_same_size = str(found) == str(shape)
        yield (
            "a replica is in another shard" if is_same_size else f"the cluster has {found} instead of {shape}"
        )


def _troubles(snapshot: ClusterSnapshot, member: Member, view: NodeView) -> Iterator[str]:
    if member.link_state not in ("", "up"):
        yield "is not in sync"
    if member.failed_by or member.suspected_by:
        yield "is considered failed"
    if not view.state_ok:
        yield "says cluster_state:fail"
    if "master_stream_error" in view.info or view.info.get("unexpected_error_replies", "0") != "0":
        yield "could not apply everything that its primary sent"
    if member.line.migrating or member.line.importing:
        yield "has open slots"
    if member.line.slots and _acknowledging(view) < len(snapshot.replicas_of(member.node_id)):
        yield "has a replica that does not acknowledge writes yet"
    if view.voter_set not in (None, snapshot.voter_set):
        yield "does not know the latest voters"
    for other in snapshot.members:  # a voter refuses a candidate that it does not know as a replica
        line = view.by_id.get(other.node_id)
        if line is None or (line.primary_id, line.slots) != (other.line.primary_id, other.line.slots):
            yield f"does not know the role of {other.name}"
        elif not line.link_up:
            yield f"is not connected to {other.name}"


def _acknowledging(primary: NodeView) -> int:
    online = sum("state=online" in value for value in primary.info.values())
    return int(primary.info.get("confirming_replicas", online))


def lagging(snapshot: ClusterSnapshot, earlier: Sequence[Member]) -> str:
    """Names a replica that lacks writes which its primary had `earlier`; empty if there is none.

    A replica's link is up before it has applied the writes that were made during its full sync.
    """
    offsets = {member.node_id: member.replication_offset or 0 for member in earlier}
    for replica in snapshot.replicas:
        if (replica.replication_offset or 0) < offsets.get(replica.line.primary_id or "", 0):
            return f"{replica.name} is still catching up"
    return ""


def is_given_up(snapshot: ClusterSnapshot, member: Member) -> bool:
    """Whether this node is marked as failed, and has neither slots nor replicas left.

    Until then no empty node may take its address. Redis would never mark it as failed, and its replicas could
    copy the empty node.
    """
    return bool(member.failed_by) and not (member.line.slots or snapshot.replicas_of(member.node_id))


def unsettled(status: AutopilotStatus) -> str:
    """What the autopilots are busy with; empty if at least one runs, and all find the declared shape."""
    if status.pause:
        return f"the autopilot was {status.pause}"
    if not status.reports:
        return "no autopilot is running"
    busy = (each for each in status.reports if each.state != "settled")
    return next((f"the autopilot is {each.state}: {each.reason}" for each in busy), "")
