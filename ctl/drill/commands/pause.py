"""`ctl drill pause`"""

from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb
from ctl.drill.commands.common import command_options, drill, drill_options, duration_option, sentinel_options


@click.command(
    "pause",
    cls=Verb,
    example="ctl drill pause --duration 5",
    usual="--duration --max-unavailable-ms --max-lost --html",
)
@click.argument("node", type=node_name, required=False)
@duration_option
@sentinel_options
@command_options
@drill_options
def command(node: str | None, duration: float | None, **options: Any) -> None:
    """Pause a primary under load, resume it, and report.

    Sends SIGSTOP and later SIGCONT to NODE, by default the first primary with a replica, for longer than the
    node timeout, as when a machine swaps or a virtual one is migrated. The node still believes it is a
    primary when it wakes up. In a cluster, a Shoal node asks a majority before it serves again. Other
    servers may acknowledge writes that are then lost.
    """
    drill("pause", options, nodes=[node] if node else [], duration_s=duration)
