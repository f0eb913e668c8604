"""A process that was stopped does not acknowledge writes before a majority has answered it."""

import pytest

from gossip.effects import RoutesChanged
from gossip.health import DownReason
from gossip.messages import Fail, GossipEntry, MessageType, NodeFlag, Ping
from gossip.testing.instant import SETTINGS, InstantCluster, Resident


def wake(cluster: InstantCluster, node: Resident) -> bool:
    """What the event loop does first when it runs again; no socket has been served yet."""
    cluster.thaw(node)
    woke = node.core.woke_up(cluster.now_ms)
    cluster.carry_out(node)
    return woke


def test_a_stopped_primary_refuses_at_once_when_it_runs_again(cluster: InstantCluster) -> None:
    a, *_ = cluster.cluster(3)
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms + 1)
    assert wake(cluster, a)
    assert (a.core.ok, a.core.down) == (False, DownReason.PAUSED)
    assert RoutesChanged() in a.batches[-1]


def test_a_gap_of_exactly_the_node_timeout_is_not_a_pause(cluster: InstantCluster) -> None:
    a, *_ = cluster.cluster(3)
    a.core.tick(cluster.now_ms)
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms)
    assert not wake(cluster, a)
    assert a.core.ok


def test_an_idle_core_is_not_taken_for_a_stopped_one(cluster: InstantCluster) -> None:
    """There is always a deadline well within the node timeout."""
    for timeout_ms in (100, 1_000, 60_000):
        alone = InstantCluster().add(SETTINGS.replace(node_timeout_ms=timeout_ms))
        for _ in range(50):
            now_ms = alone.core.next_deadline_ms()
            assert not alone.core.woke_up(now_ms)
            alone.core.tick(now_ms)


def test_it_serves_again_when_a_majority_has_answered(cluster: InstantCluster) -> None:
    """Nobody replaced it: the answers of the others are enough, there is no further delay."""
    a, *_ = cluster.cluster(3)
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms + 10)
    wake(cluster, a)
    cluster.until(lambda: a.core.ok, 3_500)
    assert a.logged("Confirmed by a majority of masters after the pause.")


def test_a_replaced_primary_never_serves_again(cluster: InstantCluster) -> None:
    """A replica was elected meanwhile: the old primary becomes its replica without a moment of ok."""
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    cluster.freeze(a)
    cluster.until(lambda: replica.me.is_primary, 10_000)
    cluster.run(1_000)
    wake(cluster, a)
    while a.me.is_primary:
        assert not a.core.ok
        cluster.run(1)
    assert a.me.primary is a.sees(replica)


def test_answers_from_before_the_pause_do_not_count(cluster: InstantCluster) -> None:
    """What waits in the sockets was written before; only a PONG to a new PING is an answer."""
    a, b, c = cluster.cluster(3)
    cluster.until(lambda: a.sees(b).ping_sent_ms == 0 and a.sees(c).ping_sent_ms == 0, 1_000)
    cluster.freeze(a)
    for member in (a.sees(b), a.sees(c)):
        link = member.link
        assert link is not None
        link.unanswered += 1
    cluster.run(SETTINGS.node_timeout_ms + 10)
    a.core.woke_up(cluster.now_ms)
    a.core.drain()
    for peer in (b, c):
        link = a.sees(peer).link
        assert link is not None
        a.core.receive(link.id, Ping(peer.header(), MessageType.PONG), cluster.now_ms)
    assert a.core.down is DownReason.PAUSED
    for peer in (b, c):
        link = a.sees(peer).link
        assert link is not None
        a.core.receive(link.id, Ping(peer.header(), MessageType.PONG), cluster.now_ms)
    assert a.core.down is not DownReason.PAUSED


@pytest.mark.parametrize("flag", [NodeFlag.PFAIL, NodeFlag.FAIL])
def test_a_peer_that_reports_us_failing_does_not_confirm_us(cluster: InstantCluster, flag: int) -> None:
    a, b, _ = cluster.cluster(3)
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms + 10)
    a.core.woke_up(cluster.now_ms)
    a.core.drain()
    entry = GossipEntry(a.id, 0, 0, a.me.ip, a.me.port, a.me.bus_port, NodeFlag.PRIMARY | flag)
    link = a.sees(b).link
    assert link is not None
    for _ in range(5):
        a.core.receive(link.id, Ping(b.header(), MessageType.PONG, (entry,)), cluster.now_ms)
    assert a.core.down is DownReason.PAUSED


def test_an_election_meanwhile_adds_the_rejoin_delay(cluster: InstantCluster) -> None:
    """A greater current epoch in an answer: its outcome may be on its way, from a node that is absent."""
    a, b, c, absent, *_ = cluster.cluster(3, 1, SETTINGS.replace(replica_no_failover=True))
    cluster.cut((a, absent))
    cluster.freeze(a)
    cluster.run(SETTINGS.node_timeout_ms + 10)
    a.core.woke_up(cluster.now_ms)
    cluster.carry_out(a)
    for peer in (b, c):
        link = a.sees(peer).link
        assert link is not None
        header = peer.header()._replace(current_epoch=50)
        for _ in range(5):
            a.core.receive(link.id, Ping(header, MessageType.PONG), cluster.now_ms)
    assert a.core.down is DownReason.PAUSED
    cluster.thaw(a)
    took_ms = cluster.until(lambda: a.core.down is not DownReason.PAUSED, 3_000)
    assert took_ms == SETTINGS.rejoin_delay_ms


def test_a_failed_primary_with_no_replica_is_confirmed_at_once(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    cluster.freeze(a)
    cluster.until(lambda: b.sees(a).failed and c.sees(a).failed, 5_000)
    wake(cluster, a)
    assert a.core.down is DownReason.PAUSED
    cluster.until(lambda: a.core.ok and b.core.ok and not (b.sees(a).failed or c.sees(a).failed), 10)


def test_the_pause_is_no_evidence_against_the_others(cluster: InstantCluster) -> None:
    """We did not hear from them because we did not listen."""
    a, b, c = cluster.cluster(3)
    cluster.cut((a, b), (a, c))
    cluster.run(300)
    cluster.freeze(a)
    cluster.run(5_000)
    cluster.heal()
    wake(cluster, a)
    assert not a.sees(b).pfail
    assert not a.sees(c).pfail


def test_a_stopped_replica_has_nothing_to_confirm(cluster: InstantCluster) -> None:
    _, _, _, replica = cluster.cluster(3, 1)[:4]
    cluster.freeze(replica)
    cluster.run(5_000)
    assert wake(cluster, replica)
    assert replica.core.down is not DownReason.PAUSED


def test_an_only_primary_has_nobody_to_ask(cluster: InstantCluster) -> None:
    a, _ = cluster.cluster(1, 1)
    cluster.freeze(a)
    cluster.run(5_000)
    wake(cluster, a)
    assert a.core.down is not DownReason.PAUSED


def test_a_failed_receiver_is_notified_of_its_failure(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, Fail(b.header(), c.id))
    count = len(a.sent(Ping))
    cluster.run(900)
    pings = [ping for ping in a.sent(Ping)[count:] if any(e.node == c.id for e in ping.gossip)]
    assert any(entry.flags & NodeFlag.FAIL for ping in pings for entry in ping.gossip)
