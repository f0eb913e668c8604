"""Runs the full syncs of a node in this process."""

import time
from unittest.mock import patch

import trio

from node.app.node import Node
from node.replication.replicas import ReplicaState
from waiting import TIMEOUT_S


async def syncs_finished(node: Node) -> None:
    """Waits for a node whose tasks are running. Trio's clock does not jump meanwhile."""
    end_s = time.monotonic() + TIMEOUT_S
    while any(r.state in (ReplicaState.WAITING, ReplicaState.LOADING) for r in node.replication.replicas):
        assert time.monotonic() < end_s, "the full syncs do not end"
        with patch.object(node.replication.primary, "_is_time", lambda _waiting: True):
            node.replication.primary.start_waiting()
        await trio.lowlevel.checkpoint()


def finish_syncs(node: Node) -> None:
    """Runs a node's tasks until the replicas that have asked have their snapshots."""

    async def run() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.snapshots.run)
            with patch.object(node.replication, "_nursery", nursery):
                await syncs_finished(node)
            nursery.cancel_scope.cancel()

    trio.run(run)
