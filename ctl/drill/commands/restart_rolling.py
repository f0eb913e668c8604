"""`ctl drill restart-rolling`"""

from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb
from ctl.drill.commands.common import command_options, drill, drill_options


@click.command(
    "restart-rolling",
    cls=Verb,
    example="ctl drill restart-rolling --max-unavailable-ms 500",
    usual="--max-unavailable-ms --max-lost --html",
)
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@command_options
@drill_options
def command(nodes: tuple[str, ...], **options: Any) -> None:
    """Restart all nodes one by one under load, and report.

    Restarts all nodes, or the named ones. Replicas come first; a primary hands its slots to a replica before
    it is stopped. For nodes that ctl did not start, --fault-command stops a node and --heal-command starts
    it.
    """
    drill("restart-rolling", options, nodes=nodes)
