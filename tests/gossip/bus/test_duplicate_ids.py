"""Copies of nodes must not replace the originals, and nodes that move must be accepted."""

from random import Random

import pytest

from gossip import nodes_conf
from gossip.bus.duplicate_ids import ASK_AGAIN_MS, HOME_MS
from gossip.effects import FollowPrimary
from gossip.errors import ClusterError
from gossip.messages import AuthRequest, MessageType, Ping
from gossip.settings import Settings
from gossip.testing.cluster import Cluster
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

TIMEOUT_MS = SETTINGS.node_timeout_ms


def copy(cluster: InstantCluster, node: Resident, *, epochs_ahead: int = 0) -> Resident:
    """Starts what stands in the node's nodes.conf now, at another port."""
    rng = Random(len(cluster.residents))
    state = nodes_conf.load(nodes_conf.dump(node.core.state), cluster.now_ms, rng)
    if epochs_ahead:
        state.current_epoch += epochs_ahead
        state.me.config_epoch = state.current_epoch
    return cluster.start(SETTINGS, state, rng)


def knows(node: Resident, other: Resident) -> bool:
    """Whether it has the other one at its address, and finds nothing wrong with it."""
    seen = node.sees(other)
    return seen.bus_port == other.me.bus_port and not seen.unreachable


def undisturbed(originals: list[Resident]) -> bool:
    return all(
        node.core.ok and not node.core.copies.disputed and all(knows(node, other) for other in originals)
        for node in originals
    )


