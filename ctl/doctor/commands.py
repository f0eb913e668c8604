"""`ctl cluster doctor`"""

from pathlib import Path

import click

from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Decorated,
    Verb,
    addresses_argument,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.render import json_output
from ctl.core.render.cluster import summary
from ctl.doctor.execute import examine
from ctl.doctor.plan.checklist import diagnose
from ctl.doctor.plan.facts import Examination
from ctl.health.commands.findings import fail_on_option, report_findings
from ctl.memory.execute import SAMPLED_KEYS
from ctl.memory.render import coverage, sample_document
from ctl.text import one_line


def sample_option(function: Decorated) -> Decorated:
    return click.option(
        "--sample",
        type=click.IntRange(min=0),
        help=f"Keys to sample on each primary for big and hot ones. Default: {SAMPLED_KEYS:,} in all.",
    )(function)


@click.command("doctor", cls=Verb, example="ctl cluster doctor --fail-on error")
@fail_on_option
@sample_option
@addresses_argument
@target_options
@json_option
def command(
    fail_on: str,
    sample: int | None,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Compare a running cluster with the production checklist.

    Checks memory limits, persistence, passwords, certificates, replication, evictions, slow commands, big
    and hot keys. Each finding says what is wrong, why it matters and what to do. Errors and warnings are
    problems; --fail-on error ignores warnings. No node is changed.
    """
    where = target(addr, directory, user, password)
    examination = run(lambda: _examine(where, sample))
    scan = examination.scan
    why = next(
        (node.problem for node in scan.nodes.values() if node.problem), "`ctl cluster memory` scans all"
    )
    findings = where.remedied(diagnose(examination), examination.snapshot)
    errors = [each for each in findings if each.severity == "error"]  # warnings are advice, not ill health
    report_findings(
        summary(examination.snapshot, errors),
        findings,
        fail_on=fail_on,
        as_json=as_json,
        facts=sample_document(scan) | json_output.cluster(examination.snapshot),
        footer=f"{coverage(scan)} sampled" + ("" if scan.complete else f"; {one_line(why)}"),
    )


async def _examine(where: ClusterTarget, sample: int | None) -> Examination:
    async with where.fleet() as fleet:
        return await examine(fleet, where.seeds, sample=sample)
