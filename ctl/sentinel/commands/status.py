"""`ctl sentinel status`"""

from typing import Any

import click

from ctl.changes.commands.unfinished import unfinished_findings
from ctl.core.commands.common import Verb, addresses_argument, json_option, run
from ctl.core.render import json_output
from ctl.core.render.cluster import print_findings
from ctl.core.render.console import stdout
from ctl.sentinel.commands.common import sentinel_target, watch_options
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.render import show
from ctl.sentinel.snapshot import DeploymentSnapshot, SentinelSnapshot


@click.command("status", cls=Verb, example="ctl sentinel status 10.0.0.1:26379")
@addresses_argument
@watch_options
@json_option
def command(as_json: bool, **options: Any) -> None:
    """Show servers, sentinels and their state.

    HOST:PORT is a sentinel, by default a local one.
    """
    where = sentinel_target(options)
    snapshot = run(lambda: look(where.watch))
    begun = unfinished_findings(where.local, DeploymentSnapshot.of(snapshot))
    show(snapshot, as_json=as_json, unfinished=[json_output.finding(each) for each in begun])
    if not as_json:
        print_findings(stdout(), begun)


async def look(watch: MonitoredPrimary) -> SentinelSnapshot:
    """Takes a snapshot of the servers and sentinels. Raises CtlError."""
    async with watch.party() as party:
        return await party.look()
