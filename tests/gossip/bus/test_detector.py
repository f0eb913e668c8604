"""Failure detection: the specification's "Heartbeat and gossip messages" and "Failure detection"."""

from random import Random

import pytest

from gossip import nodes_conf
from gossip.bus.sender import ROUND_MEMBERS_MAX
from gossip.effects import CloseLink, OpenLink, Send
from gossip.messages import Fail, GossipEntry, MessageType, NodeFlag, Ping, Publish
from gossip.settings import StreamState
from gossip.state import ClusterState
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

NO_REFUSALS = SETTINGS.replace(refusals_are_evidence=False)


def report(reporter: Resident, about: Resident, flag: int = NodeFlag.PFAIL) -> Ping:
    member = reporter.sees(about)
    entry = GossipEntry(about.id, 0, 0, member.ip, member.port, member.bus_port, NodeFlag.PRIMARY | flag)
    return Ping(reporter.header(), MessageType.PING, (entry,))


def test_every_member_is_pinged_within_half_the_node_timeout(cluster: InstantCluster) -> None:
    """Every node makes sure to ping every other node not heard from for more than half the node timeout."""
    nodes = cluster.cluster(3)
    for _ in range(20):
        cluster.run(137)
        for node in nodes:
            for member in node.core.state.others():
                silence_ms = cluster.now_ms - member.pong_received_ms
                assert silence_ms <= SETTINGS.node_timeout_ms // 2 + 1, (node.id, member)


@pytest.mark.guarantee
def test_one_heartbeat_round_covers_all_members_due_soon(cluster: InstantCluster) -> None:
    nodes = cluster.cluster(9, settings=SETTINGS.replace(node_timeout_ms=3_000))
    a = nodes[0]
    cluster.run(5_000)
    before = len(a.batches)
    cluster.run(15_000)
    pings = [
        send.message
        for batch in a.batches[before:]
        for send in batch
        if isinstance(send, Send) and isinstance(send.message, Ping) and send.message.type is MessageType.PING
    ]
    assert len(pings) >= 8 * 9
    assert len(set(map(id, pings))) <= len(pings) / 2


@pytest.mark.guarantee
def test_a_round_of_heartbeats_has_an_end(cluster: InstantCluster) -> None:
    """The answers come at once, and clients wait for them."""
    cluster.form(30, 0, SETTINGS.replace(node_timeout_ms=3_000))
    a = cluster.residents[0]
    before = len(a.batches)
    cluster.run(10_000)
    rounds = [sum(isinstance(effect, Send) for effect in batch) for batch in a.batches[before:]]
    assert 1 < max(rounds) <= ROUND_MEMBERS_MAX + 1


def test_one_member_a_second_is_pinged(cluster: InstantCluster) -> None:
    """With a long timeout, what is left is one PING each second."""
    nodes = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=60_000))
    before = [len(node.sent(Ping)) for node in nodes]
    cluster.run(10_000)
    pings = sum(
        ping.type is MessageType.PING
        for node, n in zip(nodes, before, strict=True)
        for ping in node.sent(Ping)[n:]
    )
    assert 25 <= pings <= 33


def test_silence_for_the_node_timeout_is_pfail(cluster: InstantCluster) -> None:
    """A node is flagged PFAIL when it is not reachable for more than the node timeout."""
    a, b, _ = cluster.cluster(3, settings=NO_REFUSALS)
    cluster.cut((a, b))
    cluster.run(900)
    assert not a.sees(b).pfail
    cluster.run(700)
    assert a.sees(b).pfail


def test_any_message_proves_its_sender_alive(cluster: InstantCluster) -> None:
    """Data received counts: a busy link may delay a PONG."""
    a, b, _ = cluster.cluster(3)
    cluster.cut((a, b))
    for _ in range(30):
        cluster.run(100)
        link = a.sees(b).link
        assert link is not None
        a.core.receive(link.id, Publish(b.header(), b"channel", b"payload"), cluster.now_ms)
        cluster.carry_out(a)
    assert not a.sees(b).pfail


