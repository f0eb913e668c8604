"""Whether a node's data may be given up. Asked before a node is deleted, reset or given another primary."""

from __future__ import annotations

from collections.abc import Sequence

from ctl.plan.change import Leave, Move, Step
from ctl.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member, owners
from ctl.text import slots_named
from gossip.slots import SlotSet

FIX_FIRST = "Run `ctl cluster fix` first."


def only_copy(member: Member, of: str, hint: str) -> PlanError:
    return PlanError(f"{member.name} may have the only copy of {of}", hint)


def require_other_copy(snapshot: ClusterSnapshot, member: Member) -> None:
    """Raises PlanError if a member without slots may have keys that no primary serves."""
    if member.view is not None and not member.view.key_count:
        return
    if member.line.importing:
        moved = f"keys of {slots_named(SlotSet(member.line.importing))}, whose move is unfinished"
        raise only_copy(member, moved, FIX_FIRST)
    primary = snapshot.member(member.line.primary_id or "")
    if primary is not None and primary.node_id in owners(snapshot):
        if primary.view is None or primary.view.election_wait:
            raise only_copy(
                member,
                f"its shard, whose primary {primary.name} is down",
                "Bring the primary back, or promote a replica: `ctl cluster failover NODE --force`.",
            )
    elif snapshot.uncovered:
        raise only_copy(member, "slots that have no owner", FIX_FIRST)


def given_up(snapshot: ClusterSnapshot, steps: Sequence[Step]) -> list[Member]:
    """The members that leave, or that lose their last slot and so become replicas."""
    left: dict[str, SlotSet] = {}
    for step in steps:
        if isinstance(step, Leave):
            left[step.node] = SlotSet()
        elif isinstance(step, Move) and (source := snapshot.member(step.source)) and source.line.slots:
            left[step.source] = left.get(step.source, source.line.slots) - step.slots
    return [member for member in snapshot.members if member.node_id in left and not left[member.node_id]]
