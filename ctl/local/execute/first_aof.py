"""Waits until the AOFs of local nodes have their data, but not for routine rewrites."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.aof import may_be_writing_first
from ctl.errors import CtlError
from ctl.health.plan.findings.disks import cannot_append
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.node_files import loaded_path
from ctl.local.execute.stop_record import has_stopped_cleanly, info_of
from ctl.snapshot import Address


def loaded_aof(local: LocalCluster | None, address: Address) -> Path | None:
    """The AOF that this node would start from; None if it would not, or is not local."""
    for node in local.servers if local else ():
        if local and local.address(node) == address:
            with suppress(CtlError, OSError):
                kind, path = loaded_path(local.conf_path(node))
                return path if kind == "AOF" else None
    return None


async def _primary_has_writes(local: LocalCluster, info: Mapping[str, str], fleet: Fleet) -> bool:
    """Whether this INFO is a replica's, and its primary is well or has stopped cleanly."""
    for node in (each for each in local.servers if str(each.port) == info.get("master_port")):
        if not node.running:
            return has_stopped_cleanly(local, node)
        theirs = await info_of(local, node, fleet)
        return bool(theirs) and not cannot_append(theirs)
    return info["role"] != "master"


async def await_complete_aofs(
    local: LocalCluster,
    nodes: Sequence[LocalNode],
    fleet: Fleet,
    say: Callable[[str], None],
    timeout_s: float,
) -> None:
    """Waits until the nodes' AOFs are complete; raises CtlError after `timeout_s`. A node cannot exit during
    its first rewrite, and a cache exits without the acknowledged writes that it has failed to append.
    """

    async def obstacle(node: LocalNode) -> tuple[str, str] | None:
        """Why the node cannot stop yet, and the remedy."""
        info = await info_of(local, node, fleet)
        if may_be_writing_first(info, loaded_aof(local, local.address(node))):
            return "is still writing its AOF", "Try again with a longer --timeout."
        may_lose = cannot_append(info) and info.get("durability_mode") != "durable"
        if may_lose and not await _primary_has_writes(local, info, fleet):
            promote = ", or promote a replica that can write" if int(info.get("connected_slaves", 0)) else ""
            give_up = f"To give up its latest writes: kill -9 {info['process_id']}"
            return "cannot write its AOF", f"Free space on its disk{promote}. {give_up}"
        return None

    async def one(node: LocalNode) -> None:
        if not (found := await obstacle(node)):
            return
        say(f"{local.address(node)} {found[0]}")
        async for _ in Polling(timeout_s):
            if not (found := await obstacle(node)):
                return
        phrase, remedy = found
        raise CtlError(
            f"after {timeout_s:g} s {local.address(node)} {phrase}", f"No node was stopped. {remedy}"
        )

    await concurrently(partial(one, node) for node in nodes if not node.is_sentinel)
