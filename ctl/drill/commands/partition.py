"""`ctl drill partition`"""

from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb
from ctl.drill.commands.common import drill, drill_options, duration_option


@click.command(
    "partition",
    cls=Verb,
    example="ctl drill partition --side 7000,7003",
    usual="--side --duration --max-unavailable-ms --max-lost --html",
)
@click.option(
    "--side",
    "sides",
    type=node_name,
    multiple=True,
    metavar="NODE,NODE…",
    help="Nodes on one side; repeatable. The rest form another side.  [default: one primary alone]",
)
@duration_option
@drill_options
def command(sides: tuple[str, ...], duration: float | None, **options: Any) -> None:
    """Partition the network between nodes, heal it, and report.

    Each side has its own clients, which only reach the nodes of that side. No privileges are needed: the
    nodes drop what the other side sends (DEBUG FAULT), so they must be Shoal nodes that allow DEBUG
    (enable-debug-command). The partition ends by itself if ctl is killed.
    """
    drill("partition", options, sides=sides, duration_s=duration)
