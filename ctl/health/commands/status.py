"""`ctl cluster status`"""

from pathlib import Path

import click

from ctl.changes.commands.unfinished import unfinished_findings
from ctl.changes.execute.journal.autopilot_status import read_status
from ctl.changes.plan.autopilot_status import AutopilotStatus
from ctl.changes.render.autopilot_status import autopilot_fields, print_autopilot
from ctl.core.commands.common import (
    GLANCE_S,
    Addresses,
    ClusterTarget,
    Verb,
    addresses_argument,
    all_option,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.execute.read.gather import gather
from ctl.core.render import json_output
from ctl.core.render.cluster import print_findings, print_status
from ctl.core.render.console import say, stdout
from ctl.health.plan.check import condition
from ctl.health.plan.findings.copies import copies, refused_copies
from ctl.inspection import Inspection
from ctl.snapshot import ClusterSnapshot


@click.command("status", cls=Verb, example="ctl cluster status 10.0.0.1:6379")
@all_option("nodes")
@addresses_argument
@target_options
@json_option
def command(
    show_all: bool,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Show nodes, their slots and their state.

    A large cluster is summarised, and only its unhealthy nodes are listed.
    """
    where = target(addr, directory, user, password)
    snapshot, autopilot = run(lambda: _look(where))
    found = [*copies(Inspection(snapshot)), *refused_copies(Inspection(snapshot))]
    begun = unfinished_findings(where.local, snapshot)
    if as_json:
        say(
            json_output.text(
                {
                    "condition": condition(snapshot, begun),
                    **json_output.cluster(snapshot),
                    "copies": [json_output.finding(each) for each in found],
                    "unfinished": [json_output.finding(each) for each in begun],
                    **autopilot_fields(autopilot),
                }
            )
        )
        return
    print_status(stdout(), snapshot, begun, show_all=show_all)
    if deployed := where.deployed:
        say(f"for applications: rediss://{deployed.endpoint} · its secrets are in {deployed.directory}")
    print_findings(stdout(), [*found, *begun])
    print_autopilot(stdout(), autopilot)


async def _look(where: ClusterTarget) -> tuple[ClusterSnapshot, AutopilotStatus]:
    async with where.fleet() as fleet:
        snapshot = await gather(fleet, where.seeds, patience_s=GLANCE_S, with_outsiders=True)
        return snapshot, await read_status(fleet, snapshot)
