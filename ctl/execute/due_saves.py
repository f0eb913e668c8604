"""Remembers the nodes that a repair has given saved keys, until they have saved them too.

The cluster's state does not show that, so an interrupted repair leaves an empty file for each node.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from ctl.execute.context import ChangeContext
from ctl.execute.journal import state_directory
from ctl.execute.slots.receivers import relies_on_snapshots, save_receiver
from ctl.snapshot import ClusterSnapshot, NodeView


def record_due(node_id: str) -> None:
    """A full or read-only disk prevents no repair."""
    with suppress(OSError):
        _path(node_id).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _path(node_id).touch()


def due_nodes(snapshot: ClusterSnapshot) -> list[NodeView]:
    return [view for view in snapshot.views if os.path.exists(_path(view.myself.node_id))]


async def save_due(context: ChangeContext, node: NodeView) -> None:
    """A failed save is only a note."""
    if await relies_on_snapshots(context, node):
        await save_receiver(context, node, is_required=False)
    with suppress(OSError):
        _path(node.myself.node_id).unlink()


def _path(node_id: str) -> Path:
    return state_directory() / f"unsaved-{node_id}"
