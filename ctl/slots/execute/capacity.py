"""Asks nodes whether they have enough free memory, before the steps of a change."""

from collections.abc import Sequence

from ctl.changes.plan.change import Attach, Move, Step
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import view_of
from ctl.slots.execute.estimate import costs_of
from ctl.slots.plan.capacity import (
    Shortage,
    limited_nodes,
    require_protection,
    shortages,
)
from ctl.snapshot import ClusterSnapshot, NodeView


async def find_shortages(
    fleet: Fleet, snapshot: ClusterSnapshot, steps: Sequence[Step], *, backward: bool = False
) -> list[Shortage]:
    """The nodes that lack memory for what `steps` give them. Moves without a size are measured if their
    target has a limit. Raises CtlError, also for a lack of protection unless `backward`.
    """
    moves = [step for step in steps if isinstance(step, Move)]
    if not backward:
        require_protection(snapshot, moves)
    unmeasured = [move for move in moves if move.size_bytes is None and limited_nodes(snapshot, move.target)]
    moves += (await costs_of(fleet, snapshot, unmeasured)).moves
    replicas = [
        (view, step.primary)
        for step in steps
        if isinstance(step, Attach) and (view := await _future_replica(fleet, snapshot, step))
    ]
    return list(shortages(snapshot, moves, replicas))


async def _future_replica(fleet: Fleet, snapshot: ClusterSnapshot, step: Attach) -> NodeView | None:
    """Returns the view of the node to attach.

    None for a node that ctl has yet to start, which gets the other nodes' maxmemory.
    """
    if (member := snapshot.member(step.node)) is not None:
        return member.view
    return await view_of(fleet, step.address) if step.node and step.address else None
