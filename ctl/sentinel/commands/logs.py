"""`ctl sentinel logs`"""

from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, json_option
from ctl.local.commands.logs import follow_option, lines_option, show_logs
from ctl.sentinel.commands.common import directory_option, local_sentinels


@click.command("logs", cls=Verb, example="ctl sentinel logs 26379 -f")
@click.argument("node", type=node_name, required=False)
@directory_option
@follow_option
@lines_option
@json_option
def command(node: str | None, directory: Path, following: bool, lines: int, as_json: bool) -> None:
    """Show the logs of local servers and sentinels.

    Shows one NODE (an address or a port), or all. Each line starts with the port. With --json each line is an
    object.
    """
    show_logs(local_sentinels(directory), node, lines, following=following, as_json=as_json)
