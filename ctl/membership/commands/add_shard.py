"""`ctl cluster add-shard`"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, Planner, build, stage_options
from ctl.changes.commands.stages import Stage, may_begin, report, run_stages
from ctl.changes.plan.change import Change, Roster, Step
from ctl.core.commands.addresses import address
from ctl.core.commands.common import Verb, maxmemory_option, run
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import current_settings
from ctl.core.execute.read.sharing import can_share
from ctl.core.plan.steps import PlanError
from ctl.errors import UsageError
from ctl.machines.execute.checks import check_machines
from ctl.machines.execute.nodes import add_machines, update_services
from ctl.machines.plan import NODES_PER_MACHINE, Machine
from ctl.membership.commands.add_node import adding
from ctl.membership.plan.shards import (
    least_used,
    require_healthy,
    require_shardable,
    unfinished_shard,
    usual_copies,
)
from ctl.settings.plan import plan_set_config
from ctl.slots.execute.estimate import MoveCosts, costs_of
from ctl.slots.plan.moves import require_stable_slots, risks_of
from ctl.slots.plan.one_shard import ONE_SHARD, turning_off
from ctl.slots.plan.rebalance import WeightedPrimary, plan_rebalance, shares_of
from ctl.snapshot import Address, ClusterSnapshot, Member
from ctl.text import count, listed
from gossip.slots import SlotSet

Place = Address | Machine | None
"""A running node, a machine that is to start one, or this machine."""


@click.command("add-shard", cls=Verb, example="ctl cluster add-shard")
@click.argument("places", nargs=-1, metavar="[MACHINE | HOST:PORT]...")
@click.option(
    "--replicas", type=click.IntRange(0, 100), help="Its replicas.  [default: like the other shards]"
)
@maxmemory_option
@stage_options
def command(places: tuple[str, ...], replicas: int | None, **options: Any) -> None:
    """Add a shard with its replicas and its share of slots.

    A local cluster starts the nodes itself. So does a deployed one, on its least used machines, or on each
    MACHINE, which may be new. Any other cluster needs running, empty nodes. The first becomes the primary.

    A cluster made with --one-shard grows only if no application has combined keys as several shards cannot.
    After an interruption, resume the change. If the shard then has no slots, repeat the command.
    """
    opts = ChangeOptions.of(options)
    snapshot = run(opts.location.look)
    require_stable_slots(snapshot)
    require_healthy(snapshot)
    require_shardable(snapshot)
    if places and replicas not in (None, len(places) - 1):
        raise UsageError("--replicas does not match the nodes that are named", "Leave it out.")
    begun = unfinished_shard(snapshot)
    copies = len(places) or (usual_copies(snapshot) if replicas is None else replicas + 1)
    wanted = _places(opts, snapshot, places, copies, begun)
    machines = [each for each in wanted if isinstance(each, Machine)]
    costs, names = run(lambda: _expected_moves(opts, snapshot), has_sequel=True), Roster.of(snapshot).name
    moves = costs.moves
    steps = [
        f"turn {ONE_SHARD} off" * snapshot.is_one_shard,
        *(
            f"add {_words(each)} as {'a replica' if begun or at else 'the primary'}"
            for at, each in enumerate(wanted)
        ),
        *(
            f"move {count(len(each.slots), 'slot')} from {names(each.source)} to "
            + (names(each.target) if each.target else "it")
            for each in moves
        ),
    ]
    risks = [
        *turning_off(snapshot, "no"),
        *risks_of(snapshot, moves, atomic=costs.atomic),
        *["The shard has no replica: its slots do not fail over."] * (max(copies, len(begun)) == 1),
        *_crowding(snapshot, machines),
    ]
    if not may_begin(opts, "add a shard", steps, risks, moves):
        return
    if deployed := opts.where.deployed:
        run(lambda: add_machines(deployed, machines), has_sequel=True)
    stages: list[Stage] = [lambda _: _allow_shards, *(partial(_adding, each) for each in wanted)]
    notes = run_stages(opts, [*stages, lambda _: _share_slots])
    if deployed:
        run(lambda: update_services(deployed))
    report(opts, "add a shard", notes)


async def _expected_moves(opts: ChangeOptions, snapshot: ClusterSnapshot) -> MoveCosts:
    """The new primary has no ID yet, so its moves have an empty target. They are planned again later."""
    shares = (*shares_of(snapshot, {}, use_empty=False), WeightedPrimary("", SlotSet(), 1.0))
    moves = plan_rebalance(snapshot, shares, None, threshold_percent=0)
    async with opts.where.fleet() as fleet:
        costs = await costs_of(fleet, snapshot, [replace(each, target=each.source) for each in moves])
    priced = (replace(cost, target=move.target) for cost, move in zip(costs.moves, moves, strict=True))
    return MoveCosts(tuple(priced), costs.atomic)


def _places(
    opts: ChangeOptions, snapshot: ClusterSnapshot, given: Sequence[str], copies: int, begun: list[Member]
) -> Sequence[Place]:
    """Those of the nodes that the shard still lacks."""
    missing = max(copies - len(begun), 0)
    if deployed := opts.where.deployed:
        taken = {member.host for member in begun}
        if given:
            return [m for m in run(lambda: check_machines(deployed, given)) if m.ip not in taken][:missing]
        hosts = least_used(snapshot, [each.ip for each in deployed.machines if each.ip not in taken], missing)
        return run(lambda: check_machines(deployed, [deployed.machine(each).name for each in hosts]))
    if given:
        nodes = [*map(address, given)]
        return [each for each in nodes if each not in [member.address for member in begun]]
    if opts.where.local is None and missing:
        raise UsageError("no node addresses given", f"Start {copies} empty nodes, and name them.")
    return [None] * missing


def _words(place: Place) -> str:
    return f"a node on {place.name}" if isinstance(place, Machine) else str(place or "a node")


def _crowding(snapshot: ClusterSnapshot, machines: Sequence[Machine]) -> list[str]:
    hosts = [member.host for member in snapshot.members]
    full = [each.name for each in machines if hosts.count(each.ip) >= NODES_PER_MACHINE]
    advice = "Lower maxmemory if a machine cannot hold them all."
    return [f"{listed(full)} will run more than {NODES_PER_MACHINE} nodes. {advice}"] if full else []


def _adding(place: Place, opts: ChangeOptions) -> Planner:
    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        primary = next((each.node_id for each in unfinished_shard(snapshot)), None)
        where, host = (None, place.ip) if isinstance(place, Machine) else (place, None)
        return await adding(opts, where, replica_of=primary, host=host)(fleet, snapshot)

    return plan


async def _allow_shards(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
    require_shardable(snapshot)
    steps: tuple[Step, ...] = ()
    if snapshot.is_one_shard:
        current, is_shared = (
            await current_settings(fleet, snapshot, [ONE_SHARD]),
            await can_share(fleet, snapshot),
        )
        steps = plan_set_config(snapshot, {ONE_SHARD: "no"}, current, rewrite=True, is_shared=is_shared)
    return await build(fleet, snapshot, "set-config", f"set {ONE_SHARD} no", steps)


async def _share_slots(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
    require_stable_slots(snapshot)
    if not (shard := unfinished_shard(snapshot)):
        raise PlanError("the new primary does not answer", "`ctl cluster check` says why.")
    shares = shares_of(snapshot, {shard[0].node_id: 1.0}, use_empty=False)
    moves = plan_rebalance(snapshot, shares, None, threshold_percent=0)
    return await build(fleet, snapshot, "rebalance", f"move slots to {shard[0].name}", moves)
