"""`ctl cluster stop`"""

from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import (
    Verb,
    cluster_option,
    deployed_cluster,
    directory_option,
    json_option,
    local_cluster,
    run,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.core.render.formatting import plural
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.first_aof import await_complete_aofs
from ctl.local.execute.save_state import save_state
from ctl.local.execute.stop_record import recording_stop
from ctl.local.execute.survivors import require_surviving_others
from ctl.machines.commands import control
from ctl.text import listed


@click.command("stop", cls=Verb, example="ctl cluster stop 7001")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@cluster_option
@directory_option
@click.option(
    "--timeout",
    default=f"{local.STOP_TIMEOUT_S:g}s",
    type=Duration(0.1),
    show_default=True,
    help="How long to wait.",
)
@json_option
def command(nodes: tuple[str, ...], directory: Path, timeout: float, as_json: bool) -> None:
    """Stop the nodes of a local or deployed cluster.

    Stops all of them, or the named ones: NODE is an address, a port, an ID or an ID prefix. The nodes
    exit cleanly (SIGTERM). Users and the cluster's settings are kept; what was set on one Shoal node is not.
    """
    if deployed := deployed_cluster():
        control.stop(deployed, nodes, timeout, as_json=as_json)
        return
    stop_nodes(local_cluster(directory), nodes, timeout, as_json=as_json)


def stop_nodes(cluster: LocalCluster, names: tuple[str, ...], timeout: float, *, as_json: bool) -> None:
    """Stops the named nodes, or all. Raises CtlError if a node does not exit, or has not saved its data."""
    run(lambda: _await_aofs(cluster, names, timeout, quiet=as_json))
    run(lambda: require_surviving_others(cluster, [node for node in cluster.select(names) if node.running]))
    cluster = local.mark_stopped(cluster, names)
    running = [node for node in cluster.select(names) if node.running]
    notes, left, unsaved = run(lambda: _keep_and_stop(cluster, running, timeout))
    for note in notes if not as_json else ():
        say(note, err=True)
    if left:
        pids = ", ".join(map(str, left))
        raise CtlError(
            f"still running after {timeout:g} s: process {pids}",
            f"They may be saving; see `{cluster.program} logs`.",
        )
    run(lambda: local.require_ended(cluster, [n for n in cluster.select(names) if n not in running]))
    if unsaved:
        names_have = listed([str(cluster.address(node)) for node in unsaved], "has")
        raise CtlError(
            f"{names_have} exited without a final snapshot, so the latest writes may be lost",
            f"See `{cluster.program} logs`.",
        )
    if as_json:
        say(json_output.text({"stopped": [str(cluster.address(node)) for node in running], "notes": notes}))
    else:
        say(f"{plural(len(running), 'node')} stopped" if running else "no node was running")


async def _await_aofs(
    cluster: LocalCluster, names: tuple[str, ...], timeout_s: float, *, quiet: bool
) -> None:
    nodes = [node for node in cluster.select(names) if node.running]
    async with Fleet(cluster.credentials) as fleet:
        await await_complete_aofs(
            cluster, nodes, fleet, lambda text: None if quiet else say(text, err=True), timeout_s
        )


async def _keep_and_stop(
    cluster: LocalCluster, nodes: list[LocalNode], timeout_s: float
) -> tuple[list[str], list[int], list[LocalNode]]:
    """Returns notes on settings, the ids of processes that did not exit, and the nodes that did not save."""
    async with Fleet(cluster.credentials) as fleet:
        notes = await save_state(cluster, nodes, fleet)
        async with recording_stop(cluster, nodes, fleet) as unsaved:
            left = await local.stop(nodes, timeout_s=timeout_s)
    return notes, left, unsaved
