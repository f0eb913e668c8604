"""Keeps the files of local nodes that a removal or a start could cost their only copy. There are two rules.

- A removed node's directory is kept, unless that node was drained or in sync.
- Before a primary starts that has not stopped cleanly (`stop_record`), its replicas' files are kept. The
  nodes of a Shoal cluster protect their own data (`node.replication.data_loss`), so this is for other
  servers, other releases and sentinels.
"""

import re
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.plan.steps import Note, OnEvent
from ctl.errors import CtlError
from ctl.local.execute.cluster import LocalCluster, LocalNode, is_own, load
from ctl.local.execute.node_files import (
    data_paths,
    keep_copy,
    kept_name,
    loaded_path,
    read_directives,
    save_data,
)
from ctl.local.execute.stop_record import has_stopped_cleanly, info_of
from ctl.local.execute.survivors import require_surviving_others
from ctl.snapshot import Address, keys_by_database
from node.base.files import exists
from node.formats.kept_names import KEPT_PREFIXES


async def keep_removed(
    cluster: LocalCluster, address: Address | None, fleet: Fleet, on_event: OnEvent
) -> None:
    """Links a node's files into the cluster's directory, before a removal flushes the node.

    Raises CtlError if that fails.
    """
    cluster = load(cluster.directory) or cluster
    for node in (n for n in cluster.nodes if cluster.address(n) == address and cluster.has_files(n)):
        move_kept_copies(cluster, node, on_event)
        info = await info_of(cluster, node, fleet)
        is_drained = info.get("role") == "master" and not cluster.watched  # its keys move out first
        if is_drained or info.get("master_link_status") == "up":
            continue
        if info.get("loading") == "0":
            if not keys_by_database(info):
                continue
            try:
                await save_data(fleet, cluster.address(node))
            except CtlError as error:  # a broken disk may be the reason for the removal
                on_event(_failure_note(node, error))
        home = cluster.node_directory(node)  # node.conf may have been edited, and name other files
        if any(map(Path.exists, [*data_paths(cluster.conf_path(node)), *home.rglob("*.rdb")])):
            on_event(_kept_note(node, keep_copy(home, cluster.directory)))


def move_kept_copies(cluster: LocalCluster, node: LocalNode, on_event: Callable[[Note], None]) -> None:
    """Moves them from a node's directory, which is about to be deleted, to the cluster's. Raises CtlError."""
    for kept in sorted(cluster.node_directory(node).rglob("kept-*")):
        name = (
            kept.name if re.match(r"kept-\d{8}T", kept.name) else kept_name(kept.name.removeprefix("kept-"))
        )
        try:
            on_event(Note(f"The copy {kept} is now {shutil.move(kept, cluster.directory / name)}."))
        except OSError as error:
            raise CtlError(f"cannot move {kept} out of its node's directory: {error}") from error


async def protect_replicas(
    cluster: LocalCluster,
    nodes: Sequence[LocalNode],
    fleet: Fleet,
    on_event: OnEvent,
    *,
    unattended: bool = False,
) -> None:
    """Copies replicas' data before crashed `nodes` start. A failure raises CtlError, unless `unattended`."""
    await require_surviving_others(cluster, nodes)
    servers = [node for node in cluster.servers if cluster.has_files(node)]
    crashed = [n for n in nodes if n in servers and n.process and not has_stopped_cleanly(cluster, n)]
    for primary in crashed:
        for replica in servers:
            is_safe = not cluster.watched and all(is_own(cluster.server_of(n)) for n in (primary, replica))
            if is_safe or not await _follows(cluster, replica, primary, fleet):
                continue
            try:
                await _keep_replica(cluster, replica, fleet, on_event)
            except CtlError as error:
                if not unattended:
                    raise CtlError(f"{_doubt(replica)}, and {error.text}", "Promote it first.") from error
                on_event(_failure_note(replica, error))


async def _follows(cluster: LocalCluster, replica: LocalNode, primary: LocalNode, fleet: Fleet) -> bool:
    if not cluster.watched:
        with suppress(OSError):
            own = re.search(r" myself,\S+ (\w+)", cluster.nodes_path(replica).read_text(errors="replace"))
            return own is not None and own[1] == cluster.node_id(primary)
        return False
    if info := await info_of(cluster, replica, fleet):
        return info.get("master_port") == str(primary.port)
    return dict(read_directives(cluster.conf_path(replica))).get("replicaof", "").endswith(f" {primary.port}")


async def _keep_replica(cluster: LocalCluster, node: LocalNode, fleet: Fleet, on_event: OnEvent) -> None:
    """Replaces only its third copy, as a Shoal node does. One that answers saves first. Raises CtlError."""
    conf = cluster.conf_path(node)
    kind, path = loaded_path(conf)
    if (await info_of(cluster, node, fleet)).get("loading") == "0":
        await save_data(fleet, cluster.address(node))
        path = data_paths(conf)[0]
    elif kind == "snapshot" and dict(read_directives(conf)).get("save") in ('""', "''", ""):
        return  # a snapshot is left over from a full sync
    if not exists(path):
        return
    places = [path.with_name(prefix + path.name) for prefix in KEPT_PREFIXES]
    kept = copy = keep_copy(path)
    if copy not in places:
        kept = next((place for place in places if not exists(place)), places[-1])
        shutil.rmtree(kept, ignore_errors=True)
        try:
            copy.replace(kept)
        except OSError:
            kept = copy
    on_event(_kept_note(node, kept))


def _doubt(node: LocalNode) -> str:
    return f"node {node.port} may have writes that its primary lacks"


def _failure_note(node: LocalNode, error: CtlError) -> Note:
    return Note(f"{_doubt(node).capitalize()}, and {error.text}.")


def _kept_note(node: LocalNode, kept: Path) -> Note:
    return Note(
        f"{_doubt(node).capitalize()}. Its data is kept as {kept}; delete that if nothing is missing."
    )
