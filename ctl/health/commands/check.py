"""`ctl cluster check`"""

from pathlib import Path

import click

from ctl.changes.commands.unfinished import unfinished_findings
from ctl.core.commands.common import (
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
from ctl.core.execute.read.inspection import inspect
from ctl.core.render import json_output
from ctl.core.render.cluster import summary
from ctl.health.commands.findings import fail_on_option, report_findings
from ctl.health.plan.check import check
from ctl.inspection import Inspection


@click.command("check", cls=Verb, example="ctl cluster check 10.0.0.1:6379")
@fail_on_option
@all_option("findings")
@addresses_argument
@target_options
@json_option
def command(
    fail_on: str,
    show_all: bool,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """List every problem; exit 1 when there is one.

    Errors and warnings are problems; --fail-on error ignores warnings. Infos are only hints, for example that
    all nodes are on one host. No node is changed.
    """
    where = target(addr, directory, user, password)
    looked = run(lambda: inspect_target(where))
    findings = where.remedied(check(looked), looked.snapshot)
    found = {finding.code for finding in findings}
    findings += [each for each in unfinished_findings(where.local, looked.snapshot) if each.code not in found]
    brief = looked.snapshot.is_large and not show_all
    headline, facts = summary(looked.snapshot, findings), json_output.cluster(looked.snapshot)
    report_findings(headline, findings, fail_on=fail_on, as_json=as_json, facts=facts, brief=brief)


async def inspect_target(where: ClusterTarget) -> Inspection:
    """Takes a snapshot of the cluster, with all facts that its nodes report. Raises UnreachableError."""
    async with where.fleet() as fleet:
        return await inspect(fleet, where.seeds)
