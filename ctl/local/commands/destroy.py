"""`ctl cluster destroy`"""

from pathlib import Path

import click

from ctl.core.commands.common import (
    Verb,
    any_local_cluster,
    cluster_option,
    confirm,
    deployed_cluster,
    directory_option,
    json_option,
    run,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.core.render.formatting import plural
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from ctl.machines.commands import control


@click.command("destroy", cls=Verb, example="ctl cluster destroy --yes")
@cluster_option
@directory_option
@click.option(
    "--timeout",
    default="5s",
    type=Duration(0.1),
    show_default=True,
    help="How long to wait before nodes are killed.",
)
@yes_option
@json_option
def command(directory: Path, timeout: float, yes: bool, as_json: bool) -> None:
    """Stop a local or deployed cluster, and remove its files.

    Only removes what ctl made: its processes, the directories of its nodes, and its record.
    """
    if deployed := deployed_cluster():
        control.destroy(deployed, yes=yes, as_json=as_json)
        return
    destroy(any_local_cluster(directory), timeout, yes=yes, as_json=as_json)


def destroy(cluster: LocalCluster, timeout: float, *, yes: bool, as_json: bool) -> None:
    """Asks for confirmation first. Raises CtlError."""
    count = plural(len(cluster.nodes), "node")
    shown = {*map(cluster.own_id, cluster.nodes)} - {""}
    confirm(
        f"Stop {plural(len(cluster.running), 'running node')} and remove the data of {count} in "
        f"{cluster.directory}?",
        yes=yes,
        as_json=as_json,
    )
    now = local.load(cluster.directory) or cluster
    if shown and shown.isdisjoint(map(now.own_id, now.nodes)):
        raise CtlError(f"{cluster.directory} no longer holds those nodes", "Nothing was removed.")
    cluster = local.mark_stopped(cluster)
    if left := run(lambda: local.stop(cluster.nodes, timeout_s=timeout, kill=True)):
        raise CtlError(f"cannot stop process {', '.join(map(str, left))}", "Nothing was removed.")
    run(lambda: local.require_ended(cluster, cluster.nodes))
    run(lambda: local.sweep(cluster))
    local.remove(cluster)
    notes = local.kept_files(cluster, (node.port for node in cluster.nodes))
    if as_json:
        say(json_output.text({"destroyed": [str(address) for address in cluster.addresses], "notes": notes}))
    elif notes:
        removed = len(cluster.nodes) - len(notes)
        for line in (f"{count} stopped, {removed} removed from {cluster.directory}", *notes):
            say(line)
    else:
        say(f"{count} removed from {cluster.directory}")