def test_pfail_of_one_is_no_fail(cluster: InstantCluster) -> None:
    """PFAIL is local; it becomes FAIL only when the majority of primaries agrees."""
    a, b, c = cluster.cluster(3)
    cluster.cut((a, b))
    cluster.until(lambda: a.sees(b).pfail, 3_000)
    cluster.run(5_000)
    assert a.sees(b).pfail
    assert not a.sees(b).failed
    assert not c.sees(b).unreachable


def test_the_majority_makes_it_fail(cluster: InstantCluster) -> None:
    """Reports from the majority of primaries turn PFAIL into FAIL, and a FAIL message spreads it."""
    c, *others = cluster.cluster(3, 1)
    cluster.freeze(c)
    cluster.until(lambda: all(node.sees(c).failed for node in others), 3_000)
    assert any(node.logged(f"Marking node {c.id} () as failing (quorum reached).") for node in others)
    assert sum(len(node.sent(Fail)) for node in others) >= 3


def test_a_report_without_own_suspicion_is_not_enough(cluster: InstantCluster) -> None:
    a, b, c, d, e = cluster.cluster(5)
    for reporter in (b, c, d):
        cluster.say(reporter, a, report(reporter, e))
    assert a.core.count_failure_reports(e.id, cluster.now_ms) == 3
    assert not a.sees(e).unreachable


def test_reports_expire_after_twice_the_node_timeout(cluster: InstantCluster) -> None:
    """Failure reports have a validity of twice the node timeout."""
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, report(b, c))
    cluster.cut((a, b))
    cluster.run(2 * SETTINGS.node_timeout_ms)
    assert a.core.count_failure_reports(c.id, cluster.now_ms) == 1
    cluster.run(1)
    assert a.core.count_failure_reports(c.id, cluster.now_ms) == 0


def test_a_report_is_withdrawn_when_its_reporter_sees_the_node_well(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, report(b, c))
    cluster.say(b, a, report(b, c, 0))
    assert a.core.count_failure_reports(c.id, cluster.now_ms) == 0
    assert a.logged(f"reported node {c.id} () is back online.")


def test_only_primaries_with_slots_report(cluster: InstantCluster) -> None:
    """Replicas have no part in the majority."""
    nodes = cluster.cluster(2, 1)
    a, b, _, replica_of_b = nodes
    cluster.say(replica_of_b, a, report(replica_of_b, b))
    assert a.core.count_failure_reports(b.id, cluster.now_ms) == 0


def test_a_fail_message_is_believed(cluster: InstantCluster) -> None:
    """The FAIL message forces every receiver to mark the node as failing."""
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, Fail(b.header(), c.id))
    assert a.sees(c).failed
    assert a.logged(f"FAIL message received from {b.id} () about {c.id} ()")


def test_a_fail_message_from_an_unknown_node_or_about_us_is_ignored(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, Fail(b.header(), a.id))
    link = a.core.accepted("10.0.0.9", "10.0.0.1", cluster.now_ms)
    a.core.receive(link, Fail(b.header()._replace(sender="f" * 40), c.id), cluster.now_ms)
    cluster.carry_out(a)
    assert not a.me.failed
    assert not a.sees(c).failed
    assert a.logged(f"Ignoring FAIL message from unknown node {'f' * 40} about {c.id}")


def test_pfail_ends_with_an_answer(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3)
    cluster.cut((a, b))
    cluster.until(lambda: a.sees(b).pfail, 3_000)
    cluster.heal()
    cluster.until(lambda: not a.sees(b).pfail, 2_000)


def test_a_failed_replica_is_cleared_at_once(cluster: InstantCluster) -> None:
    """FAIL of a replica, or of a primary without slots, is cleared when it is reachable again."""
    a, b, _c, replica = cluster.cluster(3, 1)[:4]
    cluster.say(b, a, Fail(b.header(), replica.id))
    assert a.sees(replica).failed
    cluster.until(lambda: not a.sees(replica).failed, SETTINGS.node_timeout_ms)
    assert a.logged(f"Clear FAIL state for node {replica.id} (): replica is reachable again.")


