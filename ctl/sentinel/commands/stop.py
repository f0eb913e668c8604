"""`ctl sentinel stop`"""

from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, json_option
from ctl.core.commands.durations import Duration
from ctl.local.commands.stop import stop_nodes
from ctl.local.execute.cluster import STOP_TIMEOUT_S
from ctl.sentinel.commands.common import directory_option, local_sentinels


@click.command("stop", cls=Verb, example="ctl sentinel stop 26381")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@directory_option
@click.option(
    "--timeout",
    default=f"{STOP_TIMEOUT_S:g}s",
    type=Duration(0.1),
    show_default=True,
    help="How long to wait.",
)
@json_option
def command(nodes: tuple[str, ...], directory: Path, timeout: float, as_json: bool) -> None:
    """Stop local servers and sentinels.

    Stops all of them, sentinels first, or the named ones: NODE is an address or a port. If you stop only the
    primary, the sentinels replace it.
    """
    stop_nodes(local_sentinels(directory), nodes, timeout, as_json=as_json)
