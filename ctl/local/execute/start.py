"""Starts nodes of a local cluster again."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

import trio

from ctl.access.plan.passwords import DEFAULT
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather, gather_only, pause_after
from ctl.core.plan.bus_contact import heard
from ctl.core.plan.clusters import clusters_in
from ctl.core.plan.steps import Note, OnEvent, StageDone, StageStarted, Waiting, first_unmet
from ctl.errors import CtlError
from ctl.health.plan.findings.nodes import moved
from ctl.health.plan.findings.replication import kept_files
from ctl.inspection import Inspection
from ctl.local.execute import cluster as local
from ctl.local.execute.baseline import is_edited
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.includes import copy_included_edits
from ctl.local.execute.kept_files import protect_replicas
from ctl.local.execute.membership import end_node, with_password
from ctl.local.execute.node_conf import lines_by_name, password_in
from ctl.local.execute.node_files import read_text
from ctl.local.execute.ports import require_free
from ctl.local.execute.proxy_port import proxy_ports_of, require_for_start, wait_listening
from ctl.local.execute.reservations import reserved_ports
from ctl.local.execute.retired import retired_ports
from ctl.local.execute.versions import record_versions
from ctl.membership.plan.create import meet_command
from ctl.roles.plan.durable import unacknowledged
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from ctl.text import count
from node.base.files import exists
from node.resp.client import LinkError, ReplyError, TlsFailed

EXIT_WITHIN_S = 10.0
LINKED_WITHIN_S = 5.0
REPLACE_HINT = "`ctl cluster autopilot --once` replaces a lost node."


def obstacles(cluster: LocalCluster) -> dict[int, str]:
    """Phrases, by port, about the nodes that cannot or must not start."""
    overridden = "it is among the voters that were overridden, and they could form a second cluster"
    gone = {n.port: f"{cluster.conf_path(n)} is gone" for n in cluster.nodes if not cluster.has_files(n)}
    return dict.fromkeys(retired_ports(cluster), overridden) | gone


async def stopped_among(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> list[LocalNode]:
    """Those of `nodes` that have no process. A node that was just killed or shut down keeps its process
    while it saves and frees its memory, so this first waits until each has answered or exited.
    """

    async def settle(node: LocalNode) -> None:
        async with Fleet(cluster.sentinel_credentials if node.is_sentinel else cluster.credentials) as fleet:
            polling = Polling()
            while node.running:
                try:
                    await fleet.call(cluster.address(node), "PING")
                    return
                except ReplyError, TlsFailed:
                    return
                except LinkError:
                    await polling.pause()

    with trio.move_on_after(EXIT_WITHIN_S):
        await concurrently(partial(settle, node) for node in nodes if node.running)
    return [node for node in nodes if not node.running]


async def start_nodes(
    cluster: LocalCluster,
    nodes: Sequence[LocalNode],
    on_event: OnEvent,
    *,
    timeout_s: float,
    check: Callable[[LocalCluster], Awaitable[None]],
) -> ClusterSnapshot:
    """Starts `nodes`; returns once every running node reports cluster_state:ok and replicas are in sync.

    Nodes that have an obstacle or are no longer members are reported in notes, and not waited for.
    `check` runs once they answer, and raises if waiting would not help.
    Raises CtlError if a node exits or on a timeout; the nodes that were started keep running.
    """
    missing = "they do not answer"
    skipped = obstacles(cluster)
    for node in nodes:
        if node.port in skipped:
            on_event(Note(f"Node {node.port} is skipped: {skipped[node.port]}. {REPLACE_HINT}"))
    nodes = [node for node in nodes if node.port not in skipped]
    ports = {node.port for node in (*nodes, *cluster.running)}
    if not ports:
        raise CtlError("no node has its files", "`ctl cluster destroy` removes what is left.")
    for node in nodes:
        if not (node.running or node.is_sentinel):
            copy_included_edits(cluster.conf_path(node))
    cluster = before = _with_edited_password(cluster, nodes)
    try:
        with trio.fail_after(timeout_s):
            started_at = trio.current_time()
            title = f"start {count(len(nodes), 'node')}"
            on_event(StageStarted(title))
            async with Fleet(cluster.credentials) as fleet:
                cluster = await _launch(cluster, nodes, fleet, on_event)
                awaited = [node for node in cluster.nodes if node.port in ports or node.running]
                on_event(StageDone(title, round((trio.current_time() - started_at) * 1000)))
                await check(cluster)
                on_event(StageStarted("agree"))
                looked = await _look(cluster, awaited, fleet)
                await _introduce_moved(fleet, looked)
                while unmet := _unmet(_members(looked)):
                    missing = unmet
                    on_event(Waiting(missing))
                    await pause_after(looked.views)
                    looked = await _look(cluster, awaited, fleet)
                running = await _dismiss_outsiders(cluster, nodes, looked, on_event)
                snapshot = await _once_linked(fleet, running)
                record_versions(before, snapshot, on_event)
                for finding in kept_files(Inspection(snapshot)):
                    on_event(Note(f"{finding.text}. `ctl cluster check` says what to do with it."))
                await drop_lost(cluster, snapshot)
                return snapshot
    except trio.TooSlowError:
        raise CtlError(
            f"the nodes are running, but after {timeout_s:g} s {missing}",
            "`ctl cluster check` says what is wrong.",
        ) from None


def _with_edited_password(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> LocalCluster:
    """Records a requirepass that was edited in the files of all nodes, or ctl would be locked out."""
    if cluster.running or cluster.copied_from or cluster.credentials.user not in (None, DEFAULT):
        return cluster
    passwords = set()
    for conf in map(cluster.conf_path, nodes):
        text = read_text(conf)
        if not is_edited(conf, "requirepass") or lines_by_name(text).keys() & {"user default", "aclfile"}:
            return cluster
        passwords.add(password_in(text))
    return with_password(cluster, passwords.pop()) if len(passwords) == 1 else cluster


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
        if survivors := [str(node.port) for node in cluster.running if node.is_stopped]:
            cluster = local.mark_stopped(cluster, survivors, stopped=False)  # `stop` has failed
        stopped = [node for node in cluster.nodes if node.port in own and not node.running]
        require_for_start(cluster)
        require_free(cluster.host, [node.port for node in stopped])
        await protect_replicas(cluster, stopped, fleet, on_event)
        cluster = local.launch(cluster, stopped)
        await local.wait_ready(cluster, [node for node in cluster.nodes if node.port in own], fleet)
        await wait_listening(cluster)
    return cluster


async def _look(cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet) -> ClusterSnapshot:
    """Raises CtlError if one of the nodes has exited, since waiting would not bring it back."""
    for node in nodes:
        if not node.running:
            raise CtlError(
                f"node {node.port} exited meanwhile",
                f"Its log is {cluster.log_path(node)}. `ctl cluster start` starts it again.",
            )
    return await gather_only(fleet, map(cluster.address, nodes), "replication")


def _members(found: ClusterSnapshot) -> ClusterSnapshot:
    """Leaves out the nodes that the cluster does not know."""
    views = tuple(view for each in clusters_in(found) for view in each.views)
    return replace(found, views=views or found.views)


async def _dismiss_outsiders(
    cluster: LocalCluster, started: Sequence[LocalNode], found: ClusterSnapshot, on_event: OnEvent
) -> list[Address]:
    """Reports the nodes that are not members, and returns the others' addresses. A forgotten node that was
    just started is stopped again, because it would serve clients from an outdated slot map.
    """
    members = [view.address for view in _members(found).views]
    for view in found.views:
        if view.address in members:
            continue
        port = view.address.port
        if not view.others:
            on_event(Note(f"Node {port} is not a member. `ctl cluster add-node {port}` adds it."))
        elif any(node.port == port for node in started):
            await end_node(cluster, port, remove=False)
            home = cluster.directory / str(port)
            on_event(Note(f"Node {port} was stopped again: the cluster has forgotten it. Remove {home}."))
    return members


async def drop_lost(cluster: LocalCluster, snapshot: ClusterSnapshot) -> None:
    """Removes the nodes from the record that have no process, no directory and no place in the cluster."""
    members = {member.address for member in snapshot.members}
    for node in cluster.nodes:
        if not (cluster.address(node) in members or node.running or exists(cluster.node_directory(node))):
            await end_node(cluster, node.port, remove=True)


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
        snapshot = await gather(fleet, running, with_outsiders=True)
        ids = {view.myself.node_id for view in snapshot.views}
        lines = (line for view in snapshot.views for line in view.others if line.node_id in ids)
        if all(map(heard, lines)) or trio.current_time() > deadline_s:
            return snapshot
        await pause_after(snapshot.views)


def _behind(view: NodeView, running: set[str]) -> bool:
    """Whether the node is a replica whose primary is running but whose link to it is not up."""
    return view.myself.primary_id in running and view.info.get("master_link_status") != "up"


def _unmet(snapshot: ClusterSnapshot) -> str | None:
    epochs = [view.myself.config_epoch for view in snapshot.views if view.myself.slots]
    running = {view.myself.node_id for view in snapshot.views}
    return first_unmet(
        [f"{address} does not answer ({reason})" for address, reason in snapshot.unreachable.items()]
        + [f"{view.address} says cluster_state:fail" for view in snapshot.views if not view.state_ok]
        + [f"{view.address} is still synchronising" for view in snapshot.views if _behind(view, running)]
        + [unacknowledged(snapshot, view) for view in snapshot.views]
        + ["two primaries were elected in the same epoch" if len(set(epochs)) < len(epochs) else None]
    )
