"""`ctl drill slow-disk`"""

from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb
from ctl.core.commands.durations import Duration
from ctl.drill.commands.common import drill, drill_options


@click.command(
    "slow-disk",
    cls=Verb,
    example="ctl drill slow-disk 7000",
    usual="--delay-ms --duration --max-unavailable-ms --max-lost --html",
)
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@click.option(
    "--delay-ms",
    default="1000ms",
    show_default=True,
    type=Duration(1, 60_000, unit="ms", whole=True),
    help="Time added to each sync.",
)
@click.option("--duration", type=Duration(0.1, 3600), help="How long the fault lasts.  [default: 10s]")
@drill_options
def command(nodes: tuple[str, ...], delay_ms: int, duration: float | None, **options: Any) -> None:
    """Slow down disk syncs on some nodes under load, and report.

    Delays each sync of the append-only file and of nodes.conf on the named nodes, by default on the first
    primary (DEBUG FAULT: Shoal nodes with enable-debug-command). Without appendonly only votes are delayed.
    """
    drill("slow-disk", options, nodes=nodes, duration_s=duration, sync_delay_ms=delay_ms)
