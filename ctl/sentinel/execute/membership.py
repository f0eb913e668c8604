"""Adds or removes a replica or a sentinel."""

from collections.abc import Iterable

import trio

from ctl.access.plan.copy_users import Settings, other_settings
from ctl.access.plan.users import shared
from ctl.changes.execute.only_copy import own_libraries
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.settings import CONFIG, settings_of
from ctl.core.execute.read.users import give_users, save, shared_users, users_of
from ctl.core.plan.steps import Note, OnEvent, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, UnreachableError, UsageError
from ctl.inspection import parse_config
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.membership import common_directives, copy_users, end_node, next_port, pattern
from ctl.local.execute.node_conf import MonitorConfig, quoted, render_sentinel, render_server
from ctl.local.execute.node_files import read_directives
from ctl.local.execute.save_state import save_state
from ctl.sentinel.execute.convergence import wait_for_convergence
from ctl.sentinel.execute.deployment import save_sentinel
from ctl.sentinel.execute.gather import NOT_ONE, SentinelConnections, ask_sentinel, reason_of
from ctl.sentinel.execute.strangers import require_no_strangers, require_unwatched
from ctl.sentinel.plan.membership import AlreadyMemberError, Removal, require_unused
from ctl.sentinel.snapshot import SentinelSnapshot, address_of
from ctl.snapshot import Address, parse_info, server_name
from ctl.text import count
from node.resp.client import LinkError, ReplyError

TAKEN = "Duplicate master name"
STOP_IT = "Stop it, then remove it again."
OF_ALL = ("sentinel-user", "sentinel-pass", "resolve-hostnames", "announce-hostnames")
OF_PRIMARY = ("auth-user", "auth-pass", "rename-command", "notification-script", "client-reconfig-script")


def watching_of(snapshot: SentinelSnapshot) -> MonitorConfig:
    """The existing sentinels' settings for the primary, to give to a new sentinel."""
    reported = next(view.primary for view in snapshot.sentinels if view.primary)
    assert snapshot.primary.address is not None, "sentinels know where it is"
    return MonitorConfig(
        snapshot.name,
        snapshot.primary.address,
        snapshot.quorum,
        int(reported["down-after-milliseconds"]),
        int(reported["failover-timeout"]),
        int(reported["parallel-syncs"]),
    )


async def start_one_more(
    cluster: LocalCluster, snapshot: SentinelSnapshot, on_event: OnEvent, *, is_sentinel: bool
) -> tuple[LocalCluster, Address]:
    """Starts a new local replica or sentinel. Raises CtlError if it does not start."""
    node = LocalNode(next_port(cluster, is_sentinel=is_sentinel), is_sentinel=is_sentinel)
    await require_unwatched(cluster.host, [node.port], snapshot)
    home, given = cluster.node_directory(node), cluster.credentials
    if not is_sentinel:
        async with Fleet(given) as fleet:
            for note in await save_state(cluster, [pattern(cluster)], fleet):
                on_event(Note(note))
    watching = watching_of(snapshot)
    if is_sentinel:
        own = cluster.sentinel_credentials.password
        text = render_sentinel(cluster.host, node.port, home, watching, given, own) + _shared_lines(cluster)
    else:
        directives = list(common_directives(cluster))
        if given.password and "requirepass" not in dict(directives):
            directives.append(("requirepass", quoted(given.password)))
        text = render_server(cluster.host, node.port, home, directives, given.tls, watching.primary)
    local.write_conf(cluster, node, text)
    if not is_sentinel:
        copy_users(cluster, home, ())
    cluster = local.update(cluster, lambda now: now.with_node(node))
    cluster = local.launch(cluster, [node])
    async with Fleet(given) as fleet:
        await local.wait_ready(cluster, cluster.nodes[-1:], fleet)
    return cluster, cluster.address(node)


def _shared_lines(cluster: LocalCluster) -> str:
    """The logins and other settings of a local sentinel that SENTINEL MASTER does not report."""
    wanted = (*OF_ALL, *(f"{option} {cluster.watched} " for option in OF_PRIMARY))
    model = max(filter(cluster.has_files, cluster.sentinels), key=lambda node: node.running, default=None)
    lines = read_directives(cluster.conf_path(model)) if model else ()
    return "".join(
        f"{name} {value}\n"
        for name, value in lines
        if name == "protected-mode" or (name == "sentinel" and value.startswith(wanted))
    )


