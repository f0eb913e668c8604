"""Whether a node may serve: the specification's "Availability", and rejoining."""

from __future__ import annotations

from random import Random

from gossip.health import LATE_MS, DownReason
from gossip.messages import Fail
from gossip.settings import Settings
from gossip.slots import SLOT_COUNT
from gossip.testing.cluster import Cluster
from gossip.testing.instant import SETTINGS, InstantCluster


def test_a_new_cluster_is_up_as_soon_as_all_slots_are_served(cluster: InstantCluster) -> None:
    a = cluster.add()
    assert (a.core.ok, a.core.down) == (False, DownReason.UNCOVERED)
    cluster.order(a, a.core.add_slots, range(SLOT_COUNT - 1))
    assert not a.core.ok
    cluster.order(a, a.core.add_slots, [SLOT_COUNT - 1])
    assert (a.core.ok, a.core.down) == (True, DownReason.NOT)
    assert a.logged("Cluster state changed: ok")


def test_without_full_coverage_assigned_slots_are_served(cluster: InstantCluster) -> None:
    """cluster-require-full-coverage no."""
    a = cluster.add(SETTINGS.replace(require_full_coverage=False))
    assert not a.core.ok
    cluster.order(a, a.core.add_slots, [1])
    assert a.core.ok


def test_a_failed_owner_leaves_its_slots_uncovered(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, Fail(b.header(), c.id))
    assert (a.core.ok, a.core.down) == (False, DownReason.UNCOVERED)
    assert a.logged("Cluster state changed: fail")


def test_the_minority_side_stops(cluster: InstantCluster) -> None:
    """A primary that cannot reach the majority of primaries refuses queries."""
    a, b, c = cluster.cluster(3, settings=SETTINGS.replace(require_full_coverage=False))
    cluster.isolate(a)
    cluster.until(lambda: not a.core.ok, 2_500)
    assert a.core.down is DownReason.MINORITY
    assert b.core.ok
    assert c.core.ok


def test_silence_of_the_majority_is_enough(cluster: InstantCluster) -> None:
    """It is counted from what was heard last; suspicion would be counted from the PING after that."""
    a, b, c = cluster.cluster(3)
    cluster.isolate(a)
    waited_ms = cluster.until(lambda: not a.core.ok, 2_500)
    assert SETTINGS.node_timeout_ms // 2 <= waited_ms <= SETTINGS.node_timeout_ms + 10
    assert a.core.down is DownReason.MINORITY
    assert not (a.sees(b).pfail and a.sees(c).pfail)


def test_one_reachable_peer_makes_a_majority_of_three(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3, settings=SETTINGS.replace(require_full_coverage=False))
    cluster.cut((a, b), (b, c))
    cluster.run(5 * SETTINGS.node_timeout_ms)
    assert (a.core.ok, b.core.ok, c.core.ok) == (True, False, True)


def test_long_intervals_between_pings_are_no_silence(cluster: InstantCluster) -> None:
    """cluster-ping-interval."""
    a, b, c = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=300, ping_interval_ms=600))
    for _ in range(1_000):
        cluster.run(10)
        assert a.core.ok
        assert b.core.ok
        assert c.core.ok


def test_a_stalled_node_reads_pending_messages_first(cluster: InstantCluster) -> None:
    """A timer that is late says that we were late with everything, with listening too."""
    a, b, c = cluster.cluster(3)
    cluster.until(
        lambda: cluster.now_ms - max(a.sees(b).data_received_ms, a.sees(c).data_received_ms) > 100, 5_000
    )
    a.core.woke_up(cluster.now_ms)
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms)
    cluster.thaw(a)
    a.core.tick(cluster.now_ms)
    assert a.core.ok
    cluster.carry_out(a)
    for _ in range(200):
        cluster.run(10)
        assert a.core.ok


def test_a_partitioned_primary_stops_before_its_successor_serves() -> None:
    """Whenever the cut comes, and whatever the nodes had heard of each other by then."""
    timeout_ms = 2_000
    for seed in range(20):
        cluster = Cluster(seed, 6, Settings(node_timeout_ms=timeout_ms))
        cluster.form(replicas=1)
        cluster.advance(8_000 + Random(seed).randrange(3_000))
        assert all(core.ok for core in cluster.cores())
        cluster.partition([[1]])
        cut_ms = cluster.agenda.now_ms
        while not (cluster.core(4).state.me.is_primary and cluster.core(4).ok):
            assert cluster.agenda.now_ms < cut_ms + 2 * timeout_ms, f"seed {seed}: no failover"
            cluster.advance(5)
            if cluster.agenda.now_ms > cut_ms + timeout_ms + LATE_MS:
                assert not cluster.core(1).ok, f"seed {seed}"
        assert not cluster.core(1).ok, f"seed {seed}"


def test_back_from_a_minority_a_primary_waits_before_it_serves(cluster: InstantCluster) -> None:
    """The node timeout, between 0.5 and 5 seconds, for news of a failover to arrive."""
    a, _b, _c = cluster.cluster(3)
    cluster.isolate(a)
    cluster.until(lambda: a.core.down is DownReason.MINORITY, 2_500)
    cluster.heal()
    cluster.until(lambda: a.core.down is not DownReason.MINORITY, 2_500)
    assert a.core.down is DownReason.REJOINING
    assert 990 <= cluster.until(lambda: a.core.ok, 6_000) <= 1_010


def test_a_restarted_primary_waits_for_two_seconds_and_a_majority(cluster: InstantCluster) -> None:
    """It may have been replaced while it was away."""
    a, *_ = cluster.cluster(3)
    again = cluster.restart(a)
    assert (again.core.ok, again.core.down) == (False, DownReason.REJOINING)
    assert 1_990 <= cluster.until(lambda: again.core.ok, 6_000) <= 2_010


def test_a_restarted_primary_that_reaches_nobody_does_not_serve(cluster: InstantCluster) -> None:
    """Redis lets it serve after two seconds; it has then heard nothing of the others."""
    a, b, c = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=15_000))
    cluster.kill(b)
    cluster.kill(c)
    again = cluster.restart(a)
    cluster.run(10_000)
    assert (again.core.ok, again.core.down) == (False, DownReason.REJOINING)


def test_a_replica_elected_soon_after_its_restart_serves_at_once(cluster: InstantCluster) -> None:
    """A majority has just elected it; the delay of a restarted primary is not for it."""
    a, _b, _c, replica, *_ = cluster.cluster(3, replicas=1)
    cluster.kill(a)
    cluster.until(lambda: replica.core.ok and replica.core.state.me.is_primary, 5_000)
    again = cluster.restart(a)
    cluster.until(lambda: again.core.state.me.is_replica, 5_000)
    cluster.kill(replica)
    waited_ms = cluster.until(lambda: again.core.state.me.is_primary, 5_000)
    assert waited_ms < 1_500
    assert cluster.until(lambda: again.core.ok, 6_000) <= 50
