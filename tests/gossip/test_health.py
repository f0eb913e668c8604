"""Whether a node may serve: the specification's "Availability", and rejoining."""

from random import Random

import pytest

from gossip.health import LATE_MS, DownReason
from gossip.messages import AuthAck, AuthRequest
from gossip.settings import Settings
from gossip.slots import SLOT_COUNT
from gossip.testing.cluster import Cluster
from gossip.testing.instant import SETTINGS, InstantCluster
from seeded import slow_after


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


def test_a_failed_owner_leaves_its_slots_uncovered_after_the_node_timeout(cluster: InstantCluster) -> None:
    """That counts from the fault, however long before it the owner had last sent anything."""
    a, _, c = cluster.cluster(3)
    cluster.until(lambda: cluster.now_ms - a.sees(c).data_received_ms > 200, SETTINGS.node_timeout_ms)
    cluster.kill(c)
    killed_ms = cluster.now_ms
    cluster.until(lambda: a.sees(c).failed, 300)
    cluster.until(lambda: not a.core.ok, SETTINGS.node_timeout_ms + 100)
    assert 0 <= cluster.now_ms - killed_ms - SETTINGS.node_timeout_ms <= 100
    assert a.core.down is DownReason.UNCOVERED
    assert a.logged("Cluster state changed: fail")


@pytest.mark.parametrize(("primaries", "replicas", "killed"), [(3, 0, 1), (3, 0, 2), (2, 1, 1)])
def test_a_restart_that_allows_no_failover_stops_no_other_shard(
    cluster: InstantCluster, primaries: int, replicas: int, killed: int
) -> None:
    nodes = cluster.cluster(primaries, replicas, Settings())
    survivor = nodes[primaries - 1]
    for node in nodes[:killed]:
        cluster.kill(node)
    cluster.run(3_000)
    again = [cluster.restart(node) for node in nodes[:killed]]
    cluster.until(lambda: all(node.core.ok and not survivor.sees(node).unreachable for node in again), 200)
    assert not survivor.logged("Cluster state changed: fail")


@pytest.mark.parametrize("voters_restart", [False, True])
def test_voters_whose_votes_may_count_confirm_no_returning_primary(
    cluster: InstantCluster, voters_restart: bool
) -> None:
    """Its replica has their votes, but is stopped before it can count them."""
    a, b, c, replica, *_ = cluster.cluster(3, 1, Settings())
    cluster.cut((a, replica))
    cluster.freeze(replica)
    cluster.kill(a)
    cluster.until(lambda: b.sees(a).failed and c.sees(a).failed, 8_000)
    request = AuthRequest(replica.header()._replace(current_epoch=b.core.state.current_epoch + 1))
    for voter in (b, c):
        cluster.say(replica, voter, request)
        assert voter.sent(AuthAck)
        if voters_restart:
            cluster.restart(voter)
    again = cluster.restart(a)
    assert cluster.until(lambda: again.core.ok, 40_000) > 29_000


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


@pytest.mark.guarantee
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


@pytest.mark.parametrize(
    ("is_one_absent", "epochs", "delay_ms"), [(True, 1, 1_000), (True, 0, 0), (False, 1, 0)]
)
def test_back_from_a_minority_a_primary_waits_for_news(
    cluster: InstantCluster, is_one_absent: bool, epochs: int, delay_ms: int
) -> None:
    """After an election: for the node timeout, between 0.5 and 5 seconds, or until all have answered."""
    a, b, _c, replica, *_ = cluster.cluster(3, 1, SETTINGS.replace(replica_no_failover=True))
    cluster.isolate(a)
    cluster.until(lambda: a.core.down is DownReason.MINORITY, 2_500)
    cluster.run(SETTINGS.node_timeout_ms)
    for member in a.core.state.others():  # no connection survives the loss of its messages
        assert member.link is not None
        a.core.link_closed(member.link.id, cluster.now_ms)
    b.core.state.current_epoch += epochs
    cluster.heal()
    if is_one_absent:
        cluster.cut((a, replica))
    cluster.until(lambda: a.core.down is not DownReason.MINORITY, 2_500)
    assert abs(cluster.until(lambda: a.core.ok, 6_000) - delay_ms) <= 100


@pytest.mark.parametrize(("other", "delay_ms"), [("answers", 0), ("is stopped", 2_000), ("is Valkey", 2_000)])
def test_a_restarted_primary_waits_for_all_members_or_two_seconds(
    cluster: InstantCluster, other: str, delay_ms: int
) -> None:
    """It may have been replaced while it was away."""
    a, *_, last = cluster.cluster(3, 1)
    if other == "is stopped":
        cluster.freeze(last)
    elif other == "is Valkey":
        last.core._ctx.run = 0
    again = cluster.restart(a)
    assert (again.core.ok, again.core.down) == (False, DownReason.REJOINING)
    assert abs(cluster.until(lambda: again.core.ok, 6_000) - delay_ms) <= 10


@pytest.mark.parametrize("seed", slow_after(2, range(60)))
@pytest.mark.parametrize("primaries", [3, 4, 5])
def test_a_primary_that_restarts_during_its_election_is_either_confirmed_or_replaced(
    primaries: int, seed: int
) -> None:
    cluster = Cluster(seed, 2 * primaries, Settings())
    cluster.form(replicas=1)
    cluster.advance(1_000)
    cluster.crash(1)
    cluster.advance(Random(seed).randrange(100, 130))
    cluster.start(1)
    shard = cluster.core(1), cluster.core(primaries + 1)
    for _ in range(300):
        cluster.advance(1)
        serving = [core for core in shard if core.ok and core.state.me.slots]
        assert len(serving) < 2
    assert serving
    assert not [line for line in cluster.trace if "state changed: fail" in line]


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