async def take_in(
    party: SentinelConnections,
    snapshot: SentinelSnapshot,
    address: Address,
    on_event: OnEvent,
    *,
    is_sentinel: bool,
) -> None:
    """Adds a replica or sentinel that is already running. Raises CtlError if it refuses or has data."""
    watching = watching_of(snapshot)
    fleet = party.sentinels if is_sentinel else party.servers
    if not is_sentinel:
        require_unused(snapshot, address, await _info(fleet, address))
    for doubt in await require_no_strangers(fleet, snapshot, address, is_sentinel=is_sentinel):
        on_event(Note(doubt))
    if is_sentinel:
        commands = _watch_commands(watching, party.watch.server_credentials)
    else:
        await _require_no_own_library(fleet, address, watching.primary)
        await _share_users(fleet, snapshot, address)  # first: a retry leaves a replica alone
        primary = watching.primary
        login = await _replication_login(fleet, snapshot)
        commands = [("CONFIG", "SET", name, value) for name, value in login.items()]
        commands.append(("REPLICAOF", primary.host, str(primary.port)))
    for command in commands:
        try:
            await fleet.call(address, *command)
        except ReplyError as error:
            if is_sentinel and reason_of(error) == NOT_ONE:
                raise UsageError(
                    f"{address} {NOT_ONE}", "Without --sentinel it becomes a replica."
                ) from error
            if TAKEN in error.text:
                raise await _already_monitoring(party, snapshot, address) from error
            raise refused(address, " ".join(command[:2]), error) from error
        except LinkError as error:
            raise UnreachableError(str(error)) from error
    if not is_sentinel:
        try:
            await save(fleet, address)
        except CtlError as error:
            on_event(Note(f"{address} has its role and users only until it restarts: {error.text}."))


async def _require_no_own_library(fleet: Fleet, address: Address, primary: Address) -> None:
    if lost := await own_libraries(fleet, [address], [primary]):
        raise CtlError(
            f"{address} has the function library {lost[address]}, which it would lose",
            "Load the same code on the primary, or remove it with FUNCTION DELETE.",
        )


async def _replication_login(fleet: Fleet, snapshot: SentinelSnapshot) -> dict[str, str]:
    """The directives with which the servers log in to their primary; else ctl's login. Raises CtlError."""
    own = fleet.credentials
    if not own.password:
        return {}
    views = sorted(snapshot.servers.views, key=lambda view: view.info.get("master_link_status") != "up")
    for login in (await settings_of(fleet, views, ("masteruser", "masterauth"), CONFIG)).values():
        if login.get("masterauth"):
            return login
    return {"masteruser": own.user or "", "masterauth": own.password}


async def _already_monitoring(
    party: SentinelConnections, snapshot: SentinelSnapshot, address: Address
) -> CtlError:
    """The error for a sentinel that already monitors a primary of this name."""
    there = await ask_sentinel(party.sentinels, address, snapshot.name)
    if there.sentinel_id in {view.sentinel_id for view in snapshot.sentinels}:
        return AlreadyMemberError(f"{address} already watches {snapshot.name}")
    return CtlError(
        f"{address} already watches a different primary named {snapshot.name}",
        f"`redis-cli -h {address.host} -p {address.port} SENTINEL REMOVE {snapshot.name}` removes it.",
    )


async def _share_users(fleet: Fleet, snapshot: SentinelSnapshot, address: Address) -> None:
    """Copies the users that are identical on all servers. ACL users are not replicated, so the replica would
    otherwise lock clients out when it takes over.
    """
    servers = [member.view.address for member in snapshot.servers.members if member.view]
    users = await shared_users(fleet, servers)
    await give_users(fleet, address, server_name(parse_info(await _info(fleet, address))), users)


async def share_sentinel_users(fleet: Fleet, snapshot: SentinelSnapshot, address: Address) -> None:
    """Gives a new sentinel the users that are identical on the others. Raises CtlError."""
    users = await shared_users(fleet, (view.address for view in snapshot.sentinels))
    if await give_users(fleet, address, server_name(parse_info(await _info(fleet, address))), users):
        await save_sentinel(fleet, address)


async def user_risks(fleet: Fleet, nodes: Iterable[Address]) -> list[str]:
    """A sentence if the ACL users of these servers or sentinels may differ. Raises CtlError."""
    found = [await users_of(fleet, node) for node in nodes]
    if None in found:
        return ["It may lack the others' users, because ACL LIST is refused."]
    names = shared(filter(None, found))[1]
    return [f"These ACL users differ between the nodes: {', '.join(names)}."] if names else []


async def setting_risks(fleet: Fleet, snapshot: SentinelSnapshot, address: Address) -> list[str]:
    """Sentences about the settings in which a new server differs from the others. Raises CtlError."""

    async def settings(node: Address) -> Settings:
        server = server_name(parse_info(await _info(fleet, node)))
        try:
            [config] = await fleet.pipeline(node, [("CONFIG", "GET", "*")])
        except LinkError as error:
            raise UnreachableError(str(error)) from error
        return Settings(server, parse_config(config) or {})

    others = [await settings(view.address) for view in snapshot.servers.views]
    return [f"{address}: {text}." for text in other_settings(others, await settings(address))]


