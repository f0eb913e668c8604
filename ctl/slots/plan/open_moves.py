"""Reconstructs an unfinished change from the cluster alone: its open slots, as moves.

This is for when there is no journal, because ctl ran on another machine or another tool started the move. An
open slot identifies both ends: the source names its target, or the target names its source.
"""

from ctl.changes.plan.change import Change, Move, Roster
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import count, slots_named
from gossip.slots import SlotSet


def unsent_slots(source: Member | None, slots: SlotSet) -> SlotSet:
    """Those of `slots` that `source` owns and is not migrating. Their keys on another node may be stale: a
    node that starts from an old file marks such slots as importing, although no move has begun.
    """
    return (slots & source.line.slots) - SlotSet(source.line.migrating) if source else SlotSet()


def plan_leftover(snapshot: ClusterSnapshot) -> Change | None:
    """Moves that finish every open slot; None when none is open.

    Raises PlanError for a slot with more than one source or target.
    """
    pairs: dict[int, set[tuple[str, str]]] = {}
    for view in snapshot.views:
        me = view.myself
        for slot, target in me.migrating.items():
            pairs.setdefault(slot, set()).add((me.node_id, target))
        for slot, source in me.importing.items():
            pairs.setdefault(slot, set()).add((source, me.node_id))
    if unclear := SlotSet(slot for slot, ends in pairs.items() if len(ends) > 1):
        raise PlanError(
            f"{slots_named(unclear, 'is')} open between more than two nodes, so their owner is unclear",
            "`ctl cluster fix` checks where their keys are.",
        )
    moves: dict[tuple[str, str], list[int]] = {}
    for slot, ends in sorted(pairs.items()):
        moves.setdefault(next(iter(ends)), []).append(slot)
    if not moves:
        return None
    steps = tuple(Move(source, target, SlotSet(slots)) for (source, target), slots in moves.items())
    total = sum(len(move.slots) for move in steps)
    return Change("resume", f"finish {count(total, 'open slot')}", Roster.of(snapshot), steps)
