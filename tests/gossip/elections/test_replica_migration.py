"""Replica migration: the specification's "Replica migration" and its algorithm."""

import pytest

from gossip.admin import SlotAction
from gossip.effects import FollowPrimary
from gossip.testing.instant import SETTINGS, InstantCluster, Resident


def orphaned(cluster: InstantCluster, **settings: int | bool) -> tuple[Resident, list[Resident], Resident]:
    """One primary has two replicas, another lost its only one: the orphan, the two, and their primary."""
    nodes = cluster.cluster(3, 1, SETTINGS.replace(**settings))
    rich, orphan, _, first, lost, _ = nodes
    spare = cluster.add(SETTINGS.replace(**settings))
    cluster.join(rich, spare, *nodes[1:3])
    cluster.order(spare, spare.core.replicate, rich.id)
    cluster.run(3_000)
    cluster.kill(lost)
    cluster.until(lambda: spare.sees(lost).failed and first.sees(lost).failed, 10_000)
    return orphan, sorted([first, spare], key=lambda node: node.id), rich


def test_the_spare_replica_with_the_smallest_id_goes_to_the_orphan(cluster: InstantCluster) -> None:
    """The acting replica: among the primaries with most replicas, the one with the smallest id."""
    orphan, (smallest, other), rich = orphaned(cluster)
    cluster.run(4_900)
    assert smallest.me.primary is smallest.sees(rich)
    cluster.run(2_000)
    assert smallest.me.primary is smallest.sees(orphan)
    assert smallest.effects(FollowPrimary)[-1].node_id == orphan.id
    assert smallest.logged(f"Migrating to orphaned master {orphan.id}")
    assert other.me.primary is other.sees(rich)


@pytest.mark.guarantee
def test_the_migration_barrier_keeps_replicas_with_their_primary(cluster: InstantCluster) -> None:
    """cluster-migration-barrier: how many working replicas must stay."""
    _, replicas, rich = orphaned(cluster, migration_barrier=2)
    cluster.run(10_000)
    assert all(node.me.primary is node.sees(rich) for node in replicas)


def test_migration_can_be_forbidden(cluster: InstantCluster) -> None:
    """cluster-allow-replica-migration no."""
    _, replicas, rich = orphaned(cluster, allow_replica_migration=False)
    cluster.run(10_000)
    assert all(node.me.primary is node.sees(rich) for node in replicas)


def test_a_primary_that_never_had_replicas_is_no_orphan(cluster: InstantCluster) -> None:
    nodes = cluster.cluster(1, 2)
    single = cluster.add()
    cluster.join(*nodes[:1], single)
    cluster.order(single, single.core.bump_epoch)
    cluster.order(single, single.core.set_slot, 0, SlotAction.IMPORTING, nodes[0].id)
    cluster.order(single, single.core.set_slot, 0, SlotAction.NODE, single.id)
    cluster.run(3_000)
    assert all(node.sees(single).slots for node in nodes)
    for node in nodes:
        node.sees(single).migrate_to = False
    cluster.run(10_000)
    assert all(node.me.primary is node.sees(nodes[0]) for node in nodes[1:])
