"""The plan that forms a cluster from empty nodes.

The order of steps makes it quick and safe. Distinct config epochs come first: a node accepts SET-CONFIG-EPOCH
only while it knows no other node, and without it the primaries would resolve their collisions one gossip
round at a time. Slots come next, so that the first gossip already carries the whole map. Then every node
meets every other; with a single MEET each, a node would learn of the rest only by gossip, a second or two
later. REPLICATE follows once all know each other, so that its announcement reaches all. The plan is done only
when every node reports ok and the same map.

A node announces its slots and role only in the headers of its own messages, and they are ignored during a
handshake. After the handshake, redis-server pings one node of its choice per second, so six nodes need up to
eight seconds until each has heard from all others. A MEET between nodes that already know each other is sent
at once and handled like a ping, so a second round of MEETs cuts this to a fraction of a second. Such a
MEET also replaces the link, which Valkey reopens only after a twentieth of the node timeout.

In a large cluster each announcement costs a message to every node, so its shards are formed first. The first
heartbeat on each link then says all that there is to know. Every node meets only one other. Every new link
carries gossip, which introduces nearly all other pairs. The last few would wait for the regular heartbeats,
so they get a MEET as a remedy. The same remedy replaces the second round.

Hundreds of nodes join in waves, because N nodes open N * N links, and nodes that open them all at once answer
so late that they suspect each other.

Source: the Redis cluster specification; CLUSTER SET-CONFIG-EPOCH, ADDSLOTSRANGE, MEET, REPLICATE.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import combinations, pairwise, permutations

from ctl.core.plan.bus_contact import BusWatch, heard
from ctl.core.plan.steps import (
    Await,
    AwaitEach,
    Plan,
    PlanError,
    Send,
    Stage,
    Step,
    UnmetCondition,
    first_unmet,
)
from ctl.membership.plan.placement import confining_domain, lay_out, location_of
from ctl.roles.plan.durable import awaits_first_ack
from ctl.roles.plan.voters import are_capable, needs_voters, require_capable, too_few_nodes
from ctl.slots.plan.allocate import even_ranges
from ctl.snapshot import FEW_NODES, ClusterSnapshot, NodeLine, NodeView
from ctl.text import count
from gossip.placement import LEVELS, VOTERS_MIN, Location, critical_domains, select
from gossip.slots import SlotSet

WAVE_NODES = 128
REMEDIES_MAX = 8
"""MEETs for one node in one poll."""
PRIMARY_UNKNOWN = "ERR Unknown node"


@dataclass(frozen=True, slots=True)
class PlannedShard:
    """One primary with its slots and its planned replicas."""

    primary: NodeView
    slots: tuple[int, int]
    replicas: tuple[NodeView, ...]

    @property
    def nodes(self) -> tuple[NodeView, ...]:
        return (self.primary, *self.replicas)


@dataclass(frozen=True)
class Layout:
    """The planned role of each node. `notes` lists the compromises made.

    `voters` are the named voters, which include the `witnesses`; none under Redis's rule.
    """

    shards: tuple[PlannedShard, ...]
    notes: tuple[str, ...]
    voters: tuple[NodeView, ...] = ()
    witnesses: tuple[NodeView, ...] = ()

    @property
    def nodes(self) -> list[NodeView]:
        replicas = (replica for shard in self.shards for replica in shard.replicas)
        return [*(shard.primary for shard in self.shards), *replicas, *self.witnesses]

    @cached_property
    def slots(self) -> list[SlotSet]:
        """The slots of each shard."""
        return [SlotSet.from_ranges([shard.slots]) for shard in self.shards]

    def with_views(self, views: Iterable[NodeView]) -> Layout:
        """The same roles, with these views in place of those at their addresses."""
        by_address = {view.address: view for view in (*self.nodes, *views)}

        def current(nodes: Iterable[NodeView]) -> tuple[NodeView, ...]:
            return tuple(by_address[node.address] for node in nodes)

        shards = (
            PlannedShard(by_address[s.primary.address], s.slots, current(s.replicas)) for s in self.shards
        )
        return Layout(tuple(shards), self.notes, current(self.voters), current(self.witnesses))


def require_empty(nodes: Iterable[NodeView]) -> None:
    """Raises a PlanError that names every node that holds keys, owns slots, or knows other nodes."""
    refused = [f"{node.address} {why}" for node in nodes if (why := why_not_empty(node))]
    if refused:
        raise PlanError(
            f"not empty: {'; '.join(refused)}",
            "FLUSHALL and CLUSTER RESET HARD empty a node. Its data is lost.",
        )


def why_not_empty(node: NodeView) -> str | None:
    """A phrase such as `holds 3 keys`; None if the node is empty."""
    if node.others:
        return f"is already in a cluster (it knows {count(len(node.others), 'other node')})"
    if node.myself.slots:
        return f"owns {count(len(node.myself.slots), 'slot')}"
    if node.key_count:
        return f"holds {count(node.key_count, 'key')}"
    return None


def in_cluster(node: NodeView) -> bool:
    """Whether the node has joined other nodes, or serves slots on its own."""
    return bool(node.others or node.myself.slots)


def primary_count(node_count: int, replicas_per_primary: int) -> int:
    """How many of the nodes become primaries. Raises PlanError when there are too few for one."""
    needed = replicas_per_primary + 1
    if node_count < needed:
        raise PlanError(
            f"{node_count} node{'s are' if node_count != 1 else ' is'} too few for a primary"
            f" with {replicas_per_primary} replica{'s' if replicas_per_primary != 1 else ''}",
            f"At least {needed} are needed, {max(needed, VOTERS_MIN)} for failover.",
        )
    return node_count // needed


def plan_layout(nodes: Sequence[NodeView], replicas_per_primary: int, *, by_zone: bool = True) -> Layout:
    """Assigns roles, slots and primaries. Raises PlanError when there are too few nodes.

    Leftover nodes (7 nodes with one replica per primary) become extra replicas. Without `by_zone`, only
    hosts count.
    """
    count = primary_count(len(nodes), replicas_per_primary)
    groups = lay_out([location_of(node) if by_zone else Location(node.address.host) for node in nodes], count)
    shards = tuple(
        PlannedShard(nodes[primary], slots, tuple(nodes[replica] for replica in replicas))
        for (primary, *replicas), slots in zip(groups, even_ranges(count), strict=True)
    )
    return Layout(shards, _notes(shards))


def _notes(shards: Sequence[PlannedShard], voters: Sequence[NodeView] = ()) -> tuple[str, ...]:
    notes = []
    if len(voters or shards) < VOTERS_MIN:
        notes.append("Fewer than three primaries: if one fails, no majority is left to elect its replica.")
    everywhere = [location_of(node) for shard in shards for node in shard.nodes]
    if not confining_domain(everywhere, "host"):
        notes += [
            f"{replica.address} is on the same host as its primary {shard.primary.address}."
            for shard in shards
            for replica in shard.replicas
            if confining_domain([location_of(shard.primary), location_of(replica)], "host")
        ]
    if not confining_domain(everywhere, "zone"):
        notes += [
            f"The whole shard of {shard.primary.address} is in zone {zone}: other zones have too few nodes."
            for shard in shards
            if shard.replicas and (zone := confining_domain([*map(location_of, shard.nodes)], "zone"))
        ]
    voting = [location_of(node) for node in voters or [shard.primary for shard in shards]]
    for level in LEVELS:
        critical = critical_domains(voting, level)
        if critical and len(voting) >= VOTERS_MIN and not confining_domain(everywhere, level):
            notes.append(
                f"If {level} {' or '.join(critical)} fails, no majority is left to elect replicas. "
                "`ctl cluster check` says what would help."
            )
    return tuple(notes)


def with_voters(
    layout: Layout, witnesses: Sequence[NodeView] = (), named: bool | None = None, *, is_cache: bool = False
) -> Layout:
    """Adds the witnesses and the named voters to a layout. Raises PlanError if the nodes cannot have them.

    Unless `named` decides, voters are named for a witness, and where the cluster `needs_voters`.
    """
    nodes, shard_count = [*witnesses, *layout.nodes], len(layout.shards)
    if named is None:
        is_durable = not is_cache and all(node.wants_record for node in layout.nodes)
        named = needs_voters(shard_count, len(nodes), is_durable=is_durable) and are_capable(nodes)
    if not (named or witnesses):
        return layout
    require_capable(nodes)
    voters = tuple(nodes[at] for at in select([location_of(node) for node in nodes], len(witnesses)))
    if not voters:
        raise too_few_nodes()
    return Layout(layout.shards, _notes(layout.shards, voters), voters, tuple(witnesses))


def plan_create(layout: Layout) -> Plan:
    """The steps that turn empty nodes into the cluster of `layout`, which is then ready for its voters."""
    return Plan(
        title=f"create a cluster of {count(len(layout.nodes), 'node')}",
        stages=(
            Stage("assign epochs and slots", tuple(_identities(layout))),
            *(_join_few(layout) if len(layout.nodes) <= FEW_NODES else _join_many(layout)),
        ),
        notes=layout.notes,
        bus=BusWatch(layout.nodes),
    )


def _identities(layout: Layout) -> list[Step]:
    """Assigns epochs and slots, except those that an interrupted creation has assigned.

    A witness keeps epoch 0, which tells it from a replaced primary when it is down.
    """
    steps: list[Step] = [
        Send(node.address, ("CLUSTER", "SET-CONFIG-EPOCH", number))
        for number, node in enumerate(layout.nodes, start=1)
        if not (node.myself.config_epoch or node.others or node in layout.witnesses)
    ]
    steps += [
        Send(shard.primary.address, ("CLUSTER", "ADDSLOTSRANGE", *shard.slots))
        for shard in layout.shards
        if not shard.primary.myself.slots
    ]
    return steps


def _join_few(layout: Layout) -> Iterator[Stage]:
    nodes = layout.nodes
    yield Stage("join", (*_meets(combinations(nodes, 2)), _acquainted(nodes)))
    yield Stage("attach replicas", tuple(_attachments(layout)))
    yield Stage("propagate the slot map", _meets(permutations(nodes, 2)))
    each = _informed(layout)
    yield Stage("agree", (each, Await(each.title, each.nodes, partial(disagreement, layout))))
    yield Stage("synchronise replicas", (_synchronised(layout),))


def _join_many(layout: Layout) -> Iterator[Stage]:
    shards, node_count = layout.shards, len(layout.nodes)
    pairs = [(replica, shard.primary) for shard in shards for replica in shard.replicas]
    yield Stage("attach replicas", (*_meets(pairs), *_attachments(layout)))
    yield Stage("synchronise replicas", (_synchronised(layout),))
    wave_count = min(-(-node_count // WAVE_NODES), len(shards))
    first, joined = shards[0].primary, 0
    for start, end in pairwise(len(shards) * number // wave_count for number in range(wave_count + 1)):
        nodes = [node for shard in shards[:end] for node in shard.nodes]
        meets = _meets((node, first) for shard in shards[max(start, 1) : end] for node in shard.nodes)
        title = "join" if wave_count == 1 else f"join nodes {joined + 1} to {len(nodes)} of {node_count}"
        yield Stage(title, meets if end == len(shards) else (*meets, _acquainted(nodes)))
        joined = len(nodes)
    if layout.witnesses:
        yield Stage("join the witnesses", _meets((node, first) for node in layout.witnesses))
    yield Stage("agree", (replace(_informed(layout), info_sections=()),))


def _meets(pairs: Iterable[tuple[NodeView, NodeView]]) -> tuple[Send, ...]:
    return tuple(Send(one.address, meet_command(other)) for one, other in pairs)


def _acquainted(nodes: Sequence[NodeView]) -> AwaitEach:
    addresses = tuple(node.address for node in nodes)
    return AwaitEach("every node knows every other", addresses, partial(_strangers, nodes))


def meet_command(node: NodeView) -> tuple[str | int, ...]:
    """The MEET for `node`. It includes the bus port only if that is not the usual port + 10000."""
    bus_port = node.myself.bus_port
    usual = bus_port in (0, node.address.port + 10_000)
    return ("CLUSTER", "MEET", *node.ip_address, *([] if usual else [bus_port]))


def _attachments(layout: Layout) -> list[Step]:
    return [
        Send(
            replica.address, ("CLUSTER", "REPLICATE", shard.primary.myself.node_id), retry_on=PRIMARY_UNKNOWN
        )
        for shard in layout.shards
        for replica in shard.replicas
    ]


def _informed(layout: Layout) -> AwaitEach:
    title = "every node says cluster_state:ok and has the same slot map"
    return AwaitEach(title, tuple(node.address for node in layout.nodes), partial(_uninformed, layout))


def _synchronised(layout: Layout) -> AwaitEach:
    replicas = [replica.address for shard in layout.shards for replica in shard.replicas]
    durable = {
        shard.primary.address: len(shard.replicas)
        for shard in layout.shards
        if "confirmation_state" in shard.primary.info
    }

    def lack(view: NodeView) -> UnmetCondition | None:
        if view.address not in durable:
            return unsynchronised(view)
        waiting = awaits_first_ack(view, durable[view.address])
        return UnmetCondition(waiting) if waiting else None

    return AwaitEach("every replica is online", (*replicas, *durable), lack)


def disagreement(layout: Layout, snapshot: ClusterSnapshot) -> str | None:
    """The first way in which some node's view still differs from `layout`; None if all views match it."""
    return first_unmet(
        [f"{address} does not answer: {why}" for address, why in snapshot.unreachable.items()]
        + [lack.text for view in snapshot.views if (lack := _uninformed(layout, view))]
    )


