"""Creates a cluster, from local processes that ctl starts or from nodes that are already running."""

import math
import re
import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path

import trio

from ctl.core.execute.bus_probe import require_announced
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather_only, some_are_silent, view_of
from ctl.core.execute.runner import run
from ctl.core.plan.steps import Note, OnEvent, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, SilentBusError, StoppedByUserError, UnreachableError, UsageError
from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.adopt import without_data
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.limits import read_limits
from ctl.local.execute.node_conf import Directive, unquoted
from ctl.local.execute.open_access import require_password
from ctl.local.execute.proxy_port import proxy_ports, proxy_ports_of, require_for_new, wait_listening
from ctl.local.execute.reservations import reserved_directory, reserved_ports
from ctl.local.execute.versions import servers_of
from ctl.local.plan.footprint import require_room
from ctl.membership.plan.add_remove import needs_new_id
from ctl.membership.plan.convergence import plan_convergence
from ctl.membership.plan.create import (
    Layout,
    in_cluster,
    plan_create,
    plan_layout,
    primary_count,
    require_empty,
    with_voters,
)
from ctl.roles.execute.voters import await_records, set_voters
from ctl.roles.plan.durable import single_failure_note
from ctl.roles.plan.voters import WITNESS_ZONE, too_few_nodes
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot, NodeView
from ctl.text import count, listed
from gossip.placement import VOTERS_MIN
from node.resp.client import LinkError, ReplyError

CLEAN_UP_TIMEOUT_S = 3.0
STALL_S = 30.0
"""Without a timeout, a creation is given up after this long without progress."""
START_S = 0.5
"""Added to that for each node that starts: they share the cores, so all become ready at about one time."""
RESETS_MAX = 3
EXISTS = "The cluster already exists and is healthy."


@dataclass(frozen=True, slots=True)
class LocalSpec:
    """The options of `ctl cluster create` when no addresses are given.

    With `witness`, the last of the `node_count` nodes is one.
    """

    directory: Path
    host: str
    base_port: int | None
    node_count: int
    replicas: int
    server: tuple[str, ...]
    directives: tuple[Directive, ...]
    credentials: Credentials
    zones: tuple[str, ...] = ()
    witness: bool = False


async def create_local(
    spec: LocalSpec, on_event: OnEvent, *, timeout_s: float | None
) -> tuple[LocalCluster, ClusterSnapshot]:
    """Starts the nodes and joins them; for `timeout_s` see `join`. Raises CtlError.

    If it stops half-way, no process is left running. Ctrl-C (a cancellation) also removes the files. After an
    error they are kept for their logs, until `destroy` or the next `create`.
    """
    spec = replace(spec, host=await ip_of(spec.host))
    primary_count(spec.node_count - spec.witness, spec.replicas)
    if spec.witness and spec.node_count < VOTERS_MIN:
        raise too_few_nodes()
    if spec.witness and spec.zones:
        spec = replace(spec, zones=(*islice(cycle(spec.zones), spec.node_count - 1), WITNESS_ZONE))
    shared = proxy_ports(spec.directives)

    def choose(report: OnEvent) -> list[int]:
        own = choose_ports(spec.host, spec.base_port, spec.node_count, ports.CLUSTER, report)
        require_for_new(spec.host, shared, own)
        return [*own, *shared]

    with reserved_directory(spec.directory):
        require_unused_directory(spec.directory)
        require_room(spec.node_count, read_limits(), is_shoal=local.is_own(spec.server))
        async with reserved_ports(choose, on_event) as chosen:
            own, credentials = chosen[: spec.node_count], credentials_of(spec.credentials, spec.directives)
            cluster = local.prepare(
                spec.directory, spec.host, own, spec.server, spec.directives, credentials, spec.zones
            )
            return await or_give_up(cluster, _start_and_join(cluster, spec, on_event, timeout_s))


