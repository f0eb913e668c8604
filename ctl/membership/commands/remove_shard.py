"""`ctl cluster remove-shard`"""

from typing import Any

import click

from ctl.changes.commands.change import ChangeOptions, build, change_options, make_change
from ctl.changes.plan.change import Change, Stop
from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.membership.plan.add_remove import after_removal
from ctl.membership.plan.shards import plan_remove_shard, shard_of
from ctl.roles.plan.failover import find_one
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed


@click.command("remove-shard", cls=Verb, example="ctl cluster remove-shard 7002")
@click.argument("node", type=node_name)
@maxmemory_option
@change_options
def command(node: str, **options: Any) -> None:
    """Remove a shard with its replicas, without losing data.

    NODE is any node of the shard. Its slots move to the other shards, and then all nodes forget it. If ctl
    started its nodes, they are stopped and their files are removed.
    """
    opts = ChangeOptions.of(options)

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        shard = shard_of(snapshot, find_one(snapshot, node))
        steps = plan_remove_shard(snapshot, shard, opts.where.own)
        names = listed(each.name for each in shard)
        ends = [f"The data files of {names} are removed."] if isinstance(steps[-1], Stop) else []
        if opts.where.deployed and not opts.where.deployed.setup.host:
            unused = {m.host for m in shard} - {m.host for m in snapshot.members if m not in shard}
            ends += [f"{host} will have no node, so applications must not use it." for host in sorted(unused)]
        once = "Once a node is forgotten, the removal cannot be rolled back, only finished."
        risks = (*after_removal(snapshot, shard[0]), once, *ends)
        return await build(fleet, snapshot, "remove-node", f"remove the shard of {names}", steps, *risks)

    make_change(opts, plan)
