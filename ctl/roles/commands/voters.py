"""`ctl cluster voters`"""

from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change, without_outsiders
from ctl.changes.plan.change import Change, Roster, SetVoters
from ctl.changes.render.change import plan_document, print_plan
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, confirm, look, run
from ctl.core.execute import runner
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.render import json_output
from ctl.core.render.cluster import print_findings
from ctl.core.render.console import say, stderr, stdout
from ctl.errors import CtlError, UsageError
from ctl.health.plan.findings.stopped import suggest_start
from ctl.health.plan.findings.voters import dead_voters
from ctl.inspection import Inspection
from ctl.roles.execute.durable import to_cache
from ctl.roles.execute.voters import force_voters
from ctl.roles.plan.failover import after_override, find_one
from ctl.roles.plan.voters import (
    FORCE_WARNING,
    best_voters,
    checked_voters,
    lost_majority,
    plan_override,
    plan_recovery,
    plan_voters,
    require_live_majority,
    require_support,
    surviving_voters,
    too_few_nodes,
    voter_risks,
)
from ctl.roles.render import print_voters
from ctl.snapshot import ClusterSnapshot


@click.command("voters", cls=Verb, example="ctl cluster voters --auto")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@click.option("--auto", is_flag=True, help="Choose live voters, spread over zones and hosts.")
@click.option("--primaries", is_flag=True, help="Return to Redis's rule: the primaries with slots vote.")
@click.option("--force", is_flag=True, help="Replace the voters without a vote, if most are lost for good.")
@change_options
def command(nodes: tuple[str, ...], auto: bool, primaries: bool, force: bool, **options: Any) -> None:
    """Show or change the nodes that vote in a failover.

    Under Redis's rule only primaries with slots vote, so a failover needs three shards. A cluster of Shoal
    nodes can name three, five or seven NODES instead: primaries, replicas, or witnesses without data. The
    present voters must agree to a change, and the cluster keeps serving.

    --force overrides a majority that is lost for good. The lost voters must never run again, or two primaries
    may accept writes for the same slots.
    """
    if bool(nodes) + auto + primaries > 1:
        raise UsageError("NODES, --auto and --primaries are mutually exclusive", "Give only one of them.")
    opts = ChangeOptions.of(options)
    is_change = bool(nodes or auto or primaries) and not force
    if not is_change and (opts.out or opts.html):
        raise UsageError("--out and --html need NODES, --auto or --primaries, and do not go with --force")

    def chosen(snapshot: ClusterSnapshot) -> tuple[str, ...]:
        if nodes:
            return checked_voters([find_one(snapshot, name) for text in nodes for name in text.split(",")])
        return () if primaries else surviving_voters(snapshot) if force else best_voters(snapshot)

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        if not primaries:
            require_support(snapshot)
        require_live_majority(snapshot)
        voters = chosen(snapshot)
        if auto and not voters:
            raise too_few_nodes()
        steps = plan_voters(snapshot, voters)
        title = "change the voters" if steps else "the cluster already has these voters"
        conversion, risks = await to_cache(fleet, snapshot) if primaries and steps else ((), ())
        return await build(fleet, snapshot, "voters", title, (*conversion, *steps), *risks)

    if is_change or force:
        opts = without_outsiders(opts)
    if is_change:
        make_change(opts, plan)
        return
    snapshot = run(lambda: look(opts.where))
    if force:
        require_own_addresses(snapshot.members)
        _override(opts, snapshot, plan_override(snapshot, chosen(snapshot)))
    else:
        _show(snapshot, opts)


def _override(opts: ChangeOptions, snapshot: ClusterSnapshot, step: SetVoters) -> None:
    """Replaces the voters without a vote, lock or journal: writes are refused, and there is no undo."""
    roster, risks = Roster.of(snapshot), (FORCE_WARNING, *voter_risks(snapshot, [step]))
    change = Change("voters", "replace the voters without a vote", roster, (step,), risks)
    if not opts.as_json:
        print_plan(stdout() if opts.dry_run else stderr(), change)
    elif opts.dry_run:
        say(json_output.text({**plan_document(change), "done": False}))
    if opts.dry_run:
        return
    confirm("Are the other voters stopped for good?", yes=opts.yes, as_json=opts.as_json)

    async def carry_out() -> ClusterSnapshot:
        plan_override(await look(opts.where), step.voters)  # voters may have returned during the question
        async with opts.where.fleet() as fleet:
            nodes = [view.address for view in snapshot.views]
            await force_voters(fleet, nodes, step.voters, lambda _: None, timeout_s=opts.timeout_s)
            if lost := lost_majority(after := await look(opts.where)):
                raise CtlError(f"the voters are replaced, but {lost}", after_override(after))
            if all(member.reachable for member in after.slot_owners) and not after.uncovered:
                await runner.run(plan_recovery(nodes), fleet, lambda _: None, timeout_s=opts.timeout_s)
        return await look(opts.where)

    _show(run(carry_out), opts)


def _show(snapshot: ClusterSnapshot, opts: ChangeOptions) -> None:
    if opts.as_json:
        say(json_output.text(json_output.cluster(snapshot)))
        return
    print_voters(stdout(), snapshot)
    print_findings(stdout(), suggest_start(dead_voters(Inspection(snapshot)), snapshot, opts.where.startable))
