"""Finds the remedy for a node that has run out of memory."""

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather
from ctl.errors import UnreachableError
from ctl.slots.plan.capacity import Capacity, Shortage, shortage_remedy
from ctl.snapshot import Address


async def memory_remedy(fleet: Fleet, node: Address, size_bytes: int = 0) -> str:
    """A hint with a maxmemory that leaves `node` some free memory, after `size_bytes` more."""
    try:
        snapshot = await gather(fleet, [node])
    except UnreachableError:
        return ""
    for view in snapshot.views:
        if view.address == node and (own := Capacity.of(node, view.info)).limit_bytes:
            needed_bytes = max(own.limit_bytes, own.used_bytes) + size_bytes
            return shortage_remedy(snapshot, [Shortage("", own, needed_bytes, is_accepted=own.is_cache)])
    return "Free memory on the node's machine."
