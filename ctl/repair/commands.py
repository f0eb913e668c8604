"""`ctl cluster fix`"""

from pathlib import Path
from typing import cast

import click

from ctl.changes.commands.change import write_plan
from ctl.changes.execute.change import ChangeTarget, require_lockable
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    confirm,
    json_option,
    maxmemory_option,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.read.full_disks import changes_topology, require_surviving_copies
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.plan.proxy import MAY_SPLIT, may_split_transactions
from ctl.core.plan.steps import OnEvent
from ctl.core.render import json_output
from ctl.core.render.cluster import print_findings
from ctl.core.render.console import say, stderr, stdout
from ctl.core.render.formatting import plural
from ctl.core.render.progress import progress
from ctl.core.render.terminal import warn
from ctl.errors import EXIT_FAILED
from ctl.health.plan.check import check
from ctl.inspection import Inspection
from ctl.repair.execute.fix import can_lock, carry_out, diagnose, diagnose_afterwards, stable_inspection
from ctl.repair.plan.fix import Diagnosis, FixOptions, dead_member
from ctl.repair.plan.repairs import Keep
from ctl.repair.render import document, print_diagnosis, print_left


@click.command("fix", cls=Verb, example="ctl cluster fix --dry-run")
@click.option("--cover-uncovered", is_flag=True, help="Assign slots that have no owner.")
@click.option(
    "--keep",
    type=click.Choice(["source", "target", "newer"]),
    help="Which value of a duplicated key to keep: the source's, the target's, or the one used last.",
)
@click.option(
    "--forget",
    type=node_name,
    multiple=True,
    metavar="NODE",
    help="A dead node that will not come back; repeatable.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be done, and stop.")
@click.option(
    "--out",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write the plan to a file for `apply`; run nothing.",
)
@click.option(
    "--patience",
    default="3s",
    type=Duration(),
    show_default=True,
    help="How long to wait for problems to clear by themselves.",
)
@click.option("--timeout", default="60s", type=Duration(0.1), show_default=True, help="Time for each step.")
@maxmemory_option
@target_options
@yes_option
@json_option
@click.pass_context
def command(
    ctx: click.Context,
    cover_uncovered: bool,
    keep: str | None,
    forget: tuple[str, ...],
    dry_run: bool,
    out: Path | None,
    patience: float,
    timeout: float,
    ignore_maxmemory: bool,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Repair what check finds; exit 1 if something is left.

    Finishes interrupted slot moves, or undoes them if nothing has moved; moves keys to the node that owns
    their slot; separates colliding config epochs. Three decisions are left to you: which value of a
    duplicated key to keep (--keep), whether to assign slots without an owner (--cover-uncovered), and which
    nodes to forget (--forget). The plan is shown first.
    """
    where = target(addr, directory, user, password)
    wishes = FixOptions(cover_uncovered, cast(Keep, keep or ""), forget, ignore_maxmemory=ignore_maxmemory)
    looked, diagnosis = run(lambda: _diagnose(where, wishes, patience))
    if dry_run and diagnosis.change.steps and can_lock(looked.snapshot):
        run(lambda: require_lockable(ChangeTarget(where.seeds, where.credentials, where.local, timeout)))
    if out is not None:
        write_plan(out, diagnosis.change)
    stops = dry_run or out is not None or not diagnosis.change.steps
    if not as_json:
        print_diagnosis(stdout() if stops else stderr(), diagnosis, looked.snapshot)
        forgotten = [dead_member(looked.snapshot, name) for name in forget]
        if may_split_transactions(looked.snapshot) and any(each.line.slots for each in forgotten):
            warn(stderr(), MAY_SPLIT)
    if stops:
        if as_json:
            say(json_output.text({"done": False, **document(diagnosis)}))
        elif not diagnosis.change.steps:
            say("nothing to repair" if not diagnosis.left else "nothing was done")
        ctx.exit(EXIT_FAILED if diagnosis.left else 0)
    confirm(f"Do {plural(len(diagnosis.change.steps), 'step')}?", yes=yes, as_json=as_json)
    with progress(quiet=as_json) as on_event:
        looked, after = run(lambda: _repair(where, diagnosis, wishes, on_event, patience, timeout))
    _report(where, diagnosis, looked, after, as_json=as_json)
    if after.left or after.change.steps:
        ctx.exit(EXIT_FAILED)


async def _diagnose(
    where: ClusterTarget, wishes: FixOptions, patience_s: float
) -> tuple[Inspection, Diagnosis]:
    async with where.fleet() as fleet:
        looked = await stable_inspection(fleet, where.seeds, patience_s=patience_s)
        require_own_addresses(looked.snapshot.members)
        diagnosis = await diagnose(fleet, looked, wishes)
        if changes_topology(diagnosis.change.steps):
            await require_surviving_copies(fleet, looked.snapshot)
        return looked, diagnosis


async def _repair(
    where: ClusterTarget,
    diagnosis: Diagnosis,
    wishes: FixOptions,
    on_event: OnEvent,
    patience_s: float,
    timeout_s: float,
) -> tuple[Inspection, Diagnosis]:
    """Runs the repairs. Returns the cluster's state afterwards, and what is still wrong."""
    async with where.fleet() as fleet:
        to = ChangeTarget(
            where.seeds, where.credentials, where.local, timeout_s, ignore_maxmemory=wishes.ignore_maxmemory
        )
        await carry_out(to, diagnosis.change, fleet, on_event)
        return await diagnose_afterwards(fleet, to, wishes, patience_s)


def _report(
    where: ClusterTarget, done: Diagnosis, looked: Inspection, after: Diagnosis, *, as_json: bool
) -> None:
    findings = where.remedied(check(looked), looked.snapshot)
    if as_json:
        listed: list[json_output.Json] = [json_output.finding(finding) for finding in findings]
        left = document(after)["left"]
        say(json_output.text({**document(done), "done": True, "left": left, "findings": listed}))
    else:
        say(f"{plural(len(done.change.steps), 'step')} done")
        print_left(stdout(), after)
        print_findings(stdout(), [finding for finding in findings if finding.is_problem])