def _uninformed(layout: Layout, view: NodeView) -> UnmetCondition | None:
    """How the view differs from `layout`. The remedy is a MEET from each node that it is wrong about."""
    if strangers := _strangers(layout.nodes, view):
        return replace(strangers, count=strangers.count + len(layout.nodes))  # their roles come next
    if outdated := list(_outdated(layout, view)):
        (first, text), *_ = outdated
        others = [node for node, _ in outdated if _is_at_rest(view.by_id[node.myself.node_id])]
        remedies = tuple(Send(node.address, meet_command(view)) for node in others[:REMEDIES_MAX])
        return UnmetCondition(
            f"{view.address} does not know {text.format(first.address)}", len(outdated), remedies
        )
    if unheard := sum(not heard(line) for line in view.others):
        return UnmetCondition(f"{view.address} is still connecting to others", unheard)
    return None if view.state_ok else UnmetCondition(f"{view.address} says cluster_state:fail")


def _is_at_rest(line: NodeLine) -> bool:
    """Whether this is another node, from which no heartbeat is on its way."""
    return "myself" not in line.flags and line.link_up and not line.ping_sent_ms


def _outdated(layout: Layout, view: NodeView) -> Iterator[tuple[NodeView, str]]:
    """The nodes whose slots or primary the view lacks, each with a phrase that takes the node's address."""
    known = view.by_id
    for shard, slots in zip(layout.shards, layout.slots, strict=True):
        # On an overloaded machine, a shard may have failed over while the nodes joined.
        owners = (node for node in shard.nodes if known[node.myself.node_id].slots == slots)
        primary = next(owners, shard.primary)
        if known[primary.myself.node_id].slots != slots:
            yield primary, "the slots of {}"
        for node in shard.nodes:
            if node is not primary and known[node.myself.node_id].primary_id != primary.myself.node_id:
                yield node, "yet that {} is a replica"


def _strangers(nodes: Sequence[NodeView], view: NodeView) -> UnmetCondition | None:
    """The nodes that the view lacks. The remedy is to meet them, unless the node is busy connecting."""
    known = {line.node_id for line in view.lines if not line.in_handshake}
    unknown = [node for node in nodes if node.myself.node_id not in known]
    if not unknown:
        return None
    is_busy = any(line.in_handshake or not line.link_up for line in view.others)
    remedies = () if is_busy else tuple(Send(view.address, meet_command(n)) for n in unknown[:REMEDIES_MAX])
    return UnmetCondition(
        f"{view.address} does not know {len(unknown)} of the others yet", len(unknown), remedies
    )


def unsynchronised(replica: NodeView) -> UnmetCondition | None:
    """What a replica still waits for. None once the replica's link to its primary is up."""
    is_up = replica.info.get("master_link_status") == "up"
    return None if is_up else UnmetCondition(f"{replica.address} is still synchronising")
