"""Checks that a move neither destroys nor revives keys at either end."""

from collections.abc import Sequence

from ctl.changes.plan.change import Move
from ctl.changes.plan.only_copy import FIX_FIRST, only_copy
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.hidden_keys import count_hidden
from ctl.core.execute.read.key_counts import count_keys, count_keys_in
from ctl.core.plan.steps import PlanError
from ctl.slots.plan.open_moves import unsent_slots
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import count, slots_named
from gossip.slots import SlotSet


async def require_begun(fleet: Fleet, snapshot: ClusterSnapshot, moves: Sequence[Move]) -> None:
    """Raises PlanError if the keys that a target has in an open slot may be stale."""
    for move in moves:
        target, slots = snapshot.member(move.target), unsent_slots(snapshot.member(move.source), move.slots)
        if (
            slots
            and target
            and target.view
            and any((await count_keys(fleet, target.view.address, slots)).values())
        ):
            raise PlanError(
                f"{target.name} has keys that may be stale: no node is migrating {slots_named(slots)} to it",
                "`ctl cluster fix` shows what it would do with them.",
            )


async def require_clear_targets(fleet: Fleet, snapshot: ClusterSnapshot, moves: Sequence[Move]) -> None:
    """Raises PlanError if a target has keys in the slots of an atomic move.

    Redis would delete them, and Valkey crashes. Shoal refuses by itself, unless it knows them to be stale.
    """
    for move in moves:
        target = snapshot.member(move.target)
        if target and target.view and target.view.key_count and not target.server.startswith("shoal"):
            counts = await count_keys(fleet, target.view.address, move.slots - target.line.slots)
            if keys := sum(counts.values()):
                raise only_copy(target, f"{count(keys, 'key')} in the slots to move", FIX_FIRST)
            if keys := await count_hidden(fleet, target.view):
                raise only_copy(
                    target, f"{count(keys, 'key')} in other nodes' slots", "--no-atomic keeps them."
                )


async def require_no_other_keys(fleet: Fleet, giver: Member, slots: SlotSet, hint: str = FIX_FIRST) -> None:
    """Raises PlanError if `slots` include the node's last one, and it has keys elsewhere. Raises LinkError.

    Redis and Valkey would become replicas of the receiver, and drop those keys. Shoal stays a primary.
    """
    view, own = giver.view, giver.line.slots
    if view and view.key_count and own and not (own - slots or giver.server.startswith("shoal")):
        counts = await count_keys_in(fleet, view.address, SlotSet.all() - slots) or {}
        if keys := sum(counts.values()) or await count_hidden(fleet, view):
            raise only_copy(giver, f"{count(keys, 'key')}, which it would drop with its last slot", hint)
