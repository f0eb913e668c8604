"""What follows an election, and the manual failover (the page of CLUSTER FAILOVER)."""

import pytest

from gossip.admin import FailoverMode
from gossip.effects import (
    BecomePrimary,
    FollowPrimary,
    PauseWrites,
    Persist,
    ResumeWrites,
    RoutesChanged,
    Send,
)
from gossip.errors import ClusterError
from gossip.messages import AuthRequest, ManualFailoverStart, MessageFlag, MessageType, Ping
from gossip.testing.instant import SETTINGS, InstantCluster, Resident


def test_the_winner_takes_all_slots_under_the_epoch_of_its_election(cluster: InstantCluster) -> None:
    """Once it wins, the replica claims its primary's slots with a configEpoch greater than any before."""
    a, b, c, replica = cluster.cluster(3, 1)[:4]
    slots = a.me.slots
    cluster.kill(a)
    cluster.until(lambda: replica.me.is_primary, 5_000)
    assert replica.me.slots == slots
    assert replica.me.config_epoch == replica.sent(AuthRequest)[0].header.current_epoch
    assert replica.me.config_epoch > max(b.me.config_epoch, c.me.config_epoch)
    assert b.sees(replica).slots == slots
    assert all(node.core.ok for node in (b, c, replica))


def test_the_promotion_is_persisted_before_it_is_announced(cluster: InstantCluster) -> None:
    """BecomePrimary and routing first, then the disk, then a PONG to everybody."""
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    cluster.kill(a)
    cluster.until(lambda: replica.me.is_primary, 5_000)
    batch = next(batch for batch in replica.batches if BecomePrimary() in batch)
    kinds = [type(effect) for effect in batch]
    order = [kinds.index(kind) for kind in (BecomePrimary, RoutesChanged, Persist, Send)]
    assert order == sorted(order)
    assert Persist(fsync=True) in batch
    pings = [e.message for e in batch if isinstance(e, Send) and isinstance(e.message, Ping)]
    assert {ping.type for ping in pings} == {MessageType.PONG}
    assert len(pings) == 4


def test_the_other_replicas_follow_the_winner(cluster: InstantCluster) -> None:
    nodes = cluster.cluster(3, 2, SETTINGS.replace(allow_replica_migration=False))
    a, *_ = nodes
    replicas = nodes[3:5]
    cluster.kill(a)
    cluster.until(lambda: any(node.me.is_primary for node in replicas), 5_000)
    winner, other = sorted(replicas, key=lambda node: node.me.is_replica)
    cluster.run(100)
    assert other.me.primary is other.sees(winner)
    assert other.effects(FollowPrimary)[-1] == FollowPrimary(winner.id, "127.0.0.1", winner.me.port, 0)
    assert other.logged(f"Reconfiguring myself as a replica of {winner.id}")


def test_the_old_primary_comes_back_as_a_replica(cluster: InstantCluster) -> None:
    """A primary that returns finds its slots taken with a greater epoch, and follows who took them."""
    a, b, _c, replica = cluster.cluster(3, 1)[:4]
    cluster.isolate(a)
    cluster.until(lambda: replica.me.is_primary, 10_000)
    assert a.me.is_primary
    cluster.heal()
    cluster.until(lambda: a.me.is_replica, 5_000)
    assert a.me.primary is a.sees(replica)
    cluster.until(lambda: b.sees(a).primary is b.sees(replica), 5_000)
    assert a.effects(FollowPrimary)


def test_an_isolated_primary_stops_serving(cluster: InstantCluster) -> None:
    """In a minority partition a primary stops accepting writes within the node timeout."""
    a, *_ = cluster.cluster(3, 1)
    cluster.isolate(a)
    assert cluster.until(lambda: not a.core.ok, 5_000) <= 2 * SETTINGS.node_timeout_ms


# --- manual failover ----------------------------------------------------------------------------------


def start_failover(
    cluster: InstantCluster, replica: Resident, mode: FailoverMode = FailoverMode.NORMAL
) -> None:
    cluster.order(replica, replica.core.failover, mode)


def test_the_primary_pauses_writes_and_reports_its_offset(cluster: InstantCluster) -> None:
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica)
    assert a.effects(PauseWrites) == [PauseWrites(cluster.now_ms + 10_000)]
    assert a.core.pausing_for_failover
    assert a.logged(f"Manual failover requested by replica {replica.id} ().")
    assert a.header().message_flags & MessageFlag.PAUSED
    assert replica.logged("Received replication offset for paused master manual failover: 100")


def test_the_replica_takes_over_when_it_has_processed_everything(cluster: InstantCluster) -> None:
    a, b, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica)
    cluster.run(1_000)
    assert replica.me.is_replica
    replica.host.processed = 100
    assert cluster.until(lambda: replica.me.is_primary, 1_000) <= 20
    cluster.run(50)
    assert a.me.primary is a.sees(replica)
    assert a.effects(ResumeWrites) == [ResumeWrites()]
    assert not a.core.pausing_for_failover
    assert b.core.ok
    assert replica.sent(AuthRequest)[0].header.message_flags & MessageFlag.FORCE_ACK


