"""`ctl cluster add-node`"""

from dataclasses import replace
from typing import Any

import click

from ctl.access.plan.copy_users import plan_user_copy
from ctl.changes.commands.change import (
    ChangeOptions,
    Planner,
    build,
    change_options,
    make_change,
    without_outsiders,
)
from ctl.changes.plan.change import Change
from ctl.core.commands.addresses import address, node_name, zone_name
from ctl.core.commands.common import Verb, maxmemory_option
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import view_of
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.sharing import require_admitted, require_login
from ctl.core.plan.engines import INSTALLED, check_compatible, is_supported_shoal
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.errors import UsageError
from ctl.local.execute.membership import next_port, would_require_key
from ctl.membership.execute.create import resolve
from ctl.membership.plan.add_remove import check_role, place_node, plan_add, zones_of
from ctl.membership.plan.create import require_empty
from ctl.membership.plan.placement import location_of
from ctl.membership.plan.shards import least_used
from ctl.roles.execute.durable import to_cache
from ctl.roles.plan.failover import find_one
from ctl.roles.plan.records import lacks_voters, with_voter
from ctl.roles.plan.voters import WITNESS_ZONE, with_witness
from ctl.slots.plan import one_shard
from ctl.slots.plan.unsharded import require_agreement
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView, server_name
from gossip.placement import Location


@click.command("add-node", cls=Verb, example="ctl cluster add-node 10.0.0.7:6379 --replica")
@click.argument("where", type=address, required=False, metavar="[HOST:PORT]")
@click.option("--replica", is_flag=True, help="As a replica of the primary that most needs one.")
@click.option("--replica-of", type=node_name, metavar="NODE", help="As a replica of this primary.")
@click.option("--witness", is_flag=True, help="As a voter without data; see `ctl cluster voters`.")
@click.option("--zone", type=zone_name, metavar="ZONE", help="Availability zone of a node that ctl starts.")
@maxmemory_option
@change_options
def command(
    where: Address | None,
    replica: bool,
    replica_of: str | None,
    witness: bool,
    zone: str | None,
    **options: Any,
) -> None:
    """Add a node, or start a new one.

    HOST:PORT is a running, empty node. Without it, ctl starts another node of the cluster. The node
    becomes a primary without slots (`ctl cluster rebalance --use-empty` gives it some) or a replica. A
    replica goes to the primary with the fewest replicas, on another host and in another availability zone if
    possible. Without --zone, a local node starts in whichever of the cluster's zones suits it best. The node
    gets the functions and ACL users of the others.
    """
    if replica and replica_of:
        raise UsageError("--replica and --replica-of are mutually exclusive", "Give only one of them.")
    if witness and (replica or replica_of):
        raise UsageError("a witness holds no data, so it cannot be a replica", "Give only one role.")
    if zone and where is not None:
        raise UsageError(
            "--zone is for a node that add-node starts", "A running node reports its own availability-zone."
        )
    opts = ChangeOptions.of(options)
    if where is None and not opts.where.own:
        raise UsageError("no node address given", "ctl can only start nodes of a local or deployed cluster.")
    if zone and opts.where.deployed:
        raise UsageError("--zone is for a local cluster", "Leave it out.")
    if where is not None:
        opts = without_outsiders(opts)
    make_change(opts, adding(opts, where, replica=replica, replica_of=replica_of, witness=witness, zone=zone))


