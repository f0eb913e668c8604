"""Named voters: failover at any size, changes of the set, and whom such a cluster refuses."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

import pytest

from gossip import nodes_conf, wire
from gossip.admin import FailoverMode
from gossip.effects import Persist, Send
from gossip.errors import ClusterError, NodesConfError, WireError
from gossip.messages import (
    AuthAck,
    AuthRequest,
    Message,
    MessageFlag,
    MessageType,
    Ping,
    VoterMessage,
    VoterStep,
)
from gossip.slots import SLOT_COUNT
from gossip.testing.instant import SETTINGS, InstantCluster, Resident
from gossip.voters import NEVER_NAMED, Proposal

TIMEOUT_MS = SETTINGS.node_timeout_ms
DURABLE = SETTINGS.replace(must_acknowledge=1)


def ids(*nodes: Resident) -> list[str]:
    return [node.id for node in nodes]


def propose(cluster: InstantCluster, proposer: Resident, *voters: Resident) -> None:
    cluster.order(proposer, proposer.core.set_voters, proposer.core.state.voter_set.version, ids(*voters))


def has_voters(node: Resident, *voters: Resident) -> bool:
    return node.core.next_voters is None and node.core.state.voter_set.current == set(ids(*voters))


def change(cluster: InstantCluster, proposer: Resident, *voters: Resident) -> int:
    propose(cluster, proposer, *voters)
    return cluster.until(lambda: has_voters(proposer, *voters), 5 * TIMEOUT_MS)


def serves(node: Resident) -> bool:
    return node.alive and node.core.ok and node.me.owns_slots


def meet(cluster: InstantCluster, one: Resident, other: Resident) -> None:
    cluster.order(one, one.core.meet, "127.0.0.1", other.me.port, other.me.bus_port)
    cluster.run(3 * TIMEOUT_MS)


def drop(cluster: InstantCluster, is_lost: Callable[[Resident, Message], bool]) -> None:
    """Lose the messages of a sender for which `is_lost` holds."""

    def send(sender: Resident, link: int, message: Message) -> None:
        if not is_lost(sender, message):
            InstantCluster._send(cluster, sender, link, message)

    vars(cluster)["_send"] = send


@pytest.fixture
def shard(cluster: InstantCluster) -> list[Resident]:
    """A primary and its two replicas, which all vote."""
    nodes = cluster.cluster(1, 2)
    change(cluster, nodes[0], *nodes)
    return nodes


# failover


@pytest.mark.guarantee
@pytest.mark.parametrize("settings", [SETTINGS, DURABLE], ids=["ordinary", "durable"])
def test_one_shard_fails_over_as_fast_as_three_and_repeatedly(cluster: InstantCluster, settings) -> None:
    three = InstantCluster()
    nodes = three.cluster(3, 2, settings)
    three.kill(nodes[0])
    usual_ms = three.until(lambda: any(map(serves, nodes[3:5])), TIMEOUT_MS)
    change(cluster, cluster.cluster(1, 2, settings)[0], *cluster.residents)
    for _ in range(5):
        (primary,) = filter(serves, cluster.residents)
        cluster.kill(primary)
        cluster.until(lambda: any(map(serves, cluster.residents)), usual_ms + 10)
        back = cluster.restart(primary)
        cluster.run(250)
        assert back.core.may_confirm


def test_manual_failovers_follow_each_other_at_once(cluster: InstantCluster, shard: list[Resident]) -> None:
    for node in (shard[at] for at in (1, 2, 0, 2, 1, 0)):
        cluster.order(node, node.core.failover, FailoverMode.NORMAL)
        cluster.until(partial(serves, node), 20)


def test_siblings_that_vote_for_themselves_do_not_block_each_other(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    cluster.freeze(shard[0])
    for node in shard[1:]:
        node.core.failover(FailoverMode.FORCE, cluster.now_ms)
        cluster.carry_out(node)
    cluster.until(lambda: any(map(serves, shard[1:])), TIMEOUT_MS)
    assert sum(map(serves, shard[1:])) == 1


def test_a_witness_decides_between_two_nodes_and_stays_empty(cluster: InstantCluster) -> None:
    primary, replica = cluster.cluster(1, 1)
    witness = cluster.add()
    meet(cluster, witness, primary)
    change(cluster, witness, primary, replica, witness)
    cluster.kill(primary)
    cluster.until(lambda: serves(replica), TIMEOUT_MS // 2)
    cluster.run(10 * TIMEOUT_MS)
    assert (witness.me.is_primary, witness.me.owns_slots, witness.core.ok) == (True, False, True)


@pytest.mark.parametrize("first", [0, 1], ids=["voter", "no voter"])
def test_a_cut_off_primary_stops_before_it_is_replaced(cluster: InstantCluster, first: int) -> None:
    nodes = cluster.cluster(1, 3)
    change(cluster, nodes[0], *nodes[first : first + 3])
    cluster.isolate(nodes[0])
    cluster.until(lambda: any(map(serves, nodes[1:])), 3 * TIMEOUT_MS)
    assert not serves(nodes[0])


def test_the_only_primary_needs_confirmation_after_a_pause(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    cluster.freeze(shard[0])
    cluster.run(3 * TIMEOUT_MS)
    assert shard[0].core.woke_up(cluster.now_ms)
    assert not shard[0].core.ok


@pytest.mark.parametrize("fault", ["other stage", "copy"])
def test_no_vote_across_stages_or_from_a_copy(
    cluster: InstantCluster, shard: list[Resident], fault: str
) -> None:
    _, candidate, voter = shard
    header = candidate.core.header()._replace(current_epoch=99, message_flags=MessageFlag.FORCE_ACK)
    voter.core.copies.disputed = fault == "copy"
    cluster.say(candidate, voter, AuthRequest(header if fault == "copy" else header._replace(voters_tag=1)))
    assert not voter.sent(AuthAck)
    voter.core.copies.disputed = False
    cluster.say(candidate, voter, AuthRequest(header))
    assert voter.sent(AuthAck)


# changes


def test_sets_of_every_size_and_the_way_back_cost_no_outage(cluster: InstantCluster) -> None:
    nodes = cluster.cluster(2, 3)
    for node in nodes:
        node.batches.clear()
    for version, size in enumerate([1, 2, 3, 0, 4, 5, 6, 7, 0], 1):
        voters = Random(version).sample(nodes, size)
        assert change(cluster, nodes[size], *voters) <= 100
        assert all(
            has_voters(node, *voters) and node.core.state.voter_set.version == version for node in nodes
        )
        cluster.run(TIMEOUT_MS)
    assert not any(node.logged("Cluster state changed") for node in nodes)


def test_voters_may_be_named_before_there_are_slots(cluster: InstantCluster) -> None:
    nodes = [cluster.add() for _ in range(3)]
    cluster.join(*nodes)
    change(cluster, nodes[0], *nodes)
    cluster.order(nodes[0], nodes[0].core.add_slots, range(SLOT_COUNT))
    assert serves(nodes[0])


def test_replies_that_promise_something_follow_a_sync(shard: list[Resident], cluster: InstantCluster) -> None:
    change(cluster, shard[0], *shard[:2])
    synced = {
        each.message.step
        for batch in shard[1].batches
        for at, each in enumerate(batch)
        if isinstance(each, Send) and isinstance(each.message, VoterMessage) and Persist(True) in batch[:at]
    }
    assert synced >= {VoterStep.PREPARE, VoterStep.ACCEPT, VoterStep.INSTALL}


def test_a_dead_voter_is_replaced_and_can_then_be_forgotten(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    dead, *left = shard
    cluster.kill(dead)
    cluster.run(TIMEOUT_MS)
    with pytest.raises(ClusterError, match="Can't forget a voter"):
        cluster.order(left[0], left[0].core.forget, dead.id)
    spare = cluster.add()
    meet(cluster, spare, left[0])
    assert has_voters(spare, *shard)
    assert spare.core.ok
    assert change(cluster, spare, *left, spare) <= 100
    cluster.order(left[0], left[0].core.forget, dead.id)


@pytest.mark.parametrize("is_first", [True, False], ids=["first set", "later set"])
@pytest.mark.parametrize("step", list(VoterStep)[2:], ids=lambda step: step.name)
def test_a_change_outlives_its_proposer_and_restarts(
    cluster: InstantCluster, step: VoterStep, is_first: bool
) -> None:
    *nodes, proposer = cluster.cluster(1, 4)
    if not is_first:
        change(cluster, proposer, *nodes[:3])
    drop(
        cluster,
        lambda _, said: (
            isinstance(said, VoterMessage) and said.is_reply and said.step is step and proposer.alive
        ),
    )
    propose(cluster, proposer, *nodes[1:])
    assert proposer.core.next_voters
    cluster.kill(proposer)
    nodes = [cluster.restart(node) for node in nodes]
    cluster.until(lambda: all(has_voters(node, *nodes[1:]) for node in nodes), 5 * TIMEOUT_MS)


def test_competing_changes_choose_one_successor(cluster: InstantCluster, shard: list[Resident]) -> None:
    for node in shard:
        node.core.set_voters(1, [node.id], cluster.now_ms)
        cluster.carry_out(node)
    cluster.run(3 * TIMEOUT_MS)
    (chosen,) = {node.core.state.voter_set for node in shard}
    assert (chosen.version, len(chosen.current), chosen.next) == (2, 1, None)


def test_a_proposal_expires_if_the_new_voters_do_not_answer(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    cluster.freeze(shard[2])
    propose(cluster, shard[0], shard[2])
    with pytest.raises(ClusterError, match="Another change"):
        propose(cluster, shard[0], shard[1])
    cluster.until(lambda: has_voters(shard[0], *shard), 11_000)
    assert shard[0].logged(f"know other members: {shard[2].id}")
    assert serves(shard[0])


def test_a_proposer_that_returns_does_not_revive_lost_voters(cluster: InstantCluster) -> None:
    *voters, lost = cluster.cluster(1, 3)
    change(cluster, lost, *voters)
    drop(
        cluster,
        lambda _, said: isinstance(said, VoterMessage) and said.step is VoterStep.ACCEPT and lost.alive,
    )
    propose(cluster, voters[2], lost)
    cluster.kill(lost)
    back = cluster.restart(voters[2])
    assert back.core.next_voters == {lost.id}
    cluster.until(lambda: has_voters(back, *voters), 3 * TIMEOUT_MS)
    assert serves(voters[0])


def test_new_voters_wait_for_the_lease_from_the_old_ones(cluster: InstantCluster) -> None:
    primary, old, new = cluster.cluster(1, 2)
    change(cluster, primary, old)
    cluster.cut((primary, new))
    cluster.run(3 * TIMEOUT_MS)
    cluster.isolate(primary)
    propose(cluster, old, new)
    assert serves(primary)
    cluster.until(lambda: has_voters(new, new), 3 * TIMEOUT_MS)
    assert not serves(primary)


def test_a_new_voter_learns_claims_that_it_cannot_hear(cluster: InstantCluster) -> None:
    old, second, new, successor = cluster.cluster(2, 1)
    change(cluster, old, old)
    cluster.cut((new, second), (new, successor))
    cluster.order(successor, successor.core.failover, FailoverMode.NORMAL)
    cluster.until(lambda: serves(successor), 100)
    assert new.sees(second).slots
    change(cluster, old, new)
    new = cluster.restart(new)
    assert new.sees(successor).slots == successor.me.slots


def test_a_replaced_primary_does_not_become_its_own_majority(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    old = shard[0]
    cluster.isolate(old)
    cluster.until(lambda: any(map(serves, shard[1:])), 3 * TIMEOUT_MS)
    change(cluster, shard[1])
    cluster.heal()
    cluster.cut((old, next(filter(serves, shard))))
    drop(cluster, lambda _, said: not isinstance(said, Ping | VoterMessage))
    cluster.until(lambda: has_voters(old), 3 * TIMEOUT_MS)
    assert old.me.is_replica


def test_force_overrides_a_lost_majority(cluster: InstantCluster, shard: list[Resident]) -> None:
    *lost, last = shard
    for node in lost:
        cluster.kill(node)
    cluster.run(2 * TIMEOUT_MS)
    with pytest.raises(ClusterError, match="majority of the current voters"):
        propose(cluster, last, last)
    cluster.order(last, last.core.force_voters, [last.id])
    cluster.until(lambda: serves(last), 100)
    back = cluster.restart(lost[0])
    cluster.until(lambda: has_voters(back, last) and back.me.is_replica, TIMEOUT_MS)


def test_different_forced_sets_converge(cluster: InstantCluster, shard: list[Resident]) -> None:
    drop(cluster, lambda *_: True)
    for node, voters in zip(shard, ([], ids(shard[1]), ids(shard[2])), strict=True):
        cluster.order(node, node.core.force_voters, voters)
    drop(cluster, lambda *_: False)
    cluster.until(lambda: len({node.core.state.voter_set for node in shard}) == 1, 3 * TIMEOUT_MS)


# membership


def test_naming_voters_needs_every_member(cluster: InstantCluster) -> None:
    primary, replica, other = cluster.cluster(1, 2)
    cluster.say(other, primary, Ping(other.header()._replace(voters_tag=0), MessageType.PONG))
    with pytest.raises(ClusterError, match="does not support named voters"):
        propose(cluster, primary, primary, replica)
    cluster.kill(other)
    cluster.run(TIMEOUT_MS)
    with pytest.raises(ClusterError, match="needs every node"):
        propose(cluster, primary, primary, replica)
    with pytest.raises(ClusterError, match="No voters are named"):
        cluster.order(primary, primary.core.force_voters, [primary.id])


def test_other_servers_may_join_only_while_the_primaries_vote(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    node = shard[0]
    greeting = Ping(cluster.add().core.header()._replace(voters_tag=0), MessageType.MEET)
    for members in (3, 4):
        link = node.core.accepted("127.0.0.1", "127.0.0.1", cluster.now_ms)
        cluster.order(node, node.core.receive, link, greeting)
        assert len(node.core.state.members) == members
        change(cluster, node)


@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize("at", [0, 1], ids=["with slots", "without"])
def test_two_clusters_do_not_merge(
    cluster: InstantCluster, shard: list[Resident], is_named: bool, at: int
) -> None:
    others = [cluster.add(), cluster.add()]
    cluster.order(others[0], others[0].core.add_slots, range(SLOT_COUNT))
    cluster.join(*others)
    if is_named:
        change(cluster, others[0], *others)
    meet(cluster, others[at], shard[0])
    meet(cluster, shard[1], others[at])
    for nodes, voters in ((shard, shard), (others, others if is_named else [])):
        assert all(
            has_voters(node, *voters) and {*node.core.state.members} == {*ids(*nodes)} for node in nodes
        )
    assert others[at].logged("belongs to another cluster")


def test_reset_refuses_a_voter_and_drops_the_set_of_others(
    cluster: InstantCluster, shard: list[Resident]
) -> None:
    node = shard[2]
    with pytest.raises(ClusterError, match="Can't reset a voter"):
        cluster.order(node, node.core.reset, hard=False)
    change(cluster, node, *shard[:2])
    cluster.order(node, node.core.reset, hard=False)
    cluster.run(2 * TIMEOUT_MS)
    assert node.core.state.voter_set == NEVER_NAMED
    assert b"voters" not in nodes_conf.dump(node.core.state)


# formats


def test_frames_round_trip_and_damage_is_a_wire_error(cluster: InstantCluster, shard: list[Resident]) -> None:
    change(cluster, shard[1])
    kinds = {(each.step, each.is_reply): each for node in shard for each in node.sent(VoterMessage)}
    assert len(kinds) == 11
    rng = Random(0)
    for message in [*kinds.values(), next(each for each in shard[0].sent(Ping) if each.extensions.voters)]:
        frame = wire.encode(message)
        assert wire.decode(frame) == message
        for at in range(wire.HEADER_BYTES, len(frame)):
            with suppress(WireError):
                wire.decode(frame[:at] + rng.randbytes(1) + frame[at + 1 :])
    with pytest.raises(WireError, match="not the next stage"):
        wire.decode(wire.encode(kinds[VoterStep.ACCEPT, False]._replace(proposal=Proposal(1, NEVER_NAMED))))


@pytest.mark.parametrize("damage", [b"x", b":1:primaries shoal-accepted 1:"])
def test_a_damaged_voters_line_is_an_error(shard: list[Resident], damage: bytes) -> None:
    with pytest.raises(NodesConfError):
        nodes_conf.parse(nodes_conf.dump(shard[0].core.state).replace(b"-voters ", b"-voters " + damage))
