"""The records of durable shards, as the nodes report them. See gossip/durable/README.md.

Nodes create and maintain records by themselves, provided that voters are named. So ctl only names voters,
and waits until the records list the replicas.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from ctl.changes.plan.change import Move, SetVoters
from ctl.core.plan.steps import PlanError
from ctl.roles.plan.durable import CONFIRMED, POLICY, confirmation, unrecorded_replica
from ctl.roles.plan.modes import CACHE
from ctl.roles.plan.voters import best_voters, require_support, voter_steps, wanted_voters, with_witness
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from gossip.placement import VOTERS_MIN


def support_records(nodes: Iterable[NodeView]) -> bool:
    return all(node.record_state for node in nodes)


def lacking_records(snapshot: ClusterSnapshot) -> list[Member]:
    """The primaries of the durable shards without a record."""
    return [each for each in snapshot.slot_owners if each.view and each.view.record_state == "missing"]


def stranded_replica(snapshot: ClusterSnapshot) -> Member | None:
    """A replica with a record and keys, preferably in sync, whose primary has no slots, as after a reset."""
    owners = {each.node_id for each in snapshot.slot_owners}
    stranded = [
        (not view.is_in_sync, member)
        for member in snapshot.members
        if (view := member.view) and view.record_state == "active" and view.key_count
        if not member.is_primary and member.line.primary_id not in owners
    ]
    return min(stranded, key=lambda each: each[0])[1] if stranded else None


def promotion_advice(replica: Member) -> str:
    return f"ctl cluster call --node {replica.name} CLUSTER FAILOVER FORCE"


def awaited_record(snapshot: ClusterSnapshot) -> str | None:
    """A message about a record that the nodes are about to create or to complete."""
    is_ready = support_records(snapshot.views) and all(member.healthy for member in snapshot.members)
    if not (is_ready and snapshot.named_voters):
        return None
    for primary in lacking_records(snapshot):
        if confirmation(primary) in ("ok", None):
            return f"the shard of {primary.name} has no record yet"
    return next(filter(None, (unrecorded_replica(snapshot, view) for view in snapshot.views)), None)


def after_setting(snapshot: ClusterSnapshot, settings: Mapping[str, str]) -> tuple[SetVoters, ...]:
    """The step that names voters, if nodes with these directives need them. Raises PlanError."""
    waits = settings.get(CONFIRMED, "0") != "0" or settings.get(CACHE, "").lower() == "no"
    is_durable = waits and settings.get(POLICY, "").lower() != "degrade"
    if not (is_durable and support_records(snapshot.views)):
        return ()
    if len(snapshot.members) >= VOTERS_MIN:
        require_support(snapshot)
    return () if snapshot.voter_set.is_named else voter_steps(snapshot, best_voters(snapshot))


def lacks_voters(snapshot: ClusterSnapshot, node_count: int) -> bool:
    """Whether a durable cluster that has grown to this size can get its first voters now."""
    is_ready = all(member.healthy and member.view and member.view.wants_record for member in snapshot.members)
    return is_ready and node_count >= VOTERS_MIN and not snapshot.named_voters


def with_voter(
    snapshot: ClusterSnapshot, address: Address, view: NodeView | None, zone: str
) -> tuple[SetVoters, ...]:
    """The step that names the first voters with a joining replica; none if too few nodes have data."""
    with suppress(PlanError):
        return (with_witness(snapshot, address, view, zone),)
    return ()


def after_moves(snapshot: ClusterSnapshot, moves: Sequence[Move]) -> tuple[SetVoters, ...]:
    """The step that names the first voters, once the primaries that get slots can be among them."""
    if not (moves and lacks_voters(snapshot, len(snapshot.members))):
        return ()
    return voter_steps(snapshot, wanted_voters(snapshot, witnesses={move.target for move in moves}))