def run_undisturbed(cluster: InstantCluster, originals: list[Resident], ms: int) -> None:
    for _ in range(ms // 100):
        cluster.run(100)
        assert undisturbed(originals)


@pytest.mark.parametrize("epochs_ahead", [0, 10])
@pytest.mark.parametrize("copied", [[0], [3], [0, 1, 2, 3, 4, 5]], ids=["primary", "replica", "all"])
def test_copies_change_nothing_for_the_originals(
    cluster: InstantCluster, copied: list[int], epochs_ahead: int
) -> None:
    originals = cluster.cluster(3, 1)
    epoch = originals[0].core.state.current_epoch
    copies = [copy(cluster, originals[number], epochs_ahead=epochs_ahead) for number in copied]
    run_undisturbed(cluster, originals, 5 * TIMEOUT_MS)
    assert {node.core.state.current_epoch for node in originals} == {epoch}
    assert not any(each.core.ok for each in copies)
    assert all(each.core.copies.is_copy for each in copies)


def test_both_sides_report_a_copy(cluster: InstantCluster) -> None:
    original, other, *_ = cluster.cluster(3, 1)
    twin = copy(cluster, original)
    cluster.run(2 * TIMEOUT_MS)
    assert twin.core.copies.original == f"127.0.0.1:{original.me.port}"
    assert twin.logged(
        f"This node is a copy of the one at 127.0.0.1:{original.me.port}, which is still running."
    )
    seen = other.core.copies.seen(cluster.now_ms)
    assert [(each.node, each.port) for each in seen] == [(original.id, twin.me.port)]
    assert other.logged(
        f"The node at 127.0.0.1:{twin.me.port} is refused: it is a copy of node {original.id}"
    )


def test_a_copy_falls_silent_and_never_replaces_its_original(cluster: InstantCluster) -> None:
    original, other, _, replica, *_ = cluster.cluster(3, 1)
    twin = copy(cluster, original)
    cluster.run(2 * TIMEOUT_MS)
    assert twin.core.links == []
    said = len(twin.sent(Ping))
    cluster.kill(original)
    cluster.until(lambda: replica.me.is_primary, 3 * TIMEOUT_MS)
    cluster.run(10 * TIMEOUT_MS)
    assert len(twin.sent(Ping)) == said
    assert other.sees(original).bus_port == original.me.bus_port
    with pytest.raises(ClusterError, match=r"^This node is a copy of the one at 127\.0\.0\.1:7001"):
        twin.core.meet("127.0.0.1", other.me.port, other.me.bus_port, cluster.now_ms)


def test_an_original_that_dies_soon_is_replaced_by_its_replica_not_its_copy(cluster: InstantCluster) -> None:
    """The copy has not given up yet, asks again right then, and would bring old data back."""
    original, _, _, replica, *_ = cluster.cluster(3, 1)
    twin = copy(cluster, original)
    cluster.run(ASK_AGAIN_MS - 10)
    assert not twin.core.copies.is_copy
    cluster.kill(original)
    cluster.until(lambda: replica.me.is_primary, TIMEOUT_MS)
    cluster.run(5 * TIMEOUT_MS)
    assert replica.me.is_primary
    assert not any(node.sees(original).slots for node in cluster.residents[1:6])


def test_a_copy_is_not_accepted_because_the_replica_is_suspected(cluster: InstantCluster) -> None:
    """By one node, and not by the majority: the replica takes over as soon as it is heard again."""
    original, other, _, replica, *_ = cluster.cluster(3, 1)
    cluster.cut((other, replica))
    cluster.until(lambda: other.sees(replica).pfail, 3 * TIMEOUT_MS)
    twin = copy(cluster, original)
    cluster.run(ASK_AGAIN_MS - 10)
    cluster.kill(original)
    cluster.run(TIMEOUT_MS // 2)
    assert other.sees(original).bus_port == original.me.bus_port
    cluster.heal()
    cluster.until(lambda: replica.me.is_primary, 5 * TIMEOUT_MS)
    assert twin.core.copies.is_copy


@pytest.mark.parametrize("late", [1, 2, 3])
def test_a_copy_that_some_hear_of_too_late_feeds_no_replica(cluster: InstantCluster, late: int) -> None:
    """On a busy machine links take their time, and so do replicas: so many nodes take the copy for the node
    that died, and the replica looks for its primary there. It may not be content with what it finds.
    """
    original, *others = cluster.cluster(3, 1)
    replica = others.pop(2)
    twin = copy(cluster, original)
    cluster.cut(*((twin, other) for other in others[:late]))
    cluster.run(ASK_AGAIN_MS - 10)
    cluster.freeze(replica)
    cluster.kill(original)
    cluster.heal()
    cluster.run(TIMEOUT_MS)
    cluster.thaw(replica)
    cluster.until(lambda: replica.me.is_primary, 10 * TIMEOUT_MS)
    assert not [each for each in replica.effects(FollowPrimary) if each.port == twin.me.port]
    assert not any(ping.header.state_ok and not ping.header.replica_of for ping in twin.sent(Ping))


def test_copies_may_run_before_the_originals_start(cluster: InstantCluster) -> None:
    """Files of a stopped cluster were copied, and the copies started first."""
    stopped = cluster.cluster(3, 1)
    for node in stopped:
        cluster.kill(node)
    copies = [copy(cluster, node) for node in stopped]
    cluster.run(10 * TIMEOUT_MS)
    originals = []
    for node in stopped:
        originals.append(cluster.restart(node))
        cluster.run(50)
    cluster.until(lambda: undisturbed(originals), 10 * TIMEOUT_MS)
    run_undisturbed(cluster, originals, 5 * TIMEOUT_MS)
    assert not any(each.core.ok for each in copies)


def test_an_original_that_starts_late_is_accepted_again(cluster: InstantCluster) -> None:
    stopped = cluster.cluster(3, 1)
    for node in stopped:
        cluster.kill(node)
    twin = copy(cluster, stopped[0])
    others = [cluster.restart(node) for node in stopped[1:]]
    cluster.until(lambda: all(knows(node, twin) for node in others), 20 * TIMEOUT_MS)
    original = cluster.restart(stopped[0])
    originals = [original, *others]
    cluster.until(lambda: undisturbed(originals), 20 * TIMEOUT_MS)
    run_undisturbed(cluster, originals, 5 * TIMEOUT_MS)
    assert twin.core.copies.is_copy


def test_an_original_that_restarts_is_accepted_again(cluster: InstantCluster) -> None:
    """Its copy had not given up yet when it died."""
    original, *others = cluster.cluster(3, 1)
    twin = copy(cluster, original)
    cluster.run(TIMEOUT_MS // 2)
    cluster.kill(original)
    cluster.until(lambda: all(knows(node, twin) for node in others), 5 * TIMEOUT_MS)
    originals = [cluster.restart(original), *others]
    cluster.until(lambda: undisturbed(originals), 5 * TIMEOUT_MS)
    run_undisturbed(cluster, originals, 5 * TIMEOUT_MS)
    assert twin.core.copies.is_copy


@pytest.mark.guarantee
def test_an_old_address_is_not_reserved_forever(cluster: InstantCluster) -> None:
    """What comes back long after the node has moved are its old files."""
    stopped = cluster.cluster(3, 1)
    for node in stopped:
        cluster.kill(node)
    moved = copy(cluster, stopped[0])
    others = [cluster.restart(node) for node in stopped[1:]]
    cluster.until(lambda: all(knows(node, moved) for node in others), 20 * TIMEOUT_MS)
    cluster.run(HOME_MS)
    old = cluster.restart(stopped[0])
    run_undisturbed(cluster, [moved, *others], 5 * TIMEOUT_MS)
    assert old.core.copies.is_copy


# --- what looks the same ---


def test_a_node_that_comes_back_elsewhere_is_known_at_once(cluster: InstantCluster) -> None:
    original, *others = cluster.cluster(3, 1)
    cluster.kill(original)
    moved = copy(cluster, original)
    cluster.run(10)
    assert all(knows(node, moved) for node in others)


def test_a_node_may_live_at_both_addresses_for_a_moment(cluster: InstantCluster) -> None:
    *others, original = cluster.cluster(3, 1)
    moved = copy(cluster, original)
    cluster.run(TIMEOUT_MS * 3 // 4)
    assert not moved.core.ok
    cluster.kill(original)
    cluster.until(lambda: all(knows(node, moved) for node in others) and moved.core.ok, TIMEOUT_MS)
    run_undisturbed(cluster, [*others, moved], 5 * TIMEOUT_MS)


def test_a_node_refused_and_then_partitioned_is_not_taken_for_a_copy(cluster: InstantCluster) -> None:
    """A machine that lost its power is back before anybody has noticed, and then its network fails."""
    *others, original = cluster.cluster(3, 1)
    back = copy(cluster, original)
    cluster.run(ASK_AGAIN_MS)
    assert back.core.copies.disputed
    cluster.kill(original)
    cluster.isolate(back)
    cluster.run(5 * TIMEOUT_MS)
    cluster.heal()
    cluster.until(lambda: undisturbed([*others, back]), 5 * TIMEOUT_MS)


def test_a_rebooted_primary_is_not_taken_for_a_copy_while_its_failover_is_late() -> None:
    cluster = Cluster(1, 6, Settings(node_timeout_ms=2_000, replica_no_failover=True))
    cluster.form(1)
    cluster.advance(3_000)
    others = [core.state.members[cluster.name_of(1)] for core in cluster.cores()[1:]]
    assert cluster.advance_until(  # a PING just then would find the old process gone
        lambda: all(cluster.agenda.now_ms - each.pong_received_ms < 700 for each in others), 5_000
    )
    cluster.power_off(1)
    cluster.start(1)
    core = cluster.core(1)
    assert cluster.advance_until(lambda: len(core.copies.refusals) == 5, ASK_AGAIN_MS, step_ms=1)
    cluster.partition([[1]])
    cluster.advance(3_000)
    cluster.heal()
    assert cluster.advance_until(lambda: core.ok, 20_000)


def test_a_node_that_reads_its_refusals_late_is_not_taken_for_a_copy() -> None:
    cluster = Cluster(1, 3, Settings(node_timeout_ms=2_000))
    cluster.form(0)
    cluster.advance(3_000)
    cluster.copy(3)
    moved = cluster.core(4)
    assert cluster.advance_until(lambda: len(moved.copies.refusals) == 2, ASK_AGAIN_MS, step_ms=1)
    links = [member.link for member in moved.state.others()]
    assert cluster.advance_until(lambda: all(each and each.unanswered for each in links), 1_000, step_ms=1)
    cluster.pause(4, 3_000)
    cluster.advance(100)
    cluster.crash(3)
    assert cluster.advance_until(lambda: moved.copies.admitted, 10_000)


def test_a_restart_lifts_the_ban_when_the_other_is_gone(cluster: InstantCluster) -> None:
    *others, original = cluster.cluster(3, 1)
    moved = copy(cluster, original)
    cluster.run(2 * TIMEOUT_MS)
    cluster.kill(original)
    moved = cluster.restart(moved)
    cluster.until(lambda: undisturbed([*others, moved]), 5 * TIMEOUT_MS)


def test_a_copy_is_not_met(cluster: InstantCluster) -> None:
    """An operator wants to add a machine that was cloned."""
    originals = cluster.cluster(3, 1)
    twin = copy(cluster, originals[0])
    other = originals[1]
    cluster.order(other, other.core.meet, "127.0.0.1", twin.me.port, twin.me.bus_port)
    run_undisturbed(cluster, originals, 2 * TIMEOUT_MS)
    assert set(other.core.state.members) == {node.id for node in originals}


def test_a_copy_that_announces_the_same_address_is_refused_too(cluster: InstantCluster) -> None:
    """It was cloned with its configuration, in which cluster-announce-ip stands."""
    original, other, *_ = cluster.cluster(3, 1)
    link = other.core.accepted("10.0.0.9", "127.0.0.1", cluster.now_ms)
    ping = Ping(original.header()._replace(ip="127.0.0.1", run=99, config_epoch=50), MessageType.PING)
    other.core.receive(link, ping, cluster.now_ms)
    cluster.carry_out(other)
    assert other.core.peer_of(link) is None
    assert other.sees(original).config_epoch < 50


@pytest.mark.parametrize("port", [7001, 7099])
def test_without_a_run_id_another_port_means_another_process(cluster: InstantCluster, port: int) -> None:
    """redis-server and Valkey report no run id."""
    original, other, *_ = cluster.cluster(3, 1)
    link = other.core.accepted("10.0.0.9", "127.0.0.1", cluster.now_ms)
    header = original.header()._replace(run=0, port=port, bus_port=port + 10_000)
    other.core.receive(link, Ping(header, MessageType.PING), cluster.now_ms)
    assert other.core.peer_of(link) == (original.id if port == original.me.port else None)


def test_a_copy_asks_for_no_votes(cluster: InstantCluster) -> None:
    originals = cluster.cluster(3, 1)
    twin = copy(cluster, originals[3])
    cluster.run(TIMEOUT_MS // 2)
    cluster.kill(originals[0])
    cluster.until(lambda: originals[3].me.is_primary, 3 * TIMEOUT_MS)
    cluster.run(5 * TIMEOUT_MS)
    assert not twin.sent(AuthRequest)