def choose_ports(
    host: str, wanted: int | None, count: int, use: ports.PortKind, on_event: OnEvent
) -> Sequence[int]:
    """Consecutive free ports; reports a note if they are not the default ones. Raises CtlError."""
    base_port, in_the_way = ports.choose_base_port(host, wanted, count, use)
    chosen = range(base_port, base_port + count)
    if in_the_way:
        busy = listed(map(str, in_the_way)) + (" (or its bus port)" if use.has_bus else "")
        on_event(Note(f"In use: {busy}. The nodes get {base_port} to {chosen[-1]} instead."))
    return chosen


async def or_give_up[Made](cluster: LocalCluster, making: Awaitable[Made]) -> Made:
    """Awaits `making`. If it fails, stops all processes of `cluster`: see `create_local`."""
    try:
        return await making
    except CtlError as error:
        await _give_up(cluster)
        hint = f"{error.hint} The nodes were stopped." if error.hint else _logs_hint(cluster)
        raise CtlError(error.text, hint, status=error.status) from error
    except trio.Cancelled:
        await _give_up(cluster)
        local.remove(cluster)
        raise StoppedByUserError("interrupted: the nodes were stopped and their files removed") from None
    except BaseException:
        await _give_up(cluster)
        raise


async def ip_of(host: str) -> str:
    """Resolves a host name. Raises UsageError for an unknown host."""
    try:
        return (await resolve([Address(host, 0)]))[0].host
    except UnreachableError:
        raise UsageError(f"no such host: {host}", "--host takes an address of this machine.") from None


def require_unused_directory(directory: Path) -> None:
    """Refuses a directory that is in use. A failed creation leaves only logs, and is removed for a retry.

    Raises CtlError.
    """
    _require_utf8("the directory's name", str(directory.absolute()))
    existing = local.load(directory)
    if existing is None:
        return
    running = f"{len(existing.running)} of its {count(len(existing.nodes), 'node')}"
    # Its nodes outlive a ctl that is killed, and may have served since.
    may_have_served = existing.phase == "creating" and len(without_data(existing)) < len(existing.nodes)
    if existing.phase != "ready" and not (existing.running or may_have_served):
        local.remove(existing)
        return
    if existing.phase != "ready" and existing.running:
        raise CtlError(
            f"an earlier create in {directory} has not finished ({running} running)",
            f"If no other ctl is running, `{existing.program} destroy` stops them. Then create again.",
        )
    raise CtlError(
        f"{directory} already holds {existing.kind} ({running} running)",
        f"`{existing.program} start` starts it, `{existing.program} destroy` removes it, --dir makes another "
        "elsewhere.",
    )


def _require_utf8(what: str, text: str) -> None:
    if re.search("[\ud800-\udfff]", text):  # Python's stand-ins for undecodable bytes
        raise UsageError(f"{what} is not valid UTF-8")


def credentials_of(given: Credentials, directives: Iterable[Directive]) -> Credentials:
    """ctl's login on new nodes: `given`, or else their `requirepass`. Raises UsageError if it cannot work."""
    pairs = [*directives]
    for name, value in [("the password", given.password or ""), *pairs]:
        _require_utf8(name, name + value)
    values = dict(pairs)
    required = unquoted(values.get("requirepass", ""))
    if not given.password and required:
        return replace(given, password=required)
    if given.password is None or values.keys() & {"user", "aclfile", "include"}:
        return given
    if not given.password:
        raise UsageError("--password is empty", "Give a password, or leave the option out.")
    if given.user not in (None, "default"):
        raise UsageError(
            f"new nodes have no user {given.user}",
            "Leave out --user and SHOAL_USER, or define the user with --node-option aclfile=FILE.",
        )
    if given.password != required:
        raise UsageError(
            "the directive requirepass differs from --password or SHOAL_PASSWORD", "Give only one of them."
        )
    return given


