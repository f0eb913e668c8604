"""`ctl cluster logs`"""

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
from ctl.core.render.console import say
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.log_files import follow, tail
from ctl.machines.commands import control
from ctl.text import json_text

follow_option = click.option(
    "-f", "--follow", "following", is_flag=True, help="Follow new lines until Ctrl-C."
)
lines_option = click.option(
    "-n",
    "--lines",
    default=20,
    type=click.IntRange(0),
    show_default=True,
    help="Lines to show from each log.",
)


@click.command("logs", cls=Verb, example="ctl cluster logs 7000 -f")
@click.argument("node", type=node_name, required=False)
@cluster_option
@directory_option
@follow_option
@lines_option
@json_option
def command(node: str | None, directory: Path, following: bool, lines: int, as_json: bool) -> None:
    """Show the logs of a local or deployed cluster.

    Shows one NODE (an address, a port, an ID or an ID prefix), or all. Each line starts with the node's
    port. With --json each line is an object.
    """
    if deployed := deployed_cluster():
        control.logs(deployed, node, lines, following=following, as_json=as_json)
        return
    show_logs(local_cluster(directory), node, lines, following=following, as_json=as_json)


def show_logs(cluster: LocalCluster, node: str | None, lines: int, *, following: bool, as_json: bool) -> None:
    """Shows the log of one node, or of all."""
    nodes = cluster.select([node] if node else [])
    paths = {str(each.port): cluster.log_path(each) for each in nodes}

    def show(name: str, line: str) -> None:
        if as_json:
            say(json_text({"port": int(name), "line": line}))
        else:
            say(line if node else f"{name}  {line}")

    sizes = {}
    for name, path in paths.items():
        last, sizes[name] = tail(path, lines)
        for line in last:
            show(name, line)

    async def go_on() -> None:
        async for name, line in follow(paths, sizes):
            show(name, line)

    if following:
        run(go_on)
