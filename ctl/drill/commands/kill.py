"""`ctl drill kill`"""

from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb
from ctl.drill.commands.common import command_options, drill, drill_options, duration_option, sentinel_options


@click.command(
    "kill",
    cls=Verb,
    example="ctl drill kill 7000 --max-lost 0",
    usual="--duration --max-unavailable-ms --max-lost --html",
)
@click.argument("node", type=node_name, required=False)
@duration_option
@sentinel_options
@command_options
@drill_options
def command(node: str | None, duration: float | None, **options: Any) -> None:
    """Kill a primary under load, start it again, and report.

    Sends SIGKILL to NODE (an address, a port, an ID or an ID prefix), by default the first primary with a
    replica. Clients write to all shards meanwhile. The report shows how long writes failed, which
    acknowledged writes were lost, and when the nodes noticed, voted and took over.
    """
    drill("kill", options, nodes=[node] if node else [], duration_s=duration)