async def _start_and_join(
    cluster: LocalCluster, spec: LocalSpec, on_event: OnEvent, timeout_s: float | None
) -> tuple[LocalCluster, ClusterSnapshot]:
    title = f"start {count(len(cluster.nodes), 'node')}"
    on_event(StageStarted(title))
    started = trio.current_time()
    cluster = local.launch(cluster, cluster.nodes)
    start_s = timeout_s or STALL_S + START_S * len(cluster.nodes)
    async with Fleet(cluster.credentials, timeout_s=STALL_S) as fleet:
        try:
            with trio.fail_after(start_s):
                await local.wait_ready(cluster, cluster.nodes, fleet)
        except trio.TooSlowError:
            raise CtlError(
                f"timed out at: {title} (they do not answer after {start_s:g} s)",
                "Allow more time with --timeout.",
            ) from None
        on_event(StageDone(title, round((trio.current_time() - started) * 1000)))
        await require_password(cluster, on_event)
        nodes = await ask_empty(fleet, cluster.addresses)
    witnesses = [nodes.pop()] if spec.witness else []
    layout = with_voters(plan_layout(nodes, spec.replicas), witnesses)
    for note in layout.notes:
        on_event(Note(note))
    left_s = None if timeout_s is None else started + timeout_s - trio.current_time()
    snapshot = await join(layout, cluster.credentials, on_event, timeout_s=left_s)
    await wait_listening(cluster)
    cluster = replace(cluster.seen(servers_of(snapshot)), phase="ready")
    local.save(cluster)
    return cluster, snapshot


async def join(
    layout: Layout, credentials: Credentials, on_event: OnEvent, *, timeout_s: float | None
) -> ClusterSnapshot:
    """Turns running nodes into the cluster of `layout`. Without `timeout_s` it goes on as long as they make
    progress. Raises CtlError; after a SilentBusError the nodes are empty again, if that is possible.
    """
    limit_s, stall_s = (math.inf, STALL_S) if timeout_s is None else (timeout_s, math.inf)
    deadline = trio.current_time() + limit_s
    async with Fleet(credentials, timeout_s=STALL_S) as fleet:
        if not any(map(in_cluster, layout.nodes)):  # else an interrupted creation has set the epochs
            reused = filter(needs_new_id, layout.nodes)
            renewed = [await with_new_id(fleet, node, lambda text: on_event(Note(text))) for node in reused]
            layout = layout.with_views(renewed)
        try:
            views = await run(plan_create(layout), fleet, on_event, timeout_s=limit_s, stall_s=stall_s)
            left_s = min(deadline - trio.current_time(), stall_s)
            await require_announced(fleet, layout.nodes, layout.nodes, on_event, left_s)
        except SilentBusError as error:
            is_undone = await _disband(fleet, [node.address for node in layout.nodes])
            reset = "" if is_undone else "send CLUSTER RESET HARD to each node, and "
            raise SilentBusError(error.text, f"{error.hint} Then {reset}repeat the command.") from error
        if credentials.password:  # any shared change gives all nodes the key, which else takes a second
            await call_each(
                fleet, [layout.nodes[0].address], ("CLUSTER", "UNSHARE", "DIRECTIVE", "masterauth")
            )
        if layout.voters:
            await _name_voters(layout, fleet, on_event, min(deadline - trio.current_time(), stall_s))
        elif len(layout.nodes) > FEW_NODES:  # the plan's last step has just asked them all
            return ClusterSnapshot(tuple(views[address] for address in sorted(views)))
        snapshot = await gather_only(fleet, [node.address for node in layout.nodes])
    if note := single_failure_note(snapshot):
        on_event(Note(note))
    return snapshot


async def _disband(fleet: Fleet, nodes: Sequence[Address]) -> bool:
    """Resets the nodes of an unfinished cluster, unless a client has written to it. Whether all are empty."""
    for _ in range(RESETS_MAX):  # a MEET may still be on its way
        found = await gather_only(fleet, nodes)
        if found.unreachable or any(view.key_count for view in found.views):
            break
        if not any(map(in_cluster, found.views)):
            return True
        await call_each(fleet, nodes, ("CLUSTER", "RESET", "HARD"))
    return False


async def with_new_id(fleet: Fleet, node: NodeView, note: Callable[[str], None]) -> NodeView:
    """Resets an empty node that has been in another cluster. Raises CtlError."""
    try:
        await fleet.call(node.address, "CLUSTER", "RESET", "HARD")
    except ReplyError:
        note(f"{node.address} refuses CLUSTER RESET, and keeps its ID. Its former cluster must forget it.")
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return await view_of(fleet, node.address.expecting(None))


