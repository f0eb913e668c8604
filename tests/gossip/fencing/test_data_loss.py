"""A restarted primary waits for its replicas: `gossip.fencing.data_loss`."""

import pytest

from gossip.admin import FailoverMode
from gossip.fencing.data_loss import START_MS
from gossip.health import DownReason
from gossip.messages import Fail
from gossip.testing.instant import SETTINGS, InstantCluster, Resident


def come_back_empty(cluster: InstantCluster, node: Resident) -> Resident:
    again = cluster.restart(node)
    again.core.lost_data(cluster.now_ms)
    cluster.carry_out(again)
    return again


def until_it_waits(cluster: InstantCluster, node: Resident) -> None:
    """It would serve now, if there were no replicas to ask."""
    cluster.until(lambda: node.core.down is DownReason.EMPTY, 2_010)
    assert node.logged("This master was restarted without its data")


def test_an_emptied_primary_does_not_serve_before_its_replica_answers(cluster: InstantCluster) -> None:
    a, *_ = cluster.cluster(3, replicas=1)
    again = come_back_empty(cluster, a)
    until_it_waits(cluster, again)
    cluster.run(2_900)
    assert (again.core.ok, again.core.down) == (False, DownReason.EMPTY)
    again.host.in_step = 1
    assert cluster.until(lambda: again.core.ok, 1_000) <= 110
    assert again.logged("No replica has more data than this master")


def test_every_replica_has_to_answer(cluster: InstantCluster) -> None:
    """One may have had nothing, and the other all."""
    a, *_ = cluster.cluster(3, replicas=2)
    again = come_back_empty(cluster, a)
    until_it_waits(cluster, again)
    again.host.in_step = 1
    cluster.run(1_000)
    assert again.core.down is DownReason.EMPTY
    again.host.in_step = 2
    cluster.until(lambda: again.core.ok, 1_000)


def test_a_replica_that_takes_over_ends_the_wait(cluster: InstantCluster) -> None:
    a, _b, _c, replica, *_ = cluster.cluster(3, replicas=1)
    again = come_back_empty(cluster, a)
    until_it_waits(cluster, again)
    cluster.order(replica, replica.core.failover, FailoverMode.FORCE)
    cluster.until(lambda: again.me.is_replica, 1_000)
    cluster.run(100)
    assert again.core.down is DownReason.NOT
    assert replica.me.is_primary
    assert replica.core.ok


def test_the_primary_that_it_has_replaced_counts_as_a_replica(cluster: InstantCluster) -> None:
    """That one may be back by now, with the only copy of the data."""
    a, _b, _c, successor, *_ = cluster.cluster(3, replicas=1)
    cluster.isolate(a)
    cluster.until(lambda: successor.me.is_primary, 10_000)
    again = come_back_empty(cluster, successor)
    cluster.heal()
    until_it_waits(cluster, again)
    again.host.in_step = 1
    cluster.until(lambda: again.core.ok, 200)


def test_the_wait_is_bounded(cluster: InstantCluster) -> None:
    """Five seconds, or two node timeouts if these are longer."""
    for node_timeout_ms, limit_ms in ((1_000, 5_000), (4_000, 8_000)):
        here = InstantCluster()
        a, *_ = here.cluster(3, replicas=1, settings=SETTINGS.replace(node_timeout_ms=node_timeout_ms))
        again = come_back_empty(here, a)
        until_it_waits(here, again)
        assert limit_ms - 20 <= here.until(lambda again=again: again.core.ok, limit_ms * 2) <= limit_ms + 20
        assert again.logged("No replica has taken over or asked to sync")


def test_a_replica_that_has_failed_gets_only_the_time_to_start(cluster: InstantCluster) -> None:
    a, b, _c, replica, *_ = cluster.cluster(3, replicas=1)
    again = come_back_empty(cluster, a)
    until_it_waits(cluster, again)
    cluster.kill(replica)
    cluster.say(b, again, Fail(b.header(), replica.id))
    assert START_MS - 20 <= cluster.until(lambda: again.core.ok, 5_000) <= START_MS + 110


def test_without_replicas_there_is_nobody_to_ask(cluster: InstantCluster) -> None:
    a, *_ = cluster.cluster(3)
    again = come_back_empty(cluster, a)
    cluster.until(lambda: again.core.ok, 10)


def test_a_primary_restarted_with_its_data_waits_only_for_its_replica_to_ask(cluster: InstantCluster) -> None:
    a, *_ = cluster.cluster(3, replicas=1)
    again = cluster.restart(a)
    again.core.loaded_files(cluster.now_ms)
    cluster.carry_out(again)
    cluster.run(3_000)
    assert not again.core.ok
    again.host.in_step = 1
    assert cluster.until(lambda: again.core.ok, 1_000) <= 110


def test_it_is_asked_for_once(cluster: InstantCluster) -> None:
    """Served once, it serves: what its replicas do later says nothing about its own data."""
    a, *_ = cluster.cluster(3, replicas=1)
    again = come_back_empty(cluster, a)
    until_it_waits(cluster, again)
    again.host.in_step = 1
    cluster.until(lambda: again.core.ok, 1_000)
    again.host.in_step = 0
    cluster.run(1_000)
    assert again.core.ok


@pytest.mark.parametrize("returns", [True, False])
def test_a_replica_that_is_ahead_waits_for_a_sibling_that_is_down(
    cluster: InstantCluster, returns: bool
) -> None:
    a, *others = cluster.cluster(3, replicas=2)
    ahead, sibling = (each for each in others if each.me.primary and each.me.primary.node_id == a.id)
    cluster.kill(sibling)
    again = cluster.restart(a)
    again.core.loaded_files(cluster.now_ms)
    cluster.carry_out(again)
    cluster.run(200)
    assert ahead.core.contest_primary(cluster.now_ms)
    cluster.carry_out(ahead)
    cluster.run(START_MS // 3)
    assert not ahead.me.doubts
    if returns:
        ahead.host.processed = 200
        winner = cluster.restart(sibling)
        winner.host.processed = 300
        assert winner.core.contest_primary(cluster.now_ms)
        cluster.carry_out(winner)
    else:
        winner = ahead
    cluster.until(lambda: winner.me.is_primary, 2 * START_MS)
