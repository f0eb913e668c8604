"""`ctl cluster reshard`"""

from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.plan.change import Change
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.render.formatting import plural
from ctl.errors import UsageError
from ctl.node_names import split_names
from ctl.slots.plan.moves import parse_slots
from ctl.slots.plan.reshard import plan_reshard
from ctl.snapshot import ClusterSnapshot


@click.command("reshard", cls=Verb, example="ctl cluster reshard --from all --to 7002 --slots 2000")
@click.option(
    "--from", "sources", type=node_name, metavar="NODE[,NODE...]|all", help="Nodes to take slots from."
)
@click.option("--to", "target", type=node_name, metavar="NODE", required=True, help="Node to move them to.")
@click.option("--slots", "count", type=int, help="Number of slots, taken from the sources in proportion.")
@click.option("--slot", "named", metavar="A-B[,C...]", help="These slots, whichever node owns them.")
@maxmemory_option
@change_options
def command(sources: str | None, target: str, count: int | None, named: str | None, **options: Any) -> None:
    """Move slots and their keys without downtime.

    Give either --slots N with --from, or --slot with the slots themselves. NODE is an address, a port, an
    ID or an ID prefix. Slots move atomically if both nodes support it, else key by key with MIGRATE.
    """
    if (count is None) == (named is None):
        raise UsageError("give either --slots or --slot", "A number of slots, or the slots themselves.")
    if count is not None and sources is None:
        raise UsageError("--slots needs --from", "Name the source nodes, or: --from all")
    names = [name for name in split_names(sources or "") if name]
    slots = parse_slots(named) if named is not None else None

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        moves = plan_reshard(snapshot, names, target, count, slots)
        total = sum(len(move.slots) for move in moves)
        title = f"move {plural(total, 'slot')}" if moves else f"{target} already has these slots"
        return await build(fleet, snapshot, "reshard", title, moves)

    make_change(ChangeOptions.of(options), plan)
