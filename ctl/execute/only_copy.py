"""Checks that a change discards no keys, when it is planned and again when it starts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ctl.execute.fleet import Fleet
from ctl.execute.hidden_keys import count_hidden
from ctl.execute.inspection import inspection_of
from ctl.plan.change import Step
from ctl.plan.findings.slots import AWAIT_HANDOVER, strays
from ctl.plan.only_copy import FIX_FIRST, given_up, only_copy, require_not_ahead, require_other_copy
from ctl.snapshot import ClusterSnapshot
from ctl.text import count, slots_named


async def require_other_copies(fleet: Fleet, snapshot: ClusterSnapshot, steps: Sequence[Step]) -> None:
    """Raises PlanError if a node whose data the steps give up may have the only copy of some keys."""
    members = given_up(snapshot, steps)
    for member in members:
        if member.view and (slots := member.view.undecided_slots - member.line.slots):
            raise only_copy(member, f"{slots_named(slots)}, whose handover is undecided", AWAIT_HANDOVER)
        if not member.line.slots:
            require_other_copy(snapshot, member)
            require_not_ahead(member, snapshot.member(member.line.primary_id or ""))
    if views := tuple(m.view for m in members if m.is_primary and m.view and m.view.key_count):
        looked = await inspection_of(fleet, ClusterSnapshot(views))
        for member, by_slot in strays(replace(looked, snapshot=snapshot)).items():
            raise only_copy(member, f"{count(sum(by_slot.values()), 'key')} in other nodes' slots", FIX_FIRST)
    for member in members:
        if member.is_primary and member.view and (keys := await count_hidden(fleet, member.view)):
            raise only_copy(member, f"{count(keys, 'key')} in other nodes' slots", FIX_FIRST)
