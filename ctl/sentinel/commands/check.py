"""`ctl sentinel check`"""

from typing import Any

import click

from ctl.changes.commands.unfinished import unfinished_findings
from ctl.core.commands.common import Verb, addresses_argument, json_option, run
from ctl.core.execute.read.inspection import inspection_of
from ctl.health.commands.findings import fail_on_option, report_findings
from ctl.inspection import Inspection
from ctl.sentinel.commands.common import sentinel_target, watch_options
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.plan.check import check
from ctl.sentinel.render import document, summary
from ctl.sentinel.snapshot import DeploymentSnapshot, SentinelSnapshot


@click.command("check", cls=Verb, example="ctl sentinel check 10.0.0.1:26379")
@fail_on_option
@addresses_argument
@watch_options
@json_option
def command(fail_on: str, as_json: bool, **options: Any) -> None:
    """List every problem; exit 1 when there is one.

    HOST:PORT is a sentinel, by default a local one. Errors and warnings are problems; --fail-on error ignores
    warnings. Nothing is changed.
    """
    where = sentinel_target(options)
    snapshot, inspection = run(lambda: _inspect(where.watch))
    findings = [
        *check(snapshot, inspection),
        *unfinished_findings(where.local, DeploymentSnapshot.of(snapshot)),
    ]
    report_findings(summary(snapshot), findings, fail_on=fail_on, as_json=as_json, facts=document(snapshot))


async def _inspect(watch: MonitoredPrimary) -> tuple[SentinelSnapshot, Inspection]:
    async with watch.party() as party:
        snapshot = await party.look()
        return snapshot, await inspection_of(party.servers, snapshot.servers, count_keys=False)
