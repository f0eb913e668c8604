"""Keeps the start or stop of local nodes from ending others whose disks are full."""

from collections.abc import Collection
from contextlib import suppress

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.full_disks import require_surviving_copies
from ctl.core.execute.read.gather import gather_only
from ctl.errors import UnreachableError
from ctl.local.execute.cluster import LocalCluster, LocalNode, is_own

PATIENCE_S = 1.0


async def require_surviving_others(local: LocalCluster, nodes: Collection[LocalNode]) -> None:
    """Raises PlanError if a start or stop of `nodes` would make a shard's last copy exit on a full disk."""
    others = [node for node in local.running if node not in nodes and not is_own(local.server_of(node))]
    if nodes and others and not local.watched:
        with suppress(UnreachableError):
            async with Fleet(local.credentials) as fleet:
                snapshot = await gather_only(fleet, local.seeds(local.running), patience_s=PATIENCE_S)
                await require_surviving_copies(fleet, snapshot, stopped={node.port for node in nodes})