def adding(
    opts: ChangeOptions,
    where: Address | None,
    *,
    replica: bool = False,
    replica_of: str | None = None,
    witness: bool = False,
    zone: str | None = None,
    host: str | None = None,
) -> Planner:
    """Plans the verb. `host` is the machine of a deployed cluster that starts the node."""
    local, deployed = opts.where.local, opts.where.deployed

    async def plan(fleet: Fleet, snapshot: ClusterSnapshot) -> Change:
        view = None
        if where is not None:
            [at] = await resolve([where])
            view = await view_of(
                fleet, at, login_hint="Start it with the same user and password as the members."
            )
            if (member := snapshot.member(view.myself.node_id)) is not None:
                _require_joined(snapshot, view)
                check_role(snapshot, member, replica_of, replica=replica)
                if witness and member not in snapshot.witnesses:
                    raise PlanError(
                        f"{at} is already a member of the cluster, but not a witness",
                        "`ctl cluster voters NODE...` gives it a vote.",
                    )
                return await build(
                    fleet, snapshot, "add-node", f"{at} is already a member of the cluster", ()
                )
        if view is not None:
            locations = [location_of(view)]
        elif deployed is not None:
            hosts = [host] if host else [each.ip for each in deployed.machines]
            locations = [*map(Location, least_used(snapshot, hosts, len(hosts)))]
        else:
            assert local is not None, "the verb has checked it"
            at = Address(local.host, next_port(local))
            locations = [Location(at.host, each) for each in _zones(snapshot, zone, witness=witness)]
        if snapshot.is_one_shard and not (replica or replica_of or witness):
            raise one_shard.refusal("Give --replica.")
        followed = None if replica_of is None else _primary_named(snapshot, replica_of)
        location, primary = place_node(snapshot, locations, replica=replica, primary=followed)
        if view is None and deployed is not None:
            at = Address(location.host, deployed.machine(location.host).next_port)
        combined = snapshot if view is None else replace(snapshot, views=(*snapshot.views, view))
        servers = {member.server for member in combined.members if member.server}
        servers |= set() if view else {INSTALLED}  # of a node that ctl starts
        check_compatible(servers, "Add a node that runs the same server, or Shoal.")
        if view is not None:
            await require_admitted(
                fleet, [view] if is_supported_shoal(server_name(view.info)) else snapshot.views, servers
            )
            if primary is not None and primary.view is not None:
                await require_login(fleet, view, primary.view.address)
        elif local and not all(map(is_supported_shoal, servers)) and would_require_key(local):
            raise PlanError(
                "a new node has a password, and refuses members without the key",
                "Upgrade the other nodes first: `ctl cluster upgrade`.",
            )
        if view is not None and view.unsharded != snapshot.unsharded:
            require_agreement(combined)
        looked = await inspection_of(fleet, combined, count_keys=False)
        equipment = plan_user_copy(looked, view)
        steps = plan_add(snapshot, at, view, primary, equipment, location.zone)
        if view is not None:
            require_empty([view])
        risks = equipment.risks
        if view is not None and not view.record_state:
            conversion, risk = await to_cache(fleet, snapshot)
            steps, risks = (*conversion, *steps), (*risk, *risks)
        elif primary is not None and lacks_voters(snapshot, len(snapshot.members) + 1):
            steps += with_voter(snapshot, at, view, location.zone)
        role = f"as a replica of {primary.name}" if primary else "as a primary without slots"
        if witness:
            steps, role = (*steps, with_witness(snapshot, at, view, location.zone)), "as a witness"
        role += f", in zone {location.zone}" if location.zone else ""
        return await build(fleet, snapshot, "add-node", f"add {at} {role}", steps, *risks)

    return plan


def _require_joined(snapshot: ClusterSnapshot, node: NodeView) -> None:
    """Raises PlanError if the node counts as a member only because it is a seed."""
    others = [view for view in snapshot.views if view.myself.node_id != node.myself.node_id]
    if not (any(node.myself.node_id in view.by_id for view in others) if others else node.owners()):
        raise PlanError(
            f"{node.address} is one of the cluster's addresses, but no other node knows it",
            "Name a running member of the cluster in --addr or SHOAL_ADDR.",
        )


def _zones(snapshot: ClusterSnapshot, given: str | None, *, witness: bool) -> list[str]:
    """The zones in which a local node may start."""
    zones = zones_of(snapshot)
    return [given] if given else [WITNESS_ZONE] if witness and any(zones) else zones


def _primary_named(snapshot: ClusterSnapshot, name: str) -> Member:
    """The primary that --replica-of names. Raises PlanError."""
    primary = find_one(snapshot, name)
    if not primary.is_primary:
        raise PlanError(f"{primary.name} is a replica itself", "--replica-of needs a primary.")
    if primary in snapshot.witnesses:
        raise PlanError(f"{primary.name} is a witness, and has no data", "--replica-of needs a primary.")
    if not primary.healthy:
        raise NoAnswerError(f"{primary.name} does not answer: {primary.reason or 'it is marked as failed'}")
    return primary
