"""`ctl drill replace-nodes`"""

from functools import partial
from pathlib import Path
from typing import Any

import click

from ctl.autopilot.execute.spec_source import SpecFile
from ctl.autopilot.plan.spec import Spec
from ctl.changes.execute.journal.autopilot_status import read_status
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import ClusterTarget, Verb
from ctl.core.commands.durations import Duration
from ctl.drill.commands.common import drill, drill_options
from ctl.drill.commands.output import FILE
from ctl.drill.plan.autopilot import GRACE_PERIOD_S, with_autopilot
from ctl.drill.plan.drill import Drill
from ctl.errors import UsageError

TIMEOUT_S = 300.0


@click.command(
    "replace-nodes",
    cls=Verb,
    example="ctl drill replace-nodes --html drill.html",
    usual="--file --max-unavailable-ms --max-lost --html",
)
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@click.option("--file", type=FILE, help="The file for the drill's own autopilot, which names spare nodes.")
@click.option(
    "--grace-period",
    type=Duration(0, 86_400),
    help=f"Time before that autopilot replaces a node.  [default: the file's, or {GRACE_PERIOD_S:g}s]",
)
@click.option(
    "--fault-command",
    metavar="COMMAND",
    help="Shell command that kills $DRILL_NODE and deletes its files (also: $DRILL_HOST, $DRILL_PORT).",
)
@click.option(
    "--heal-command", metavar="COMMAND", help="Shell command that starts an empty node after the failover."
)
@partial(drill_options, timeout_s=TIMEOUT_S)
def command(nodes: tuple[str, ...], file: Path | None, grace_period: float | None, **options: Any) -> None:
    """Destroy all nodes one by one under load, and report.

    Kills every node, or the named ones, and DELETES ITS FILES. The autopilot replaces each: the one that is
    running, or else one that the drill runs. The next node is destroyed only when redundancy is whole again,
    which may take --timeout seconds. The report shows that time for each node, and any lost writes.

    Nodes that ctl did not start need --fault-command. After Ctrl-C the drill destroys nothing more, and waits
    for the current repair.
    """
    spec = None
    if file is not None:
        spec = SpecFile(file, grace_period).spec
    elif grace_period is not None:
        spec = Spec(grace_period_s=grace_period)

    async def choose_autopilot(where: ClusterTarget, planned: Drill) -> Drill:
        if where.local is None and options["fault_command"] is None:
            raise UsageError(
                "ctl did not start these nodes, so it cannot destroy them by itself",
                "Give --fault-command; it finds the node in $DRILL_NODE.",
            )
        async with where.fleet() as fleet:
            status = await read_status(fleet, planned.snapshot)
        return with_autopilot(
            planned, status, spec, is_local=where.local is not None, timeout_s=options["timeout"]
        )

    drill("replace-nodes", options, amend=choose_autopilot, nodes=nodes)