def test_a_failed_primary_with_slots_is_cleared_after_twice_the_timeout(cluster: InstantCluster) -> None:
    """A primary that does not serve is cleared when, after N times the timeout, there is no promotion."""
    a, b, c, d = cluster.cluster(4)
    cluster.kill(d)
    cluster.until(lambda: not c.core.ok, SETTINGS.node_timeout_ms)
    cluster.run(SETTINGS.node_timeout_ms)
    cluster.say(b, a, Fail(b.header(), c.id))
    cluster.run(2 * SETTINGS.node_timeout_ms)
    assert a.sees(c).failed
    cluster.run(2)
    assert not a.sees(c).failed
    assert a.logged("nobody is serving its slots after some time.")


def test_a_failed_primary_that_serves_is_cleared_when_it_answers(cluster: InstantCluster) -> None:
    """A majority has confirmed it since: the verdict was heard late, or kept for too long."""
    a, b, c = cluster.cluster(3)
    cluster.say(b, a, Fail(b.header(), c.id))
    cluster.until(lambda: not a.sees(c).failed, SETTINGS.node_timeout_ms)
    assert a.logged("is reachable again and serves its slots.")


def test_a_link_that_went_dead_is_opened_again(cluster: InstantCluster) -> None:
    """No data for half the node timeout on a link that old: the connection may be the problem."""
    a, b, _ = cluster.cluster(3)
    cluster.run(3_000)
    link = a.sees(b).link
    assert link is not None
    cluster.cut((a, b))
    cluster.until(lambda: a.sees(b).link is not link, 2_000)
    assert CloseLink(link.id) in a.effects(CloseLink)
    cluster.heal()
    cluster.run(2_000)
    assert not a.sees(b).unreachable


def test_a_heartbeat_gossips_about_a_third_of_the_members_but_at_least_three(cluster: InstantCluster) -> None:
    """Gossip sections: a third of the nodes, at least three, as far as there are that many."""
    small = cluster.cluster(3)
    assert max(len(ping.gossip) for ping in small[0].sent(Ping)) == 1
    bigger = InstantCluster().cluster(6)
    assert max(len(ping.gossip) for ping in bigger[0].sent(Ping)) == 3
    assert max(len(ping.gossip) for ping in InstantCluster().cluster(15)[0].sent(Ping)) == 5


def test_all_suspects_are_in_every_heartbeat(cluster: InstantCluster) -> None:
    a, _b, _c, _d, e, f = cluster.cluster(6, settings=NO_REFUSALS)
    cluster.cut((a, e), (a, f))
    cluster.until(lambda: a.sees(e).pfail and a.sees(f).pfail, 3_000)
    count = len(a.sent(Ping))
    cluster.run(1_000)
    for ping in a.sent(Ping)[count:]:
        suspects = {entry.node for entry in ping.gossip if entry.flags & NodeFlag.PFAIL}
        assert suspects == {e.id, f.id}


def test_a_pong_reported_by_others_saves_a_ping(cluster: InstantCluster) -> None:
    """A fresher PONG time in gossip about a member that is well counts as ours."""
    a, b, c = cluster.cluster(3)
    cluster.run(1_000)
    reported_s = cluster.now_ms // 1000
    cluster.until(lambda: a.sees(c).ping_sent_ms == 0, 1_000)
    a.sees(c).pong_received_ms = cluster.now_ms - 5_000
    entry = report(b, c, 0).gossip[0]._replace(pong_received_s=reported_s)
    cluster.say(b, a, Ping(b.header(), MessageType.PONG, (entry,)))
    assert a.sees(c).pong_received_ms == reported_s * 1000


def test_a_time_in_the_future_is_not_believed(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    before_ms = a.sees(c).pong_received_ms
    entry = report(b, c, 0).gossip[0]._replace(pong_received_s=cluster.now_ms // 1000 + 10)
    cluster.say(b, a, Ping(b.header(), MessageType.PONG, (entry,)))
    assert a.sees(c).pong_received_ms == before_ms


# refused connections


def test_two_refusals_make_a_member_suspect_at_once(cluster: InstantCluster) -> None:
    """A host that refuses connections is up, and the process is dead: no need for the node timeout."""
    a, b, c = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=15_000))
    cluster.kill(c)
    took_ms = cluster.until(lambda: a.sees(c).unreachable, 1_000)
    assert 100 <= took_ms <= 210
    cluster.until(lambda: a.sees(c).failed and b.sees(c).failed, 1_500)