async def _info(fleet: Fleet, address: Address) -> str:
    try:
        reply = await fleet.call(address, "INFO")
    except ReplyError as error:
        raise refused(address, "INFO", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return reply.decode(errors="replace") if isinstance(reply, bytes) else ""


def _watch_commands(watching: MonitorConfig, login: Credentials) -> list[tuple[str, ...]]:
    name, primary = watching.name, watching.primary
    settings = {
        "down-after-milliseconds": str(watching.down_after_ms),
        "failover-timeout": str(watching.failover_timeout_ms),
        "parallel-syncs": str(watching.parallel_syncs),
        **({"auth-user": login.user} if login.password and login.user else {}),
        **({"auth-pass": login.password} if login.password else {}),
    }
    monitor = ("SENTINEL", "MONITOR", name, primary.host, str(primary.port), str(watching.quorum))
    return [monitor, *(("SENTINEL", "SET", name, option, value) for option, value in settings.items())]


async def until_joined(
    party: SentinelConnections,
    before: SentinelSnapshot,
    on_event: OnEvent,
    *,
    is_sentinel: bool,
    timeout_s: float,
) -> SentinelSnapshot:
    """Returns once all know the new replica or sentinel. Sentinels look for replicas every ten seconds."""
    title = "wait until all sentinels know it"
    on_event(StageStarted(title))
    began_s = trio.current_time()
    snapshot = await wait_for_convergence(
        party,
        on_event,
        servers=len(before.servers.views) + (not is_sentinel),
        sentinels=len(before.sentinels) + is_sentinel,
        timeout_s=timeout_s,
    )
    on_event(StageDone(title, round((trio.current_time() - began_s) * 1000)))
    return snapshot


async def end_local(cluster: LocalCluster, leaver: Removal) -> bool:
    """Stops the leaver's process and removes its files; False if ctl did not start it. Raises CtlError."""
    if leaver.address not in cluster.addresses:
        return False
    await end_node(cluster, leaver.address.port, remove=True)
    return True


async def forget(
    party: SentinelConnections,
    snapshot: SentinelSnapshot,
    leaver: Removal,
    on_event: OnEvent,
    *,
    timeout_s: float,
) -> SentinelSnapshot:
    """Makes the sentinels forget a removed replica or sentinel, which they never do by themselves.

    Resets one sentinel at a time and waits until it has rediscovered all the others, because a sentinel that
    was just reset knows no replica to promote. Raises CtlError.
    """
    staying = [view.address for view in snapshot.sentinels if view.address != leaver.address]
    replicas = sum(each.reachable and each.address != leaver.address for each in snapshot.replicas)
    deadline_s = trio.current_time() + timeout_s
    if not leaver.is_sentinel:
        await _until_dropped(party.servers, snapshot, leaver.address, on_event, timeout_s)
    for address in staying:
        title = f"have {address} forget {leaver.address}"
        on_event(StageStarted(title))
        began_s = trio.current_time()
        try:
            await party.sentinels.call(address, "SENTINEL", "RESET", snapshot.name)
        except ReplyError as error:
            raise refused(address, "SENTINEL RESET", error) from error
        except LinkError as error:
            raise UnreachableError(str(error)) from error
        await _until_it_knows(party, address, replicas, len(staying) - 1, on_event, deadline_s, timeout_s)
        on_event(StageDone(title, round((trio.current_time() - began_s) * 1000)))
    after = await party.look()
    known = (each for view in after.sentinels for each in (*view.instances(), *view.peers))
    if leaver.address in map(address_of, known):
        raise CtlError(f"the sentinels have found {leaver.address} again", STOP_IT)
    return after


async def _until_dropped(
    fleet: Fleet, snapshot: SentinelSnapshot, replica: Address, on_event: OnEvent, timeout_s: float
) -> None:
    """Sentinels would learn of the replica again while the primary lists it. Raises CtlError."""
    primary = watching_of(snapshot).primary
    listed = f"the primary still lists {replica}, and drops a hanging replica only after its repl-timeout"
    with trio.move_on_after(timeout_s):
        async for _ in Polling():
            info = await _info(fleet, primary)
            if parse_info(info).get("role") != "master":
                raise CtlError(f"{primary} is no longer the primary", "Run it again after the failover.")
            if f":ip={replica.host},port={replica.port}," not in info:
                return
            on_event(Waiting(listed))
    raise CtlError(f"after {timeout_s:g} s {listed}", STOP_IT)


async def _until_it_knows(
    party: SentinelConnections,
    address: Address,
    replicas: int,
    others: int,
    on_event: OnEvent,
    deadline_s: float,
    timeout_s: float,
) -> None:
    missing = f"{address} does not answer"
    with trio.move_on_at(deadline_s):
        async for _ in Polling():
            views, _ = await party.look_at_sentinels()
            view = next((view for view in views if view.address == address), None)
            if view is not None:
                if len(view.replicas) >= replicas and len(view.peers) >= others:
                    return
                missing = (
                    f"{address} has found {len(view.replicas)} of {count(replicas, 'replica')}"
                    f" and {len(view.peers)} of {count(others, 'other sentinel')} again"
                )
            on_event(Waiting(missing))
    raise CtlError(
        f"after {timeout_s:g} s {missing}", "Run it again when `ctl sentinel check` finds nothing."
    )
