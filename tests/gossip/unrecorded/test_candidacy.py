"""A winner that nobody has heard costs no confirmed write when it returns."""

from __future__ import annotations

import pytest

from gossip.admin import FailoverMode
from gossip.settings import Settings
from gossip.testing.cluster import Cluster
from gossip.testing.confirmations import confirming
from gossip.testing.voter_chaos import play

SETTINGS = Settings(node_timeout_ms=1000, must_acknowledge=1, manual_failover_timeout_ms=1000)


def formed(shards: int) -> tuple[Cluster, list[int]]:
    """A cluster with two replicas per shard, and the replicas of node 1."""
    cluster = Cluster(1, 3 * shards, SETTINGS)
    cluster.form(2, voters=[1, 2, 3] if shards == 1 else [])
    cluster.advance(3000)
    return cluster, [1 + shards, 1 + 2 * shards]


def confirms(cluster: Cluster, number: int) -> bool:
    lives = {node.number: node.life for node in cluster.nodes if node.life}
    core = cluster.core(number)
    return core.state.me.owns_slots and core.leads and confirming(lives[number], lives.values()) > 0


def with_unheard_winner(shards: int, *, planned: bool) -> tuple[Cluster, int, int]:
    """Returns the winner, which has lost power, and its sibling. Node 1 is in touch with all others."""
    cluster, replicas = formed(shards)
    if planned:
        cluster.try_failover(replicas[0], FailoverMode.NORMAL)
    else:
        cluster.partition([[1]])
    assert cluster.advance_until(lambda: any(cluster.core(n).state.me.is_primary for n in replicas), 5000, 1)
    sibling, winner = sorted(replicas, key=lambda number: cluster.core(number).state.me.is_primary)
    cluster.partition([[winner]])
    cluster.power_off(winner)
    cluster.advance(8000)
    assert cluster.core(1).ok
    assert cluster.core(1).state.me.is_primary
    return cluster, winner, sibling


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("planned", [False, True])
def test_nothing_is_confirmed_until_the_winner_returns(shards: int, planned: bool) -> None:
    cluster, winner, sibling = with_unheard_winner(shards, planned=planned)
    assert not confirms(cluster, 1)
    waiting = 1 if planned else sibling
    cluster.power_off(waiting)
    cluster.start(waiting)
    assert not cluster.advance_until(lambda: confirms(cluster, 1), 8000)
    assert cluster.settle(20_000) is None
    assert cluster.advance_until(lambda: any(confirms(cluster, n) for n in (1, winner, sibling)), 5000)
    assert cluster.advance_until(lambda: not any(core.state.candidates for core in cluster.cores()), 1000)


@pytest.mark.parametrize("planned", [False, True])
def test_forgetting_the_winner_ends_the_wait(planned: bool) -> None:
    cluster, winner, sibling = with_unheard_winner(3, planned=planned)
    for number in (1, sibling):
        cluster.act(number, lambda core, now_ms: core.forget(cluster.name_of(winner), now_ms))
    assert confirms(cluster, 1)


@pytest.mark.parametrize("planned", [False, True])
def test_a_later_election_ends_the_wait(planned: bool) -> None:
    cluster, _, sibling = with_unheard_winner(3, planned=planned)
    cluster.try_failover(sibling, FailoverMode.NORMAL)
    assert cluster.advance_until(lambda: confirms(cluster, sibling), 2000)
    assert cluster.settle(20_000) is None
    assert confirms(cluster, sibling)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_replica_that_the_winner_did_not_know_confirms_nothing(is_forgotten: bool) -> None:
    cluster, winner, _ = with_unheard_winner(3, planned=False)
    cluster.act(9, lambda core, now_ms: core.replicate(cluster.name_of(1), now_ms))
    for voter in (2, 3) if is_forgotten else ():
        cluster.act(voter, lambda core, now_ms: core.forget(cluster.name_of(winner), now_ms))
    assert cluster.advance_until(lambda: cluster.core(9).may_confirm, 8000) == is_forgotten
    cluster.crash(2)
    cluster.start(2)
    assert bool(cluster.core(2).state.open_votes) != is_forgotten


def test_a_former_primary_confirms_nothing_that_an_unheard_winner_discards() -> None:
    play(1862)


def test_a_manual_failover_that_times_out_fails_no_write() -> None:
    cluster, [replica, _] = formed(3)
    cluster.silence(replica, [2, 3])
    cluster.try_failover(replica, FailoverMode.NORMAL)
    assert cluster.advance_until(lambda: bool(cluster.core(1).state.candidates), 500, 1)
    assert not cluster.advance_until(lambda: not confirms(cluster, 1), 3000, 1)