async def _name_voters(layout: Layout, fleet: Fleet, on_event: OnEvent, timeout_s: float) -> None:
    title, started = f"name {count(len(layout.voters), 'voter')}", trio.current_time()
    on_event(StageStarted(title))
    nodes, ids = [node.address for node in layout.nodes], [node.myself.node_id for node in layout.voters]
    await set_voters(fleet, nodes, ids, lambda text: on_event(Waiting(text)), timeout_s=max(timeout_s, 0))
    if any(node.record_state == "missing" for node in layout.nodes):
        left_s = max(started + timeout_s - trio.current_time(), 0)
        await await_records(fleet, nodes, lambda text: on_event(Waiting(text)), timeout_s=left_s)
    on_event(StageDone(title, round((trio.current_time() - started) * 1000)))


async def _give_up(cluster: LocalCluster) -> None:
    """Stops the processes listed in the cluster's record, and marks the record as failed."""
    with trio.CancelScope(shield=True):
        recorded = local.load(cluster.directory) or cluster
        await local.stop(recorded.nodes, timeout_s=CLEAN_UP_TIMEOUT_S, kill=True)
        local.save(replace(recorded, phase="failed"))


def _logs_hint(cluster: LocalCluster) -> str:
    return f"The nodes were stopped; their logs are {cluster.directory}/*/node.log."


async def resolve(addresses: Iterable[Address]) -> list[Address]:
    """Replaces host names with IP addresses, for CLUSTER MEET. Raises UnreachableError, UsageError."""
    resolved: list[Address] = []
    for address in addresses:
        try:
            found = await trio.socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
        except socket.gaierror as error:
            raise UnreachableError(f"{address}: no such host") from error
        # IPv4 first: a server bound to one family is more often bound to that one.
        ip = str(min(found, key=lambda entry: entry[0] != socket.AF_INET)[4][0])
        if Address(ip, address.port) in resolved:
            raise UsageError(f"{address} is named twice")
        resolved.append(Address(ip, address.port))
    return resolved


async def find_existing(
    fleet: Fleet, addresses: Sequence[Address], on_event: OnEvent, *, timeout_s: float
) -> ClusterSnapshot | None:
    """The cluster that these nodes already form, once it is healthy; None if none of them is in a cluster.

    Raises CtlError if it does not become healthy in time, or has other nodes too.
    """
    found = await gather_only(fleet, addresses)
    if not any(map(in_cluster, found.views)):
        return None
    await run(plan_convergence(addresses), fleet, on_event, timeout_s=timeout_s)
    on_event(Note(EXISTS))
    return await gather_only(fleet, addresses)


def existing_local(spec: LocalSpec) -> LocalCluster | None:
    """The requested cluster if its directory already holds it; None if the directory holds no cluster.

    Raises CtlError if it holds a different one.
    """
    cluster = local.load(spec.directory)
    if cluster is None or cluster.phase != "ready":
        return None
    ports = [node.port for node in cluster.nodes]
    lacking = sorted({*proxy_ports(spec.directives)} - {*proxy_ports_of(cluster)})
    if len(ports) != spec.node_count or spec.base_port not in (None, ports[0]) or lacking:
        raise CtlError(
            f"{spec.directory} holds another cluster: {count(len(ports), 'node')}, ports {ports[0]} to "
            f"{ports[-1]}{''.join(f', no proxy port {port}' for port in lacking)}",
            "`ctl cluster start` starts it, `ctl cluster destroy` removes it, --dir makes another elsewhere.",
        )
    return cluster


async def ask_empty(fleet: Fleet, addresses: Sequence[Address]) -> list[NodeView]:
    """The views of nodes that are to become a cluster, in the order given.

    Raises UnreachableError or PlanError, naming each node that does not answer, or is not empty.
    """
    snapshot = await gather_only(fleet, addresses)
    if snapshot.unreachable:
        raise some_are_silent(snapshot.unreachable)
    require_empty(snapshot.views)
    views = {view.address: view for view in snapshot.views}
    return [views[address] for address in addresses]
