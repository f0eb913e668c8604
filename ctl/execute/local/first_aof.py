"""Waits until the AOFs of local nodes have their data, but not for routine rewrites."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from ctl.errors import CtlError
from ctl.execute.aof import POLL_EVERY_S, cannot_append, may_be_writing_first
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_files import loaded_path
from ctl.execute.local.stop_record import final_position, info_of
from ctl.snapshot import Address


def loaded_aof(local: LocalCluster | None, address: Address) -> Path | None:
    """The AOF that this node would start from; None if it would not, or is not local."""
    for node in local.servers if local else ():
        if local and local.address(node) == address:
            with suppress(CtlError, OSError):
                kind, path = loaded_path(local.conf_path(node))
                return path if kind == "AOF" else None
    return None


def _has_other_copy(local: LocalCluster, info: Mapping[str, str], stopping: set[int]) -> bool:
    """A primary needs a current replica that keeps running, and a replica a primary that has not crashed."""
    if info["role"] == "master":
        pattern = rf",port=(\d+),state=online,offset={info['master_repl_offset']},"
        return any(int(port) not in stopping for port in re.findall(pattern, " ".join(info.values())))
    primaries = (node for node in local.servers if str(node.port) == info.get("master_port"))
    return all(node.running or final_position(local, node) for node in primaries)


async def await_complete_aofs(
    local: LocalCluster,
    nodes: Sequence[LocalNode],
    fleet: Fleet,
    say: Callable[[str], None],
    timeout_s: float,
) -> None:
    """Precedes a stop, since a node cannot exit during its first rewrite, and exits without the writes that
    it has failed to append. Raises CtlError after `timeout_s`.
    """
    deadline_s, stopping = trio.current_time() + timeout_s, {node.port for node in nodes}

    async def obstacle(node: LocalNode) -> tuple[str, str] | None:
        """A phrase and its remedy."""
        info = await info_of(local, node, fleet)
        if may_be_writing_first(info, loaded_aof(local, local.address(node))):
            return "is still writing its AOF", "Try again with a longer --timeout."
        if cannot_append(info) and not _has_other_copy(local, info, stopping):
            remedy = f"Free space on its disk. To give up its latest writes: kill -9 {info['process_id']}"
            return "cannot write its AOF", remedy
        return None

    async def one(node: LocalNode) -> None:
        if not await obstacle(node):
            return
        say(f"{local.address(node)} is writing its AOF")
        while found := await obstacle(node):
            if trio.current_time() > deadline_s:
                phrase, remedy = found
                raise CtlError(
                    f"after {timeout_s:g} s {local.address(node)} {phrase}", f"No node was stopped. {remedy}"
                )
            await trio.sleep(POLL_EVERY_S)

    await concurrently(partial(one, node) for node in nodes if not node.is_sentinel)
