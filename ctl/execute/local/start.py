"""Starts nodes of a local cluster again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.execute.gather import gather, gather_only, pause_after
from ctl.execute.local import cluster as local
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.ports import require_free
from ctl.execute.local.proxy_port import proxy_ports_of, require_for_start, wait_listening
from ctl.execute.local.reservations import reserved_ports
from ctl.execute.local.versions import record_versions
from ctl.plan.bus_contact import heard
from ctl.plan.create import meet_command
from ctl.plan.durable import unacknowledged
from ctl.plan.findings.nodes import moved
from ctl.plan.steps import OnEvent, StageDone, StageStarted, Waiting, first_unmet
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from ctl.text import count

LINKED_WITHIN_S = 5.0


async def start_nodes(
    cluster: LocalCluster, nodes: Sequence[LocalNode], on_event: OnEvent, *, timeout_s: float
) -> ClusterSnapshot:
    """Starts `nodes`; returns once every running node reports cluster_state:ok and replicas are in sync.

    Raises CtlError if a node exits or on a timeout; the nodes that were started keep running.
    """
    missing = "they do not answer"
    try:
        with trio.fail_after(timeout_s):
            started_at = trio.current_time()
            title = f"start {count(len(nodes), 'node')}"
            on_event(StageStarted(title))
            async with Fleet(cluster.credentials) as fleet:
                cluster = await _launch(cluster, nodes, fleet, on_event)
                on_event(StageDone(title, round((trio.current_time() - started_at) * 1000)))
                on_event(StageStarted("agree"))
                running = [cluster.address(node) for node in cluster.running]
                looked = await gather_only(fleet, running, "replication")
                await _introduce_moved(fleet, looked)
                while unmet := _unmet(looked):
                    missing = unmet
                    on_event(Waiting(missing))
                    await pause_after(looked.views)
                    looked = await gather_only(fleet, running, "replication")
                snapshot = await _once_linked(fleet, running)
                record_versions(cluster, snapshot, on_event)
                return snapshot
    except trio.TooSlowError:
        raise CtlError(
            f"the nodes are running, but after {timeout_s:g} s {missing}",
            "`ctl cluster check` says what is wrong.",
        ) from None


async def _launch(
    cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet, on_event: OnEvent
) -> LocalCluster:
    """Starts those of `nodes` that no other ctl has started meanwhile, and waits until they answer.

    Raises CtlError, also if one of their ports is in use.
    """
    local.require_original(cluster)
    own = {node.port for node in nodes}
    needed = [*own, *proxy_ports_of(cluster)]
    async with reserved_ports(lambda _: needed, on_event):
        cluster = replace(cluster, nodes=(local.load(cluster.directory) or cluster).nodes)
        stopped = [node for node in cluster.nodes if node.port in own and not node.running]
        require_for_start(cluster)
        require_free(cluster.host, [node.port for node in stopped])
        cluster = local.launch(cluster, stopped)
        await local.wait_ready(cluster, [node for node in cluster.nodes if node.port in own], fleet)
        await wait_listening(cluster)
    return cluster


async def _introduce_moved(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    """Reintroduces nodes that still look for each other at old addresses."""
    for view in snapshot.views:
        for member in moved(snapshot, view):
            assert member.view is not None, "it answers"
            await fleet.call(view.address, *meet_command(member.view))


async def _once_linked(fleet: Fleet, running: Sequence[Address]) -> ClusterSnapshot:
    """A snapshot in which the nodes have reopened their bus links. The wait is limited, because the cluster
    already serves without them. Raises UnreachableError.
    """
    deadline_s = min(
        trio.current_time() + LINKED_WITHIN_S, trio.current_effective_deadline() - LINKED_WITHIN_S
    )
    while True:
        snapshot = await gather(fleet, running)
        ids = {view.myself.node_id for view in snapshot.views}
        lines = (line for view in snapshot.views for line in view.others if line.node_id in ids)
        if all(map(heard, lines)) or trio.current_time() > deadline_s:
            return snapshot
        await pause_after(snapshot.views)


def _behind(view: NodeView, running: set[str]) -> bool:
    """Whether the node is a replica whose primary is running but whose link to it is not up."""
    return view.myself.primary_id in running and view.info.get("master_link_status") != "up"


def _unmet(snapshot: ClusterSnapshot) -> str | None:
    running = {view.myself.node_id for view in snapshot.views}
    return first_unmet(
        [f"{address} does not answer ({reason})" for address, reason in snapshot.unreachable.items()]
        + [f"{view.address} says cluster_state:fail" for view in snapshot.views if not view.state_ok]
        + [f"{view.address} is still synchronising" for view in snapshot.views if _behind(view, running)]
        + [unacknowledged(snapshot, view) for view in snapshot.views]
    )
