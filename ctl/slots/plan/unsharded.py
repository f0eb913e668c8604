"""Unsharded databases: which slots hold them, and which nodes may have them.

A node without `cluster-unsharded-databases`, as every Redis and Valkey node is, files each key under the slot
of its name. It would redirect clients away from most keys of such a database, so it must not get one: neither
as the slot's owner nor as a replica, which may become the owner.
"""

from collections.abc import Iterable

from ctl.changes.plan.change import Attach, Move, Step
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed
from gossip.slots import SlotSet, database_slot

WHY = "It would look for each key in the slot of its name, not in the one slot of its database"
REMEDY = (
    "Use Shoal nodes with the same cluster-databases and cluster-unsharded-databases. To do without them, "
    "empty all databases but 0, then restart every node with cluster-unsharded-databases no."
)


def databases_in(snapshot: ClusterSnapshot, slots: SlotSet) -> list[int]:
    """The numbers of the unsharded databases that these slots hold."""
    return [db for db in snapshot.unsharded if database_slot(db) in slots]


def lacking(snapshot: ClusterSnapshot) -> list[Member]:
    """The members that answer, and lack an unsharded database that another one has."""
    return [
        member for member in snapshot.members if member.view and member.view.unsharded != snapshot.unsharded
    ]


def refusal(who: str) -> PlanError:
    return PlanError(f"{who} cannot hold this cluster's unsharded databases. {WHY}", REMEDY)


def require_agreement(snapshot: ClusterSnapshot) -> None:
    """For nodes that are about to form one cluster. Raises PlanError unless all have the same setting."""
    if members := lacking(snapshot):
        raise refusal(listed(map(_described, members)))


def require_able_holders(snapshot: ClusterSnapshot, steps: Iterable[Step]) -> None:
    """Raises PlanError if a step would put an unsharded database on a member that lacks it."""
    unable = {member.node_id: member for member in lacking(snapshot)}
    for step in steps:
        holders: list[str] = []
        if isinstance(step, Move) and databases_in(snapshot, step.slots):
            holders = [step.target, *(replica.node_id for replica in snapshot.replicas_of(step.target))]
        elif isinstance(step, Attach) and (primary := snapshot.member(step.primary)):
            holders = [step.node] if databases_in(snapshot, primary.line.slots) else []
        if refused := [unable[node] for node in holders if node in unable]:
            raise refusal(listed(map(_described, refused)))


def moving_databases(snapshot: ClusterSnapshot, moves: Iterable[Move]) -> tuple[str, ...]:
    """A sentence about the unsharded databases that move with these slots, if there are any."""
    numbers = sorted(db for move in moves for db in databases_in(snapshot, move.slots))
    if not numbers:
        return ()
    return (f"Unsharded databases move with their slots, each in one step: {listed(map(str, numbers))}.",)


def _described(member: Member) -> str:
    return f"{member.name} ({member.server})"