def test_without_a_match_both_give_up_after_five_seconds(cluster: InstantCluster) -> None:
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica)
    cluster.run(5_010)
    assert a.effects(ResumeWrites) == [ResumeWrites()]
    assert a.logged("Manual failover timed out.")
    assert replica.logged("Manual failover timed out.")
    replica.host.processed = 100
    cluster.run(5_000)
    assert replica.me.is_replica


def test_the_manual_failover_timeout_is_configurable(cluster: InstantCluster) -> None:
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    for node in (a, replica):
        node.core.settings = node.core.settings.replace(manual_failover_timeout_ms=500)
        cluster.carry_out(node)
    replica.host.processed = 90
    start_failover(cluster, replica)
    cluster.run(510)
    assert a.logged("Manual failover timed out.")
    assert replica.logged("Manual failover timed out.")


def test_the_primary_repeats_its_offset(cluster: InstantCluster) -> None:
    """While paused, the primary pings the replica ten times a second."""
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica)
    count = len(a.sent(Ping))
    cluster.run(1_000)
    assert len(a.sent(Ping)) - count >= 10


def test_only_a_replica_may_pause_its_primary(cluster: InstantCluster) -> None:
    a, _b, _, _, replica_of_b, _ = cluster.cluster(3, 1)
    cluster.say(replica_of_b, a, ManualFailoverStart(replica_of_b.header()))
    assert a.effects(PauseWrites) == []


def test_force_does_not_ask_the_primary(cluster: InstantCluster) -> None:
    """FORCE: no handshake with the primary, but votes."""
    _a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica, FailoverMode.FORCE)
    assert replica.sent(ManualFailoverStart) == []
    assert replica.me.is_primary
    assert replica.logged("Forced failover user request accepted.")


def test_force_accepts_stale_data_but_not_missing_data(cluster: InstantCluster) -> None:
    _, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.age_ms = None
    replica.host.processed, processed = 0, replica.host.processed
    start_failover(cluster, replica, FailoverMode.FORCE)
    cluster.run(6_000)
    assert replica.me.is_replica
    replica.host.processed = processed
    start_failover(cluster, replica, FailoverMode.FORCE)
    assert replica.me.is_primary


def test_takeover_asks_nobody(cluster: InstantCluster) -> None:
    """TAKEOVER: no majority needed, a new epoch by its own authority."""
    a, b, c, replica = cluster.cluster(3, 1)[:4]
    cluster.isolate(replica)
    start_failover(cluster, replica, FailoverMode.TAKEOVER)
    assert replica.me.is_primary
    assert replica.me.config_epoch > max(b.me.config_epoch, c.me.config_epoch)
    assert replica.sent(AuthRequest) == []
    cluster.heal()
    cluster.until(lambda: a.me.is_replica, 5_000)


def test_a_manual_failover_can_follow_an_expired_attempt_at_once(cluster: InstantCluster) -> None:
    _a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.processed = 90
    start_failover(cluster, replica)
    replica.host.processed = 100
    start_failover(cluster, replica)
    cluster.run(20)
    assert replica.me.is_primary


def test_failover_has_preconditions(cluster: InstantCluster) -> None:
    a, _b, _, replica = cluster.cluster(3, 1)[:4]
    with pytest.raises(ClusterError, match=r"^You should send CLUSTER FAILOVER to a replica$"):
        a.core.failover(FailoverMode.NORMAL, cluster.now_ms)
    link = replica.sees(a).link
    assert link is not None
    replica.core.link_closed(link.id, cluster.now_ms)
    with pytest.raises(ClusterError, match=r"^Master is down or failed, please use CLUSTER FAILOVER FORCE$"):
        replica.core.failover(FailoverMode.NORMAL, cluster.now_ms)


def test_a_replicas_primary_that_moves_is_followed_to_its_new_address(cluster: InstantCluster) -> None:
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    a.core.settings = a.core.settings.replace(announce_ip="10.1.1.1")
    cluster.carry_out(a)
    cluster.run(SETTINGS.node_timeout_ms)
    assert replica.me.is_replica
    assert replica.effects(FollowPrimary)[-1] == FollowPrimary(a.id, "10.1.1.1", a.me.port, 0)


def test_a_request_the_primary_ignored_is_repeated(cluster: InstantCluster) -> None:
    """A primary ignores MFSTART of one that it does not know to be its replica yet; it learns of it within
    seconds, and need not be told twice by the operator.
    """
    primary, _, _, replica = cluster.cluster(3, 1)[:4]
    seen = primary.sees(replica)
    primary.core.state.follow(seen, None)
    cluster.order(replica, replica.core.failover, FailoverMode.NORMAL)
    assert not primary.effects(PauseWrites)
    cluster.until(lambda: replica.me.is_primary, 4_000)
    assert len(replica.sent(ManualFailoverStart)) >= 2


def test_a_node_that_changes_its_primary_broadcasts_at_once(cluster: InstantCluster) -> None:
    """The new primary knows of its replica at once, and heeds its MFSTART."""
    a, b, _c, replica = cluster.cluster(3, 1)[:4]
    start_failover(cluster, replica)
    cluster.until(lambda: a.me.is_replica, 5_000)
    cluster.run(10)
    assert replica.sees(a).primary is replica.me
    assert b.sees(a).primary is b.sees(replica)