def test_a_process_back_within_the_window_is_never_suspected(cluster: InstantCluster) -> None:
    a, _, c = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=15_000, refusal_window_ms=300))
    cluster.kill(c)
    cluster.run(250)
    assert a.sees(c).refused_since_ms
    assert not a.sees(c).unreachable
    cluster.revive(c)
    cluster.run(2_000)
    assert not a.sees(c).unreachable
    assert a.sees(c).refused_since_ms == 0


def test_refusals_are_no_evidence_when_switched_off(cluster: InstantCluster) -> None:
    settings = NO_REFUSALS.replace(node_timeout_ms=15_000)
    a, b, c = cluster.cluster(3, settings=settings)
    cluster.kill(c)
    cluster.run(10_000)
    assert not a.sees(c).unreachable
    cluster.until(lambda: a.sees(c).failed and b.sees(c).failed, 15_000)


def test_a_member_never_reached_is_not_judged_by_refusals(cluster: InstantCluster) -> None:
    """Its address may be wrong or its process not started yet."""
    settings = SETTINGS.replace(node_timeout_ms=15_000)
    a, b = cluster.add(settings), cluster.add(settings)
    cluster.join(a, b)
    entry = GossipEntry("e" * 40, 0, 0, "127.0.0.1", 9, 10_009, NodeFlag.PRIMARY)
    cluster.say(b, a, Ping(b.header(), MessageType.PING, (entry,)))
    cluster.run(5_000)
    assert len([open for open in a.effects(OpenLink) if open.node_id == "e" * 40]) > 10
    assert not a.core.state.members["e" * 40].unreachable


def test_refused_handshakes_are_tried_until_their_time_is_over(cluster: InstantCluster) -> None:
    a = cluster.add()
    cluster.order(a, a.core.meet, "127.0.0.1", 9, 10_009)
    cluster.run(900)
    (member,) = (m for m in a.core.state.members.values() if m.handshake)
    assert not member.unreachable


def test_suspicion_of_a_primary_is_sent_to_its_replicas_at_once(cluster: InstantCluster) -> None:
    """They have to learn of the majority before anybody else."""
    settings = SETTINGS.replace(node_timeout_ms=15_000)
    a, _b, c, *_, replica_of_c = cluster.cluster(3, 1, settings=settings)
    cluster.kill(c)
    cluster.until(lambda: a.sees(c).unreachable, 1_000)
    assert replica_of_c.sees(c).failed


# time


def test_nothing_is_done_between_deadlines(cluster: InstantCluster) -> None:
    """The core is idle until `next_deadline_ms`; a tick before that changes nothing."""
    a, *_ = cluster.cluster(3)
    due_ms = a.core.next_deadline_ms()
    assert due_ms > cluster.now_ms
    a.core.tick(due_ms - 1)
    assert a.core.drain() == []


def test_changed_settings_move_deadlines(cluster: InstantCluster) -> None:
    a, b, _ = cluster.cluster(3, settings=SETTINGS.replace(node_timeout_ms=60_000))
    cluster.cut((a, b))
    a.core.settings = a.core.settings.replace(node_timeout_ms=1_000)
    cluster.carry_out(a)
    cluster.until(lambda: a.sees(b).pfail, 2_500)


@pytest.mark.parametrize("stream", [StreamState.LOST, StreamState.UP])
def test_a_primary_is_replaced_if_an_empty_node_takes_its_address(
    cluster: InstantCluster, stream: StreamState
) -> None:
    primary, other, _, replica, *_ = cluster.cluster(3, 1)
    replica.host.link = stream
    cluster.restart(primary, nodes_conf.dump(ClusterState.fresh(Random(99))))
    cluster.until(lambda: replica.me.is_primary, 2 * primary.core.settings.node_timeout_ms)
    assert other.sees(primary).no_address
    assert other.sees(primary).failed
