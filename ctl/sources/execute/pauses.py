"""Lets ctl pause the writes of a Shoal cluster that runs transactions across shards.

Such a transaction reserves slots at several primaries. If it waits at a paused one, it keeps some of its
reservations at the others, and those hold up CLIENT PAUSE, CONFIG SET and CLIENT UNPAUSE there.
"""

from contextlib import AbstractAsyncContextManager

from ctl.backup.execute.fence import Fence, fenced
from ctl.core.execute.connect.fleet import Fleet
from ctl.snapshot import ClusterSnapshot

FENCE_S = 5.0
"""A fence holds back reads across shards too, and ctl waits twice as long for a node that hangs."""


def without_transactions(
    fleet: Fleet, snapshot: ClusterSnapshot | None, pause_s: float
) -> AbstractAsyncContextManager[Fence]:
    """Encloses a pause from its start to its end. Without a fence it can fail, but loses nothing."""
    return fenced(fleet, snapshot.slot_owners if snapshot else (), round(1000 * min(pause_s, FENCE_S)))
