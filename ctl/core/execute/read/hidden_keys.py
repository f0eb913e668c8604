"""Counts and finds the keys that Redis hides.

Since 8.4, only DBSIZE counts those in slots that it neither owns nor imports.
"""

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import refused
from ctl.snapshot import Address, NodeView
from gossip.slots import SLOT_COUNT, SlotSet
from node.resp.client import ReplyError

SLOTS_AT_ONCE = 1000
_JOBS = ("cluster_slot_migration_active_tasks", "cluster_slot_migration_active_trim_running")


async def count_hidden(fleet: Fleet, view: NodeView) -> int:
    """How many keys the node hides; 0 while slots are moving. Raises LinkError."""
    if _JOBS[0] not in view.cluster_info or not view.key_count:
        return 0
    commands: list[tuple[str | int, ...]] = [("MULTI",), ("CLUSTER", "INFO"), ("DBSIZE",)]
    commands += [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in range(SLOT_COUNT)]
    match (await fleet.pipeline(view.address, [*commands, ("EXEC",)]))[-1]:
        case [bytes(state), int(total), *counts] if all(f"{name}:0".encode() in state for name in _JOBS):
            return total - sum(each for each in counts if isinstance(each, int))
    return 0


async def find_hidden(fleet: Fleet, address: Address, slots: SlotSet, owner: str) -> list[int]:
    """Those of the closed `slots` of `owner` in which the node has keys. Raises CtlError, LinkError.

    It imports each slot for a moment. A transaction keeps others from seeing that, and leaves none open.
    """
    found, ordered = list[int](), list(slots)
    for start in range(0, len(ordered), SLOTS_AT_ONCE):
        some = ordered[start : start + SLOTS_AT_ONCE]
        commands: list[tuple[str | int, ...]] = [("MULTI",)]
        for slot in some:
            commands += [
                ("CLUSTER", "SETSLOT", slot, "IMPORTING", owner),
                ("CLUSTER", "COUNTKEYSINSLOT", slot),
                ("CLUSTER", "SETSLOT", slot, "STABLE"),
            ]
        replies = (await fleet.pipeline(address, [*commands, ("EXEC",)]))[-1]
        if isinstance(replies, ReplyError):
            raise refused(address, "CLUSTER SETSLOT", replies)
        assert isinstance(replies, list), replies
        found += [slot for slot, keys in zip(some, replies[1::3], strict=True) if keys]
    return found
