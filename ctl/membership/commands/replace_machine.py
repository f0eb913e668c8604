"""`ctl cluster replace-machine`"""

from dataclasses import replace
from functools import partial
from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, stage_options
from ctl.changes.commands.stages import Stage, may_begin, refreshed, report, run_stages
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.plan.change import Change, Failover
from ctl.core.commands.common import Verb, maxmemory_option, run
from ctl.core.execute.connect.fleet import Fleet, LiveFleet
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.core.render.console import say
from ctl.errors import UsageError
from ctl.machines.execute.checks import check_machines
from ctl.machines.execute.nodes import add_machines, retire, update_services
from ctl.machines.plan import MACHINES_MIN, Machine
from ctl.membership.commands.add_node import adding
from ctl.membership.plan.shards import plan_leaving, shard_of
from ctl.roles.plan.failover import best_replica
from ctl.roles.plan.voters import before_leaving
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed


@click.command(
    "replace-machine", cls=Verb, example="ctl cluster replace-machine 10.0.0.2 10.0.0.4 --cluster main"
)
@click.argument("old")
@click.argument("new")
@maxmemory_option
@stage_options
def command(old: str, new: str, **options: Any) -> None:
    """Replace a machine of a deployed cluster, dead or alive.

    NEW gets a copy of each shard that OLD had. Then the cluster forgets OLD, and ctl removes Shoal from it if
    it answers. For a machine that was rebuilt at the same address, give its name twice. After an
    interruption, resume the change and repeat the command.
    """
    opts = ChangeOptions.of(options)
    if (deployed := opts.where.deployed) is None:
        raise UsageError("this is for clusters from `ctl cluster deploy`", "Name one with --cluster.")
    credentials = opts.where.credentials
    former, [machine] = deployed.machine(old), run(lambda: check_machines(deployed, [new]))
    snapshot, is_rebuilt = run(opts.location.look), machine.ip == former.ip
    leaving = [m for m in snapshot.members if m.host == former.ip and not (is_rebuilt and m.reachable)]
    silent = [at for at, why in snapshot.unreachable.items() if at.host == former.ip and "no answer" in why]
    opts = replace(opts, connect=lambda: Deployment(LiveFleet(credentials, silent)))
    copies = max(_copies(snapshot, leaving, machine), MACHINES_MIN if snapshot.is_one_shard else 0)
    lacking = _lacking(snapshot, leaving, machine, copies)
    title, ids = f"replace {former.name} with {machine.name}", {each.node_id for each in leaving}
    steps = [
        f"install Shoal on {machine.name}",
        *(f"start a replica of {primary.name} there" for primary in lacking),
        *(f"promote a replica of {each.name}" for each in leaving if each.line.slots),
        f"forget {listed(each.name for each in leaving)}" * bool(leaving),
        f"remove Shoal and its data from {former.name}, if it answers" * (not is_rebuilt),
    ]
    moves_url = not (deployed.setup.address or is_rebuilt)
    risks = [f"Applications or a balancer that use {former.ip} must change to {machine.ip}."] * moves_url
    if not may_begin(opts, title, steps, risks):
        return
    run(lambda: add_machines(deployed, [machine]))
    stages: list[Stage] = [
        *(partial(adding, where=None, replica_of=each.node_id, host=machine.ip) for each in lacking),
        lambda _: partial(_promote, ids),
        lambda _: partial(_forget, ids),
    ]
    notes = run_stages(opts, stages)
    gone = [each.address.port for each in leaving if each.address] if is_rebuilt else None
    if note := run(lambda: retire(deployed, former, gone)):
        notes.append(note)
        if not opts.as_json:
            say(note, err=True)
    run(lambda: update_services(deployed))
    report(refreshed(opts), title, notes)


def _copies(snapshot: ClusterSnapshot, leaving: list[Member], new: Machine) -> int:
    """The size of the largest shard. A node that an earlier run has added stands for one that leaves."""
    others = [
        sum(each not in leaving and each.host != new.ip for each in shard)
        + any(each in leaving or each.host == new.ip for each in shard)
        for shard in (shard_of(snapshot, owner) for owner in snapshot.slot_owners)
    ]
    return max([*others, 2])


def _lacking(snapshot: ClusterSnapshot, leaving: list[Member], new: Machine, copies: int) -> list[Member]:
    """The primaries of the shards that need a copy on the new machine. Raises PlanError."""
    lacking = []
    for primary in snapshot.slot_owners:
        if not primary.healthy:
            raise NoAnswerError(
                f"{primary.name} does not answer, and still has slots",
                "Wait until a replica has taken over. `ctl cluster check` says what prevents that.",
            )
        shard = shard_of(snapshot, primary)
        staying = [each for each in shard if each not in leaving]
        if all(each.host != new.ip for each in staying):
            lacking += [primary] * (len(staying) < copies)
        elif len(staying) < copies:
            raise PlanError(
                f"{new.name} already has a copy of {primary.name}'s shard", "Name another machine."
            )
    return lacking


async def _promote(ids: set[str], fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
    primaries = [each for each in snapshot.slot_owners if each.node_id in ids]
    steps = tuple(Failover(best_replica(snapshot, each).node_id) for each in primaries)
    return await build(fleet, snapshot, "remove-node", "promote the replicas on other machines", steps)


async def _forget(ids: set[str], fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
    leaving = [each for each in snapshot.members if each.node_id in ids]
    running = [each.view.address for each in leaving if each.view]
    steps = (*before_leaving(snapshot, ids), *plan_leaving(leaving, running))
    return await build(fleet, snapshot, "remove-node", f"remove {listed(m.name for m in leaving)}", steps)
