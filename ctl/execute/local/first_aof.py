"""Waits for the first AOFs of local nodes, but not for their routine rewrites."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from ctl.errors import CtlError
from ctl.execute.aof import POLL_EVERY_S, may_be_writing_first
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_files import loaded_path
from ctl.execute.local.stop_record import info_of
from ctl.snapshot import Address


def loaded_aof(local: LocalCluster | None, address: Address) -> Path | None:
    """The AOF that this node would start from; None if it would not, or is not local."""
    for node in local.servers if local else ():
        if local and local.address(node) == address:
            with suppress(CtlError, OSError):
                kind, path = loaded_path(local.conf_path(node))
                return path if kind == "AOF" else None
    return None


async def await_first_rewrites(
    local: LocalCluster,
    nodes: Iterable[LocalNode],
    fleet: Fleet,
    say: Callable[[str], None],
    timeout_s: float,
) -> None:
    """Precedes a stop, since a node cannot exit during that rewrite. Raises CtlError after `timeout_s`."""
    deadline_s = trio.current_time() + timeout_s

    async def is_writing(node: LocalNode) -> bool:
        return may_be_writing_first(await info_of(local, node, fleet), loaded_aof(local, local.address(node)))

    async def one(node: LocalNode) -> None:
        if not await is_writing(node):
            return
        say(f"{local.address(node)} is writing its AOF")
        while await is_writing(node):
            if trio.current_time() > deadline_s:
                raise CtlError(
                    f"after {timeout_s:g} s {local.address(node)} is still writing its AOF",
                    "No node was stopped. Try again with a longer --timeout.",
                )
            await trio.sleep(POLL_EVERY_S)

    await concurrently(partial(one, node) for node in nodes if not node.is_sentinel)
