"""`ctl cluster remove-node`"""

from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.plan.change import Change, Stop
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.membership.plan.add_remove import after_removal, plan_remove
from ctl.roles.plan.failover import find_one
from ctl.snapshot import ClusterSnapshot


@click.command("remove-node", cls=Verb, example="ctl cluster remove-node 7006")
@click.argument("node", type=node_name)
@maxmemory_option
@change_options
def command(node: str, **options: Any) -> None:
    """Remove a node without losing data.

    Its slots move to the other primaries, which are balanced in the process. Its replicas follow other
    primaries. Then all nodes forget it. If ctl started the process, it is stopped and its files are removed.
    """
    opts = ChangeOptions.of(options)

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        member = find_one(snapshot, node)
        steps = plan_remove(snapshot, member, opts.where.own)
        ends = [f"The data files of {member.name} are removed."] if isinstance(steps[-1], Stop) else []
        once = "Once the node is forgotten, the removal cannot be rolled back, only finished."
        risks = (*after_removal(snapshot, member), once, *ends)
        return await build(fleet, snapshot, "remove-node", f"remove {member.name}", steps, *risks)

    make_change(opts, plan)
