"""A replica's acks count once a majority knows its primary; a sibling unaware of it is not elected."""

from __future__ import annotations

from dataclasses import replace

import pytest

from gossip.testing.instant import SETTINGS, InstantCluster, Resident

DURABLE = replace(SETTINGS, must_acknowledge=1)
TIMEOUT_MS = SETTINGS.node_timeout_ms


@pytest.fixture
def nodes(cluster: InstantCluster) -> list[Resident]:
    """Three primaries, and behind them a replica of each."""
    return cluster.cluster(3, 1, DURABLE)


def test_a_replica_confirms_at_once_when_a_majority_can_be_reached(
    cluster: InstantCluster, nodes: list[Resident]
) -> None:
    first, second, *_, last = nodes
    assert last.core.may_confirm
    cluster.order(last, last.core.replicate, first.id)
    cluster.run(10)
    assert last.core.may_confirm
    for other in nodes[1:]:
        if other is not last:
            cluster.cut((last, other))
    cluster.order(last, last.core.replicate, second.id)
    cluster.run(TIMEOUT_MS // 2)
    assert not last.core.may_confirm


def test_a_replica_unaware_of_a_sibling_is_not_elected(
    cluster: InstantCluster, nodes: list[Resident]
) -> None:
    """It was cut off when the other came to the shard, and might lack what that one has confirmed."""
    first, second, third, mine, _, newcomer = nodes
    for other in (first, newcomer):
        cluster.cut((mine, other))
    cluster.order(newcomer, newcomer.core.replicate, first.id)
    cluster.run(10)
    assert newcomer.core.may_confirm
    cluster.kill(first)
    cluster.kill(newcomer)
    cluster.run(5 * TIMEOUT_MS)
    assert mine.me.is_replica
    assert any(voter.logged("it knows only 1 of the 2 replicas of its master") for voter in (second, third))
