"""`ctl cluster start`"""

from pathlib import Path

import click

from ctl.access.execute.missed_rotation import require_rotated
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import (
    Verb,
    cluster_option,
    deployed_cluster,
    directory_option,
    finished_cluster,
    json_option,
    run,
)
from ctl.core.commands.durations import Duration
from ctl.core.render import json_output
from ctl.core.render.cluster import print_status
from ctl.core.render.console import say, stdout
from ctl.core.render.progress import progress_with_notes
from ctl.errors import CtlError
from ctl.local.execute.start import REPLACE_HINT, obstacles, start_nodes, stopped_among
from ctl.machines.commands import control


@click.command("start", cls=Verb, example="ctl cluster start 7001")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@cluster_option
@directory_option
@click.option("--timeout", default="60s", type=Duration(0.1), show_default=True, help="How long to wait.")
@json_option
def command(nodes: tuple[str, ...], directory: Path, timeout: float, as_json: bool) -> None:
    """Start the stopped nodes of a local or deployed cluster.

    Starts all of them, or the named ones: NODE is an address, a port, an ID or an ID prefix. Returns when
    every running node reports cluster_state:ok.
    """
    if deployed := deployed_cluster():
        control.start(deployed, nodes, timeout, as_json=as_json)
        return
    cluster = finished_cluster(directory)
    wanted = run(lambda: stopped_among(cluster, cluster.select(nodes)))
    skipped = obstacles(cluster)
    if nodes and (lost := [node for node in wanted if node.port in skipped]):
        raise CtlError(f"cannot start node {lost[0].port}: {skipped[lost[0].port]}", REPLACE_HINT)
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        snapshot = run(
            lambda: start_nodes(cluster, wanted, on_event, timeout_s=timeout, check=require_rotated)
        )
    if as_json:
        started = [str(cluster.address(node)) for node in wanted if node.port not in skipped]
        say(json_output.text({"started": started, "notes": notes, **json_output.cluster(snapshot)}))
        return
    print_status(stdout(), snapshot)
