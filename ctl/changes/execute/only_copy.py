"""Checks that a change discards no keys, when it is planned and again when it starts."""

from collections.abc import Sequence
from dataclasses import replace

from ctl.changes.plan.change import Move, Step
from ctl.changes.plan.only_copy import FIX_FIRST, given_up, only_copy, require_not_ahead, require_other_copy
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.hidden_keys import count_hidden
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.plan.clocks import require_no_early_expiry
from ctl.health.plan.findings.slots import AWAIT_HANDOVER, strays
from ctl.inspection import parse_functions
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count, slots_named


async def require_other_copies(fleet: Fleet, snapshot: ClusterSnapshot, steps: Sequence[Step]) -> None:
    """Raises PlanError if a node whose data the steps give up may have the only copy of some keys, or if
    moved keys would expire early.
    """
    require_no_early_expiry(snapshot, steps)
    members = given_up(snapshot, steps)
    for member in members:
        if member.view and (slots := member.view.undecided_slots - member.line.slots):
            raise only_copy(member, f"{slots_named(slots)}, whose handover is undecided", AWAIT_HANDOVER)
        if not member.line.slots:
            require_other_copy(snapshot, member)
            require_not_ahead(member, snapshot.member(member.line.primary_id or ""))
        else:
            for replica in snapshot.replicas_of(member.node_id):  # they follow its last slot
                require_not_ahead(replica, member)
    await require_other_libraries(fleet, snapshot, steps)
    if views := tuple(m.view for m in members if m.is_primary and m.view and m.view.key_count):
        looked = await inspection_of(fleet, ClusterSnapshot(views))
        for member, by_slot in strays(replace(looked, snapshot=snapshot)).items():
            raise only_copy(member, f"{count(sum(by_slot.values()), 'key')} in other nodes' slots", FIX_FIRST)
    for member in members:
        if member.is_primary and member.view and (keys := await count_hidden(fleet, member.view)):
            raise only_copy(member, f"{count(keys, 'key')} in other nodes' slots", FIX_FIRST)


async def require_other_libraries(fleet: Fleet, snapshot: ClusterSnapshot, steps: Sequence[Step]) -> None:
    """Raises PlanError if the steps empty a primary with its own library. Slots move without those."""
    leaving = given_up(snapshot, steps)
    takers = {step.target for step in steps if isinstance(step, Move)}
    staying = [
        m.view.address
        for m in snapshot.primaries
        if m.view and m not in leaving and (m.node_id in takers or m not in snapshot.witnesses)
    ]
    emptied = {m.view.address: m for m in leaving if m.view and m.line.slots}
    for address, name in (await own_libraries(fleet, [*emptied], staying)).items():
        hint = "Load the same code on the other primaries, or remove it with FUNCTION DELETE."
        raise only_copy(emptied[address], f"the function library {name}", hint)


async def own_libraries(
    fleet: Fleet, nodes: Sequence[Address], others: Sequence[Address]
) -> dict[Address, str]:
    """Names a library of each node that has one whose code is on none of the `others`."""
    if not nodes:
        return {}
    answers = await call_each(fleet, [*nodes, *others], ("FUNCTION", "LIST", "WITHCODE"))
    found = {each.node: {*(parse_functions(each.reply) or {}).items()} for each in answers}
    kept = [found[other] for other in others]
    return {node: min(lost)[0] for node in nodes if (lost := found[node].difference(*kept))}
