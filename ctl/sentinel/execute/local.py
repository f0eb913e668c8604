"""Creates and starts a local primary with replicas and sentinels; servers start before sentinels."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from ctl.access.execute.missed_rotation import require_rotated
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.plan.steps import OnEvent, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, UsageError
from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.includes import copy_included_edits
from ctl.local.execute.kept_files import protect_replicas
from ctl.local.execute.node_conf import Directive, MonitorConfig, render_sentinel, render_server
from ctl.local.execute.open_access import require_password
from ctl.local.execute.reservations import reserved_directory, reserved_ports
from ctl.local.execute.versions import record_versions
from ctl.membership.execute.create import (
    choose_ports,
    credentials_of,
    ip_of,
    or_give_up,
    require_unused_directory,
)
from ctl.sentinel.execute.convergence import wait_for_convergence
from ctl.sentinel.execute.gather import PROGRAM, watch_of
from ctl.sentinel.execute.strangers import require_unwatched
from ctl.sentinel.snapshot import SentinelSnapshot
from ctl.snapshot import Address, parse_info
from node.resp.client import LinkError, ReplyError


@dataclass(frozen=True, slots=True)
class SentinelSpec:
    """The options of `ctl sentinel create`."""

    directory: Path
    host: str
    base_port: int | None
    sentinel_port: int | None
    replicas: int
    sentinels: int
    name: str
    quorum: int
    down_after_ms: int
    failover_timeout_ms: int
    server: tuple[str, ...]
    directives: tuple[Directive, ...]
    credentials: Credentials


async def create_watched(
    spec: SentinelSpec, on_event: OnEvent, *, timeout_s: float, owns_ports: bool = False
) -> tuple[LocalCluster, SentinelSnapshot]:
    """Starts servers and sentinels. Raises CtlError. If it stops half-way, it cleans up as described in
    `ctl.membership.execute.create`. If the caller `owns_ports`, no other deployment can know them.
    """
    host = await ip_of(spec.host)
    with reserved_directory(spec.directory):
        require_unused_directory(spec.directory)
        async with reserved_ports(partial(_choose_ports, spec, host), on_event) as chosen:
            await require_unwatched(host, () if owns_ports else chosen)
            cluster = _prepare(spec, host, chosen[: spec.replicas + 1], chosen[spec.replicas + 1 :])
            return await or_give_up(cluster, _start_all(cluster, on_event, timeout_s))


def _choose_ports(spec: SentinelSpec, host: str, on_event: OnEvent) -> list[int]:
    """The ports of the servers, then those of the sentinels. Raises CtlError."""
    servers = choose_ports(host, spec.base_port, spec.replicas + 1, ports.SERVERS, on_event)
    sentinels = choose_ports(host, spec.sentinel_port, spec.sentinels, ports.SENTINELS, on_event)
    if set(servers) & set(sentinels):
        raise UsageError(
            f"servers would have ports {servers[0]} to {servers[-1]}, sentinels {sentinels[0]} to "
            f"{sentinels[-1]}",
            "Give them other ports with --base-port and --sentinel-port.",
        )
    return [*servers, *sentinels]


def _prepare(spec: SentinelSpec, host: str, servers: Sequence[int], sentinels: Sequence[int]) -> LocalCluster:
    directory = spec.directory.absolute()
    cluster = LocalCluster(
        directory=directory,
        host=host,
        server=spec.server,
        nodes=(*map(LocalNode, servers), *(LocalNode(port, is_sentinel=True) for port in sentinels)),
        phase="creating",
        made_directory=not directory.exists(),
        credentials=credentials_of(spec.credentials, spec.directives),
        watched=spec.name,
    )
    local.lay_out(cluster, partial(_conf, cluster, spec))
    return cluster


def _conf(cluster: LocalCluster, spec: SentinelSpec, node: LocalNode) -> str:
    home, given = cluster.node_directory(node), cluster.credentials
    primary = cluster.address(cluster.servers[0])
    if node.is_sentinel:
        watching = MonitorConfig(
            spec.name, primary, spec.quorum, spec.down_after_ms, spec.failover_timeout_ms, parallel_syncs=1
        )
        mode = [f"{name} {value}\n" for name, value in spec.directives if name == "protected-mode"]
        return render_sentinel(cluster.host, node.port, home, watching, given) + "".join(mode)
    follows = None if node == cluster.servers[0] else primary
    return render_server(cluster.host, node.port, home, spec.directives, given.tls, follows)


async def _start_all(
    cluster: LocalCluster, on_event: OnEvent, timeout_s: float
) -> tuple[LocalCluster, SentinelSnapshot]:
    cluster, snapshot = await start_watched(cluster, cluster.nodes, on_event, timeout_s=timeout_s)
    cluster = replace(cluster, phase="ready")
    local.save(cluster)
    return cluster, snapshot


async def start_watched(
    cluster: LocalCluster, nodes: Sequence[LocalNode], on_event: OnEvent, *, timeout_s: float
) -> tuple[LocalCluster, SentinelSnapshot]:
    """Starts `nodes`, servers before sentinels; returns once all running nodes know each other and agree.

    Raises CtlError if a node exits or on a timeout; the nodes that were started keep running.
    """
    deadline_s = trio.current_time() + timeout_s
    try:
        with trio.fail_at(deadline_s):
            async with Fleet(cluster.credentials) as fleet:
                servers = [node for node in nodes if not node.is_sentinel]
                for node in filter(cluster.has_files, servers):
                    copy_included_edits(cluster.conf_path(node))
                ports.require_free(cluster.host, [node.port for node in nodes])
                await protect_replicas(cluster, nodes, fleet, on_event)
                cluster = await _launch(cluster, servers, "server", fleet, on_event)
                if cluster.phase == "creating":
                    await require_password(cluster, on_event)
                # A sentinel asks a primary for its replicas when it connects, and then every ten seconds.
                await _until_followed(cluster, fleet, on_event)
                sentinels = [node for node in nodes if node.is_sentinel]
                cluster = await _launch(cluster, sentinels, "sentinel", fleet, on_event)
    except trio.TooSlowError:
        raise CtlError(f"the nodes do not answer after {timeout_s:g} s") from None
    running = cluster.running
    if not any(node.is_sentinel for node in running):
        raise CtlError(
            "the servers are running, but no sentinel watches them",
            "`ctl sentinel start` starts all that are down.",
        )
    await require_rotated(cluster, PROGRAM)
    began_s = trio.current_time()
    on_event(StageStarted("agree"))
    async with watch_of(cluster).party() as party:
        snapshot = await wait_for_convergence(
            party,
            on_event,
            servers=sum(not node.is_sentinel for node in running),
            sentinels=sum(node.is_sentinel for node in running),
            timeout_s=deadline_s - began_s,
        )
    on_event(StageDone("agree", round((trio.current_time() - began_s) * 1000)))
    return record_versions(cluster, snapshot.servers, on_event), snapshot


async def _launch(
    cluster: LocalCluster, nodes: Sequence[LocalNode], what: str, fleet: Fleet, on_event: OnEvent
) -> LocalCluster:
    if not nodes:
        return cluster
    title = f"start {len(nodes)} {what}{'s' if len(nodes) > 1 else ''}"
    on_event(StageStarted(title))
    began_s = trio.current_time()
    cluster = local.launch(cluster, nodes)
    started = {node.port for node in nodes}
    await local.wait_ready(cluster, [node for node in cluster.nodes if node.port in started], fleet)
    on_event(StageDone(title, round((trio.current_time() - began_s) * 1000)))
    return cluster


async def _until_followed(cluster: LocalCluster, fleet: Fleet, on_event: OnEvent) -> None:
    """Waits until every running replica has synced with its primary, if that is running."""
    running = [cluster.address(node) for node in cluster.running if not node.is_sentinel]
    for address in running:
        async for _ in Polling():
            info = await _replication(fleet, address)
            follows = Address(info.get("master_host", ""), int(info.get("master_port", "0")))
            if follows not in running or info.get("master_link_status") == "up":
                break
            on_event(Waiting(f"{address} is still synchronising"))


async def _replication(fleet: Fleet, address: Address) -> dict[str, str]:
    try:
        reply = await fleet.call(address, "INFO", "replication")
    except LinkError, ReplyError:
        return {}  # the later check of all nodes reports what is wrong
    return parse_info(reply.decode()) if isinstance(reply, bytes) else {}
