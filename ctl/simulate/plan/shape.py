"""A cluster that does not exist, described by its numbers of nodes, hosts and zones.

The result is an `Inspection`, as of a running cluster, so a simulation treats both alike. Nodes are dealt to
the hosts in turn, and hosts to the zones. They get the roles that `ctl cluster create` would give them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from hashlib import sha256
from string import ascii_lowercase

from ctl.core.plan.steps import ArgumentError
from ctl.inspection import Inspection, NodeFacts
from ctl.membership.plan.create import primary_count
from ctl.membership.plan.placement import lay_out
from ctl.roles.plan.modes import CACHE
from ctl.roles.plan.voters import WITNESS_ZONE, needs_voters, too_few_nodes, wanted_voters
from ctl.simulate.plan.directives import settings_of
from ctl.slots.plan.allocate import even_ranges
from ctl.snapshot import Address, ClusterSnapshot, NodeLine, NodeView
from ctl.text import count
from gossip.placement import Location
from gossip.slots import SlotSet

BASE_PORT = 7000
ZONES = ascii_lowercase
HOSTS_PER_SUBNET = 250
WITNESS_HOST = "10.1.0.1"


@dataclass(frozen=True, slots=True)
class ClusterShape:
    """The size of a hypothetical cluster. `replicas` is per primary. With one zone, nodes report none."""

    nodes: int
    replicas: int
    hosts: int
    zones: int
    witness: bool = False
    cache: bool = False


def imagine(shape: ClusterShape, directives: Mapping[str, str]) -> Inspection:
    """A healthy cluster of this shape, in which each view has only the node's own line.

    The user's `directives` can change its mode. Raises PlanError.
    """
    if shape.hosts > shape.nodes or shape.zones > shape.hosts:
        raise ArgumentError(
            f"{count(shape.nodes, 'node')} on {count(shape.hosts, 'host')} in {count(shape.zones, 'zone')}"
            " would leave some empty",
            "Each zone needs a host, and each host a node.",
        )
    primaries = primary_count(shape.nodes, shape.replicas)
    on = [index % shape.hosts for index in range(shape.nodes)]
    hosts = [f"10.0.{host // HOSTS_PER_SUBNET}.{host % HOSTS_PER_SUBNET + 1}" for host in on]
    zones = [ZONES[host % shape.zones] if shape.zones > 1 else "" for host in on]
    shards = lay_out([*map(Location, hosts, zones, strict=False)], primaries)
    shard_of = {index: number for number, shard in enumerate(shards) for index in shard}
    ranges = even_ranges(primaries)
    config = {} if shape.cache else {CACHE: "no"}
    is_durable = settings_of({**config, **directives}).minimum_copies > 0
    views = tuple(
        _view(index, hosts[index], zones[index], shards[number][0], ranges[number], (number + 1, primaries))
        for index, number in sorted(shard_of.items())
    )
    if shape.witness:
        zone = WITNESS_ZONE if shape.zones > 1 else ""
        views += (_view(shape.nodes, WITNESS_HOST, zone, shape.nodes, None, (0, primaries)),)
    if shape.witness or needs_voters(primaries, shape.nodes, is_durable=is_durable):
        views = _with_voters(views, [view.myself.node_id for view in views[shape.nodes :]])
    return Inspection(ClusterSnapshot(views), {view.myself.node_id: NodeFacts(config) for view in views})


def _with_voters(views: tuple[NodeView, ...], witnesses: list[str]) -> tuple[NodeView, ...]:
    if not (voters := wanted_voters(ClusterSnapshot(views), witnesses=witnesses)):
        raise too_few_nodes()
    info = {"cluster_voters_version": "1", "cluster_voters": ",".join(voters)}
    return tuple(replace(view, info={**view.info, **info}) for view in views)


def _view(
    index: int, host: str, zone: str, primary: int, slots: tuple[int, int] | None, epochs: tuple[int, int]
) -> NodeView:
    config_epoch, epoch = epochs
    address = Address(host, BASE_PORT + index)
    line = NodeLine(
        node_id=_node_id(index),
        address=address,
        flags=frozenset(("myself", "master" if primary == index else "slave")),
        primary_id=None if primary == index else _node_id(primary),
        config_epoch=config_epoch,
        slots=SlotSet.from_ranges([slots] if slots and primary == index else []),
    )
    info = {"server_name": "shoal", "availability_zone": zone, "master_link_status": "up"}
    info["cluster_shard_record"] = "off"  # until the simulated nodes create one
    return NodeView(address, (line,), {"cluster_state": "ok", "cluster_current_epoch": str(epoch)}, info)


def _node_id(index: int) -> str:
    return sha256(str(index).encode()).hexdigest()[:40]
