"""Epochs: the specification's "Cluster current epoch", "Configuration epoch" and its conflict resolution."""

import pytest

from gossip.effects import Persist
from gossip.errors import ClusterError
from gossip.messages import MessageType, Ping
from gossip.testing.instant import InstantCluster


def test_the_greater_current_epoch_is_taken_over(cluster: InstantCluster) -> None:
    """If the epoch of a sender is greater than the local one, the current epoch is updated to it."""
    a, b = cluster.cluster(2)
    cluster.say(b, a, Ping(b.header()._replace(current_epoch=50), MessageType.PONG))
    assert a.core.state.current_epoch == 50
    cluster.say(b, a, Ping(b.header()._replace(current_epoch=7), MessageType.PONG))
    assert a.core.state.current_epoch == 50


def test_a_members_greater_config_epoch_is_saved(cluster: InstantCluster) -> None:
    a, b = cluster.cluster(2)
    cluster.say(b, a, Ping(b.header()._replace(config_epoch=50), MessageType.PONG))
    assert a.sees(b).config_epoch == 50
    assert Persist(fsync=True) in a.batches[-1]


def test_of_two_primaries_with_one_epoch_the_smaller_id_moves(cluster: InstantCluster) -> None:
    """The node with the lexicographically smaller id takes a new config epoch, the other keeps its own."""
    small, great = cluster.add(node_id="1" * 40), cluster.add(node_id="2" * 40)
    cluster.join(small, great)
    cluster.run(3_000)
    assert great.me.config_epoch == 0
    assert small.me.config_epoch == 1
    assert small.logged(f"configEpoch collision with node {'2' * 40} (). configEpoch set to 1")


def test_collisions_end_with_distinct_epochs(cluster: InstantCluster) -> None:
    nodes = [cluster.add() for _ in range(7)]
    cluster.join(*nodes)
    cluster.run(20_000)
    assert len({node.me.config_epoch for node in nodes}) == 7


def test_a_replica_repeats_its_primarys_epoch_and_slots(cluster: InstantCluster) -> None:
    """Replicas advertise the config epoch and slots of their primary as of the last message."""
    primary, _, replica, _ = cluster.cluster(2, 1)
    cluster.run(1_000)
    assert replica.header().config_epoch == primary.me.config_epoch
    assert replica.header().slots == primary.me.slots
    assert replica.header().replica_of == primary.id


def test_set_config_epoch_is_for_fresh_nodes(cluster: InstantCluster) -> None:
    """CLUSTER SET-CONFIG-EPOCH: nodes table empty, epoch zero."""
    a, b = cluster.add(), cluster.add()
    with pytest.raises(ClusterError, match=r"^Invalid config epoch specified: -1$"):
        a.core.set_config_epoch(-1, cluster.now_ms)
    a.core.set_config_epoch(5, cluster.now_ms)
    assert a.core.state.current_epoch == a.me.config_epoch == 5
    with pytest.raises(ClusterError, match=r"^Node config epoch is already non-zero$"):
        a.core.set_config_epoch(6, cluster.now_ms)
    cluster.join(a, b)
    with pytest.raises(ClusterError, match="only when the node does not know any other node"):
        b.core.set_config_epoch(6, cluster.now_ms)


def test_bump_takes_a_new_epoch_unless_ours_is_the_greatest(cluster: InstantCluster) -> None:
    """CLUSTER BUMPEPOCH: BUMPED or STILL."""
    a, b = cluster.cluster(2)
    assert a.core.bump_epoch(cluster.now_ms) == (True, 3)
    assert a.core.bump_epoch(cluster.now_ms) == (False, 3)
    assert b.core.bump_epoch(cluster.now_ms) == (False, 2)


def test_our_epoch_is_persisted_before_it_is_announced(cluster: InstantCluster) -> None:
    a, _ = cluster.cluster(2)
    a.core.bump_epoch(cluster.now_ms)
    assert Persist(fsync=True) in a.core.drain()
