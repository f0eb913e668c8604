"""`ctl cluster rebalance`"""

from collections.abc import Iterable
from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.plan.change import Change, Roster
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.render.formatting import plural
from ctl.errors import UsageError
from ctl.slots.execute.loads import loads_of
from ctl.slots.plan.moves import primary_named, require_stable_slots
from ctl.slots.plan.rebalance import THRESHOLD_PERCENT, imbalance_after, plan_rebalance, shares_of
from ctl.slots.plan.unsharded import databases_in
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed
from gossip.slots import SlotSet


@click.command(
    "rebalance", cls=Verb, example="ctl cluster rebalance --use-empty", usual="--by --use-empty --dry-run"
)
@click.option(
    "--weight",
    "weights",
    multiple=True,
    metavar="NODE=W",
    help="Weight of a node; 0 empties it.  [default: 1]",
)
@click.option("--use-empty", is_flag=True, help="Also give slots to empty primaries.")
@click.option(
    "--threshold",
    default=THRESHOLD_PERCENT,
    type=click.FloatRange(0),
    show_default=True,
    help="Allowed deviation from a node's share, in percent.",
)
@click.option(
    "--by",
    type=click.Choice(["slots", "keys", "memory", "ops"]),
    default="slots",
    show_default=True,
    help="What to balance.",
)
@maxmemory_option
@change_options
def command(weights: tuple[str, ...], use_empty: bool, threshold: float, by: Any, **options: Any) -> None:
    """Balance the primaries with as few slot moves as possible.

    --by keys, memory or ops uses the nodes' statistics for each slot (CLUSTER SLOT-STATS). Where a node has
    none, keys are counted and memory is estimated.
    """
    named = dict(_weights(weights))

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        require_stable_slots(snapshot)
        by_id: dict[str, float] = {}
        for name, weight in named.items():
            node = primary_named(snapshot, name, "have").node_id
            if node in by_id:
                raise UsageError(f"--weight is given twice for {name}")
            by_id[node] = weight
        shares = shares_of(snapshot, by_id, use_empty=use_empty)
        load = None if by == "slots" else await loads_of(fleet, snapshot, by)
        moves = plan_rebalance(snapshot, shares, load, threshold_percent=threshold)
        total = sum(len(move.slots) for move in moves)
        title, risks = f"all nodes are within {threshold:g} % of their shares", []
        if load is not None and (slot := imbalance_after(shares, load, moves, threshold)) is not None:
            databases = "".join(f" (database {db})" for db in databases_in(snapshot, SlotSet([slot])))
            title = f"the nodes stay unbalanced, because slot {slot}{databases} cannot be split"
            risks = [f"{title.capitalize()}."]
        if moves:
            title = f"move {plural(total, 'slot')}"
        idle = [each for each in shares_of(snapshot, by_id, use_empty=True) if each not in shares]
        if names := [Roster.of(snapshot).name(each.node) for each in idle if each.weight]:
            left_out = f"without --use-empty, {listed(names, 'gets', limit=3)} no slots"
            title += "" if moves else f"; {left_out}"
            risks.append(f"{left_out.capitalize()}.")
        return await build(fleet, snapshot, "rebalance", title, moves, *risks)

    make_change(ChangeOptions.of(options), plan)


def _weights(args: Iterable[str]) -> Iterable[tuple[str, float]]:
    """Parses `NODE=W`. Raises UsageError for any other form, a negative weight, or a repeated node."""
    seen: set[str] = set()
    for arg in args:
        name, equals, text = arg.rpartition("=")
        name = node_name(name)
        try:
            weight = float(text)
        except ValueError:
            weight = -1.0
        if not equals or not name or not 0 <= weight < float("inf"):
            raise UsageError(
                f"--weight {name}{equals}{text}: not NODE=W", "W is 0 or more, as in: --weight 7000=2"
            )
        if name in seen:
            raise UsageError(f"--weight is given twice for {name}")
        seen.add(name)
        yield name, weight
