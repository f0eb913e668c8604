"""Tries another server program beside a local cluster, before any of its nodes is touched.

The program gets the settings of the nodes that it is to run, and each shard's data in turn: a snapshot as a
replica would get it, or a copy of the files if the node will have to load its own. It knows no other node and
serves no clients. So anything that it cannot read or do shows up here, not on the first real node.

    DIR/trial/        removed at the end, or by the next trial if ctl was killed
"""

import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import trio

from ctl.access.plan.users import limited_by_database, parse_users
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.plan.change import TrialStart
from ctl.core.execute.keys.rdb import READ_BYTES, Cutter, kind_in
from ctl.core.execute.keys.replication_link import link_errors, open_link
from ctl.core.execute.read.gather import view_of
from ctl.core.plan import proxy
from ctl.core.plan.engines import is_supported_shoal, limits_databases, replica_version
from ctl.errors import CtlError, RevertedError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.membership import next_port
from ctl.local.execute.node_conf import Directive, render
from ctl.local.execute.node_files import (
    copy_data,
    data_files,
    data_paths,
    read_directives,
    read_text,
    translate,
    users_file,
)
from ctl.local.execute.reservations import reserved_ports
from ctl.local.execute.save_state import save_state
from ctl.roles.plan.voters import SWITCH_BACK
from ctl.snapshot import Address, ClusterSnapshot, Member
from ctl.text import name_of, one_line
from node.base.free_memory import free_bytes
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError

OF_THE_NODE = (
    *("port", "tls-port", "bind", "dir", "logfile", "pidfile", "daemonize", "unixsocket", "unixsocketperm"),
    *("cluster-enabled", "cluster-config-file", "cluster-port", "replicaof", "supervised", "save"),
)
"""Directives that a trial does not copy from the node. All cluster-announce-* ones are left out as well."""
_TYPE = re.compile(r"type (?:or opcode )?(\d{1,3})\b")
_VERSION = "RDB format version 12"


@dataclass(frozen=True, slots=True)
class TrialCase:
    """One trial start: the settings of `node` and a snapshot of `giver`, or its files if `reads_own`."""

    node: LocalNode
    settings: tuple[Directive, ...]
    giver: Member | None
    reads_own: bool = False


async def run_trial(context: ChangeContext, step: TrialStart) -> None:
    """Tries the new program beside the cluster.

    Raises RevertedError with the reason why the program cannot run here.
    """
    if context.local is None:
        raise CtlError("this plan starts processes of a local cluster", "Name it with --dir.")
    cluster = local.load(context.local.directory) or context.local
    await local.sweep(cluster)
    snapshot = await context.look()
    name = step.name or step.server[0]
    try:
        ports = {Address.parse(context.roster.name(node)).port for node in step.nodes}
        nodes = [node for node in cluster.nodes if node.port in ports]
        is_leaving = not is_supported_shoal(step.name)
        for note in await save_state(cluster, nodes, context.fleet, with_shared=is_leaving):
            context.note(note)
        for part in _parts(cluster, snapshot, step):
            async with reserved_ports(lambda _: [next_port(cluster)]) as [port]:
                await _start(context, cluster, step, part, port)
    except CtlError as error:
        hint = f"{error.hint} No node was touched.".strip()
        raise RevertedError(f"{name} cannot run here: {one_line(error.text)}", hint) from error
    finally:
        with trio.CancelScope(shield=True):
            await local.sweep(cluster)


def _parts(cluster: LocalCluster, snapshot: ClusterSnapshot, step: TrialStart) -> Iterator[TrialCase]:
    """One part for each shard, and one for each node whose settings have not been tried yet."""
    by_address = {cluster.address(node): node for node in cluster.nodes}
    tried: set[tuple[Directive, ...]] = set()
    shards: set[str] = set()
    for member in (snapshot.member(node) for node in step.nodes):
        node = by_address.get(member.address) if member and member.address else None
        if member is None or node is None:
            raise CtlError("a node of this plan is not a process that ctl has started here")
        settings = tuple(_settings(cluster, node))
        primary = member if member.is_primary else snapshot.member(member.line.primary_id or "")
        if primary is not None and primary.line.slots and primary.node_id not in shards:
            shards.add(primary.node_id)
            yield TrialCase(node, settings, primary, reads_own=not snapshot.replicas_of(primary.node_id))
        elif settings not in tried:
            yield TrialCase(node, settings, None)
        tried.add(settings)


def _settings(cluster: LocalCluster, node: LocalNode) -> Iterator[Directive]:
    for name, value in read_directives(cluster.conf_path(node)):
        if name in (proxy.PORT, proxy.TLS_PORT):
            yield name, "0"  # it would get a share of the cluster's clients
        elif name not in (*OF_THE_NODE, "aclfile") and not name.startswith("cluster-announce-"):
            yield name, value


async def _start(
    context: ChangeContext, cluster: LocalCluster, step: TrialStart, part: TrialCase, port: int
) -> None:
    """Starts one trial node. Raises CtlError if the program exits or does not answer in time."""
    node = LocalNode(port)
    directory = cluster.directory / local.TRIAL
    trial = LocalCluster(directory, cluster.host, step.server, (node,), "creating", True, cluster.credentials)
    home = trial.node_directory(node)
    own = [*part.settings, ("save", '""')]
    if not part.reads_own:
        own = [(name, value) for name, value in own if name != "appendonly"] + [("appendonly", "no")]
    local.lay_out(trial, lambda _: render(cluster.host, port, home, own, cluster.credentials.tls))
    _give_users(cluster, trial, part, step.name)
    what = f"the settings of {cluster.address(part.node)}"
    if part.giver is not None and (lacking := _memory_lacking(part.giver)):
        context.note(
            f"The data of {part.giver.name} is not tested until its first replica is upgraded: {lacking}."
        )
    elif part.giver is not None:
        if part.reads_own:
            where, names = data_paths(cluster.conf_path(part.node))[0].parent, data_files(part.settings)
            await copy_data(context.fleet, cluster.address(part.node), where, home, names)
        else:
            snapshot = home / data_files(part.settings)[0]
            await _take_snapshot(context, part.giver, snapshot, replica_version(step.name))
        what = f"the data of {part.giver.name}"
    context.say(f"start it with {what}")
    trial = local.launch(trial, [node], step.server)
    try:
        await local.wait_ready(trial, trial.nodes, context.fleet, timeout_s=context.timeout_s)
    except CtlError as error:
        why = error.text.partition(" ")[2].partition(" ")[2]  # drops the trial node's meaningless name
        file = home / data_files(part.settings)[0]
        why = why.replace(f"The RDB file {file}", "the snapshot").partition(". ")[0].rstrip(".")
        key = await trio.to_thread.run_sync(_unreadable, file, why)
        more = f"`ctl cluster add-node --replica-of {part.node.port}`"
        way = (
            f"A replica may receive the data in a format that it can read: {more}." if part.reads_own else ""
        )
        raise CtlError(f"with {what} it {why}{key}", way) from error
    else:
        keeps_voters = context.roster.voters and not step.name  # the plan has judged a known program
        if keeps_voters and (await view_of(context.fleet, trial.address(node))).voter_set is None:
            raise CtlError("it does not support named voters", SWITCH_BACK)
    finally:
        with trio.CancelScope(shield=True):
            await local.sweep(cluster)


def _give_users(cluster: LocalCluster, trial: LocalCluster, part: TrialCase, server: str) -> None:
    """Copies the node's users, in rules that `server` understands. Raises CtlError if it lacks such rules."""
    [node] = trial.nodes
    kept = conf = trial.conf_path(node)
    theirs = users_file(cluster.node_directory(part.node), read_directives(cluster.conf_path(part.node)))
    try:
        if theirs is not None:
            kept = trial.node_directory(node) / "users.acl"
            shutil.copy(theirs, kept)
            local.write_conf(trial, node, f"{read_text(conf)}aclfile {kept}\n")
        limited = limited_by_database(parse_users(read_text(kept).splitlines()))
    except OSError as error:
        raise CtlError(f"cannot copy {error.filename}: {error.strerror}") from error
    if limited and not limits_databases(server):
        raise CtlError(f"it does not support ACL users limited to certain databases: {', '.join(limited)}")
    translate([conf, kept], server)


def _memory_lacking(giver: Member) -> str:
    """Why this machine cannot hold a second copy of the node's data; empty if it can."""
    used = int(giver.view.info.get("used_memory", "0")) if giver.view else 0
    free = free_bytes()
    if free is None or used * 1.5 <= free:
        return ""
    return f"it needs {used >> 20:,} MB, and {free >> 20:,} MB are free"


def _unreadable(path: Path, why: str) -> str:
    """Names a key of the type that the program reported as unknown; empty if it reported none.

    Shoal writes a newer RDB version than Redis 7.0's if and only if a hash has expiring fields.
    """
    kind = _TYPE.search(why)
    if not path.is_file() or (kind is None and _VERSION not in why):
        return ""
    code = bytes([int(kind[1])]) if kind else b""
    cutter = Cutter(payloads=False)
    try:
        with path.open("rb") as file:
            while piece := file.read(READ_BYTES):
                for item in cutter.feed(piece):
                    if isinstance(item, KeyBatch):
                        heads = [code] if code else filter(kind_in, item.heads())
                        if (at := item.with_heads(heads).find(1)) >= 0:
                            return f" (key {name_of(item.name(at))!r})"
    except OSError, RdbError, ValueError:
        return ""  # the program's own reason is enough
    return ""


async def _take_snapshot(context: ChangeContext, giver: Member, path: Path, version: str) -> None:
    assert giver.view is not None, "it answers"
    context.say(f"copy the data of {giver.name}")
    with link_errors(giver.view.address, ""):
        link = await open_link(
            context.fleet, giver.view.address, timeout_s=context.timeout_s, version=version
        )
        try:
            await link.begin()
            async with await trio.open_file(path, "wb") as file:
                async for piece in link.snapshot():
                    await file.write(piece)
        finally:
            await link.aclose()
