"""Election: the specification's "Replica election and promotion", "Replica rank" and "Masters reply to ...".

The clusters here do without refused connections as evidence where the time of a failure matters.
"""

import pytest

from gossip.admin import FailoverMode
from gossip.effects import PersistEpochs, Send
from gossip.elections.election import RANK_DELAY_MS, SHARD_DELAY_MS
from gossip.messages import AuthAck, AuthRequest, Fail, Message, MessageFlag, Ping
from gossip.settings import StreamState
from gossip.slots import SlotSet
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

# --- the voter -----------------------------------------------------------------------------------------


def fail(cluster: InstantCluster, about: Resident, *believers: Resident) -> None:
    """A node dies, and some others hear that it has failed, each from the one before."""
    cluster.kill(about)
    for reporter, believer in zip(believers[1:] + believers[:1], believers, strict=True):
        cluster.say(reporter, believer, Fail(reporter.header(), about.id))


def ask(
    cluster: InstantCluster,
    candidate: Resident,
    voter: Resident,
    epoch: int,
    *,
    force: bool = False,
    **changes: object,
) -> bool:
    """Send an AUTH REQUEST that no core wrote; whether the voter votes for it."""
    before = len(voter.sent(AuthAck))
    header = candidate.header()._replace(current_epoch=epoch, **changes)  # type: ignore[arg-type]
    if force:
        header = header._replace(message_flags=header.message_flags | MessageFlag.FORCE_ACK)
    cluster.say(candidate, voter, AuthRequest(header))
    return len(voter.sent(AuthAck)) > before


@pytest.fixture
def quiet(cluster: InstantCluster) -> list[Resident]:
    """Three primaries and their replicas, which do not stand for election themselves."""
    return cluster.cluster(3, 1, SETTINGS.replace(node_timeout_ms=15_000, replica_no_failover=True))


def test_a_vote_is_given_to_the_replica_of_a_failed_primary(
    cluster: InstantCluster, quiet: list[Resident]
) -> None:
    a, b, c, replica_of_a = quiet[:4]
    fail(cluster, a, b, c)
    assert ask(cluster, replica_of_a, b, 10)
    assert b.core.state.last_vote_epoch == 10
    assert b.sent(AuthAck)[-1].header.current_epoch == 10
    assert b.logged(f"Failover auth granted to {replica_of_a.id} () for epoch 10")


def test_a_vote_is_on_disk_before_it_is_sent(cluster: InstantCluster, quiet: list[Resident]) -> None:
    """lastVoteEpoch is persisted with fsync before the ACK leaves."""
    a, b, c, replica_of_a = quiet[:4]
    fail(cluster, a, b, c)
    ask(cluster, replica_of_a, b, 10)
    batch = next(
        batch
        for batch in b.batches
        if any(isinstance(effect, Send) and isinstance(effect.message, AuthAck) for effect in batch)
    )
    kinds = [type(effect) for effect in batch]
    assert PersistEpochs() in batch
    assert kinds.index(PersistEpochs) < kinds.index(Send)


def test_no_vote_while_the_primary_answers(cluster: InstantCluster, quiet: list[Resident]) -> None:
    """FAIL may be old news: a vote waits until the voter's own link says the same, and is then given."""
    a, b, c, replica_of_a = quiet[:4]
    cluster.say(c, b, Fail(c.header(), a.id))
    assert b.sees(a).failed
    assert not ask(cluster, replica_of_a, b, 10)
    assert b.logged("postponed: its master responds")
    cluster.kill(a)
    assert [ack.header.current_epoch for ack in b.sent(AuthAck)] == [10]


def test_a_vote_that_waits_is_dropped_when_the_epoch_is_over(
    cluster: InstantCluster, quiet: list[Resident]
) -> None:
    a, b, c, replica_of_a = quiet[:4]
    cluster.say(c, b, Fail(c.header(), a.id))
    assert not ask(cluster, replica_of_a, b, 10)
    cluster.say(c, b, Ping(c.header()._replace(current_epoch=11), c.sent(Ping)[-1].type))
    cluster.kill(a)
    assert b.sent(AuthAck) == []


def test_a_forced_request_does_not_ask_for_the_primary(
    cluster: InstantCluster, quiet: list[Resident]
) -> None:
    a, b, c, replica_of_a = quiet[:4]
    cluster.say(c, b, Fail(c.header(), a.id))
    assert ask(cluster, replica_of_a, b, 10, force=True)


def test_one_vote_an_epoch(cluster: InstantCluster, quiet: list[Resident]) -> None:
    """A primary votes a single time for a given epoch, and refuses all older ones."""
    a, b, c, replica_of_a, _, replica_of_c = quiet
    fail(cluster, a, b, c)
    assert ask(cluster, replica_of_a, b, 10)
    fail(cluster, c, b, replica_of_c)
    assert not ask(cluster, replica_of_c, b, 10)
    assert b.logged("already voted for epoch 10")
    assert ask(cluster, replica_of_c, b, 11)


def test_no_vote_in_an_old_epoch(cluster: InstantCluster, quiet: list[Resident]) -> None:
    """No vote if the request's epoch is less than the voter's current epoch."""
    a, b, c, replica_of_a = quiet[:4]
    fail(cluster, a, b, c)
    cluster.say(c, b, Ping(c.header()._replace(current_epoch=20), c.sent(Ping)[-1].type))
    assert not ask(cluster, replica_of_a, b, 19)
    assert b.logged("reqEpoch (19) < curEpoch(20)")


def test_no_vote_while_the_primary_is_well_unless_forced(
    cluster: InstantCluster, quiet: list[Resident]
) -> None:
    """A vote needs the primary flagged FAIL, or FORCE_ACK: a manual failover."""
    _a, b, _, replica_of_a = quiet[:4]
    assert not ask(cluster, replica_of_a, b, 10)
    assert b.logged("its master is up")
    assert ask(cluster, replica_of_a, b, 11, force=True)


def test_no_second_replica_of_a_primary_gets_a_vote_for_twice_the_timeout(cluster: InstantCluster) -> None:
    """No vote for a replica of the same primary before NODE_TIMEOUT * 2 has elapsed."""
    nodes = cluster.cluster(3, 2, SETTINGS.replace(node_timeout_ms=15_000, replica_no_failover=True))
    voter, first, second = nodes[1], *nodes[3:5]
    assert ask(cluster, first, voter, 10, force=True)
    cluster.run(29_900)
    assert not ask(cluster, second, voter, 11, force=True)
    assert voter.logged("can't vote about this master before 100 milliseconds")
    cluster.run(100)
    assert ask(cluster, second, voter, 12, force=True)


def test_the_same_candidate_gets_a_vote_in_every_epoch(
    cluster: InstantCluster, quiet: list[Resident]
) -> None:
    """After a collision it asks anew, and there is no winner yet who needs the time (our addition)."""
    _a, b, _, replica_of_a = quiet[:4]
    assert ask(cluster, replica_of_a, b, 10, force=True)
    assert not ask(cluster, replica_of_a, b, 10, force=True)
    assert ask(cluster, replica_of_a, b, 11, force=True)


def test_no_vote_for_claims_older_than_the_owners(cluster: InstantCluster, quiet: list[Resident]) -> None:
    """The claimed slots must not have an owner with a greater config epoch than the request's."""
    a, b, c, replica_of_a = quiet[:4]
    fail(cluster, a, b, c)
    c_epoch = c.me.config_epoch
    assert not ask(cluster, replica_of_a, b, 10, slots=SlotSet([16_000]), config_epoch=c_epoch - 1)
    assert b.logged(f"slot 16000 epoch ({c_epoch}) > reqEpoch ({c_epoch - 1})")
    assert ask(cluster, replica_of_a, b, 11, slots=SlotSet([16_000]), config_epoch=c_epoch)


def test_primaries_and_replicas_of_nobody_get_no_vote(cluster: InstantCluster, quiet: list[Resident]) -> None:
    a, b, c, replica_of_a = quiet[:4]
    assert not ask(cluster, c, b, 10, force=True)
    assert b.logged("it is a master node")
    b.core.forget(a.id, cluster.now_ms)
    cluster.carry_out(b)
    assert not ask(cluster, replica_of_a, b, 11, force=True)
    assert b.logged("I don't know its master")


def test_a_node_without_slots_has_no_vote(cluster: InstantCluster, quiet: list[Resident]) -> None:
    _a, b, _, replica_of_a, replica_of_b, _ = quiet
    assert not ask(cluster, replica_of_a, replica_of_b, 10, force=True)
    cluster.order(b, b.core.flush_slots)
    assert not ask(cluster, replica_of_a, b, 10, force=True)


# --- the candidate -------------------------------------------------------------------------------------


def requests(node: Resident) -> list[AuthRequest]:
    return list(dict.fromkeys(node.sent(AuthRequest)))


def test_an_only_replica_asks_at_once_and_is_elected(cluster: InstantCluster) -> None:
    """Our difference from Redis: nothing is waited for that need not be."""
    a, _b, _c, replica = cluster.cluster(3, 1)[:4]
    cluster.freeze(a)
    cluster.until(lambda: replica.sees(a).failed, 3_000)
    assert replica.me.is_primary
    assert replica.logged("Start of election delayed for 0 milliseconds (rank #0, offset 100).")
    assert replica.logged("Failover election won: I'm the new master.")


@pytest.mark.parametrize("link", [StreamState.UP, StreamState.LOST])
def test_no_election_starts_while_the_primary_is_up(cluster: InstantCluster, link: StreamState) -> None:
    """It hears of a FAIL that is old: the primary answers, on the bus or by its stream."""
    a, b, _c, replica = cluster.cluster(3, 1)[:4]
    replica.host.link = link
    if link is StreamState.UP:
        cluster.cut((a, replica))
    cluster.say(b, replica, Fail(b.header(), a.id))
    assert replica.logged("FAIL message received")
    cluster.run(SETTINGS.node_timeout_ms)
    assert replica.sent(AuthRequest) == []
    assert replica.sees(a).failed is (link is StreamState.UP)


def test_a_primary_that_only_its_replica_reaches_is_replaced(cluster: InstantCluster) -> None:
    """It answers, and reports the majority as unreachable: it serves nobody."""
    a, b, c, replica = cluster.cluster(3, 1)[:4]
    cluster.cut((a, b), (a, c))
    took_ms = cluster.until(lambda: replica.me.is_primary, 3_000)
    assert not a.sees(replica).unreachable
    assert took_ms >= SETTINGS.node_timeout_ms


def test_an_election_epoch_is_new_and_persisted_before_it_is_sent(cluster: InstantCluster) -> None:
    """To be elected a replica increments its current epoch and asks for votes in it."""
    a, _b, _c, replica = cluster.cluster(3, 1)[:4]
    epoch = replica.core.state.current_epoch
    cluster.kill(a)
    cluster.until(lambda: bool(replica.sent(AuthRequest)), 3_000)
    assert requests(replica)[0].header.current_epoch == epoch + 1
    batch = next(batch for batch in replica.batches if AuthRequest in messages(batch))
    assert PersistEpochs() in batch


def messages(batch: list) -> list[type]:  # type: ignore[type-arg]
    return [type(effect.message) for effect in batch if isinstance(effect, Send)]


def test_voters_hear_of_the_failure_before_they_are_asked(cluster: InstantCluster) -> None:
    """FAIL and the request go on one link in this order, so no voter can still think the primary well."""
    a, b, c, replica = cluster.cluster(3, 1)[:4]
    cluster.kill(a)
    cluster.until(lambda: bool(replica.sent(AuthRequest)), 3_000)
    batch = next(batch for batch in replica.batches if AuthRequest in messages(batch))
    for voter in (b, c):
        link = replica.sees(voter).link
        kinds = [type(e.message) for e in batch if isinstance(e, Send) and link and e.link == link.id]
        assert kinds.index(Fail) < kinds.index(AuthRequest)


def failed_with_two_replicas(cluster: InstantCluster, offsets: tuple[int, int]) -> tuple[Resident, Resident]:
    """The first of three primaries is dead; its two replicas, with their offsets."""
    nodes = cluster.cluster(3, 2, SETTINGS.replace(allow_replica_migration=False))
    first, second = sorted(nodes[3:5], key=lambda node: node.id)
    first.host.processed, second.host.processed = offsets
    cluster.kill(nodes[0])
    cluster.until(lambda: first.sees(nodes[0]).failed, 3_000)
    return first, second


def test_the_replica_with_the_most_data_is_elected(cluster: InstantCluster) -> None:
    """The best-ranked replica asks at once, although the offsets from gossip were stale."""
    behind, ahead = failed_with_two_replicas(cluster, (500, 900))
    assert ahead.me.is_primary
    assert behind.me.is_replica
    assert behind.sent(AuthRequest) == []
    assert ahead.logged("Start of election delayed for 0 milliseconds (rank #0, offset 900).")
    assert behind.logged(f"Start of election delayed for {RANK_DELAY_MS} milliseconds (rank #1, offset 500).")


def test_of_equal_replicas_the_smaller_id_is_first(cluster: InstantCluster) -> None:
    """Ranks differ, so that votes are not split."""
    smaller, greater = failed_with_two_replicas(cluster, (700, 700))
    assert smaller.me.is_primary
    assert greater.sent(AuthRequest) == []


def test_the_second_ranked_asks_after_its_delay(cluster: InstantCluster) -> None:
    """Rank k asks k * RANK_DELAY_MS later, if the better ones have not been elected."""
    nodes = cluster.cluster(3, 2, SETTINGS.replace(allow_replica_migration=False))
    a, b, c, best, second = nodes[:5]
    best.host.processed = 900
    cluster.cut((best, b), (best, c))
    cluster.kill(a)
    cluster.until(lambda: second.sees(a).failed, 3_000)
    assert second.sent(AuthRequest) == []
    assert 480 <= cluster.until(lambda: second.me.is_primary, 3_000) <= 520


def test_a_sibling_that_does_not_answer_is_not_waited_for_long(cluster: InstantCluster) -> None:
    nodes = cluster.cluster(3, 2, SETTINGS.replace(allow_replica_migration=False))
    a, _, _, first, second = nodes[:5]
    cluster.freeze(second)
    cluster.kill(a)
    cluster.until(lambda: first.sees(a).failed, 3_000)
    assert first.me.is_replica
    assert cluster.until(lambda: first.me.is_primary, 3_000) <= 200 + RANK_DELAY_MS + 10


def test_a_replica_that_never_synced_is_not_a_candidate(cluster: InstantCluster) -> None:
    a, _, _, replica = cluster.cluster(3, 1)[:4]
    replica.host.age_ms = None
    cluster.kill(a)
    cluster.run(20_000)
    assert replica.sees(a).failed
    assert replica.sent(AuthRequest) == []
    assert replica.logged("Currently unable to failover: Disconnected from master for longer than allowed.")


@pytest.mark.parametrize(
    ("age_ms", "factor", "stands"), [(21_000, 10, True), (21_001, 10, False), (10**9, 0, True)]
)
def test_a_replica_with_stale_data_is_not_a_candidate(
    cluster: InstantCluster, age_ms: int, factor: int, stands: bool
) -> None:
    """Validity: cut off for at most node timeout * factor + the ping period (+ the timeout to notice)."""
    a, _, _, replica = cluster.cluster(3, 1, SETTINGS.replace(replica_validity_factor=factor))[:4]
    replica.host.age_ms = age_ms
    cluster.kill(a)
    cluster.run(5_000)
    assert replica.me.is_primary is stands


def test_voters_are_asked_once_the_candidate_has_connected_to_them(cluster: InstantCluster) -> None:
    a, b, c, replica, reporter, _ = cluster.cluster(3, 1)
    fail(cluster, a, b, c)
    for voter in (b, c):
        cluster.freeze(voter)
        replica.core.link_failed(replica.sees(voter).link.id, cluster.now_ms, refused=False)
    cluster.until(lambda: all(replica.sees(voter).link for voter in (b, c)), 500)
    cluster.say(reporter, replica, Fail(reporter.header(), a.id))
    cluster.until(lambda: replica.logged("Starting a failover election"), 1_000)
    cluster.run(120)
    cluster.thaw(b)
    cluster.thaw(c)
    cluster.until(lambda: replica.me.is_primary, 200)


def test_no_failover_means_no_candidate(cluster: InstantCluster) -> None:
    """cluster-replica-no-failover; the flag is announced, so that siblings do not count on it."""
    a, b, _, replica = cluster.cluster(3, 1, SETTINGS.replace(replica_no_failover=True))[:4]
    cluster.kill(a)
    cluster.run(5_000)
    assert b.sees(a).failed
    assert replica.me.is_replica
    assert b.sees(replica).no_failover


@pytest.mark.guarantee
@pytest.mark.parametrize("wanted", [0, 1], ids=["ordinary", "durable"])
@pytest.mark.parametrize("mode", [FailoverMode.FORCE, FailoverMode.TAKEOVER])
def test_a_replica_that_knows_it_lacks_writes_is_not_a_candidate(
    cluster: InstantCluster, wanted: int, mode: FailoverMode
) -> None:
    """Nor as an only replica, which otherwise has all that was confirmed; an operator may order it."""
    a, _, _, replica = cluster.cluster(3, 1, SETTINGS.replace(must_acknowledge=wanted))[:4]
    replica.host.link = StreamState.STUCK
    cluster.kill(a)
    cluster.run(20_000)
    assert replica.sees(a).failed
    assert replica.sent(AuthRequest) == []
    assert replica.logged("Currently unable to failover: This replica could not apply some writes.")
    cluster.order(replica, replica.core.failover, mode)
    cluster.until(lambda: replica.me.is_primary, 3_000)


def test_a_sibling_with_all_writes_takes_over_instead(cluster: InstantCluster) -> None:
    """Where writes are confirmed too: what it says of itself still holds, and lets the other stand."""
    settings = SETTINGS.replace(allow_replica_migration=False, must_acknowledge=1)
    a, _, _, stuck, complete = cluster.cluster(3, 2, settings)[:5]
    cluster.run(2_000)
    stuck.host.processed, complete.host.processed = 500, 900
    stuck.host.link = StreamState.STUCK
    cluster.kill(a)
    cluster.until(lambda: complete.me.is_primary, 3_000)
    assert stuck.sent(AuthRequest) == []


def test_a_minority_elects_nobody_and_the_attempt_is_repeated(cluster: InstantCluster) -> None:
    """Votes are waited for for max(2 * timeout, 2 s); the next try follows after twice that."""
    nodes = cluster.cluster(5, 1)
    a, _b, c, d, e, replica = nodes[:6]
    cluster.cut(*((replica, voter) for voter in (c, d, e)))
    cluster.kill(a)
    cluster.until(lambda: bool(replica.sent(AuthRequest)), 5_000)
    assert cluster.until(lambda: len(requests(replica)) == 2, 10_000) >= 3_900
    assert replica.me.is_replica
    first, second = requests(replica)
    assert second.header.current_epoch > first.header.current_epoch


def test_votes_of_an_older_epoch_do_not_count(cluster: InstantCluster) -> None:
    """A replica discards ACKs whose epoch is less than that of its election."""
    a, b, c, replica, *_ = cluster.cluster(3, 1)
    die(cluster, a, b, c)
    for voter in (b, c):
        deliver(cluster, replica, voter, Fail(voter.header(), a.id))
    epoch = requests(replica)[-1].header.current_epoch
    for voter in (b, c):
        deliver(cluster, replica, voter, AuthAck(voter.header()._replace(current_epoch=epoch - 1)))
    assert replica.me.is_replica
    for voter in (b, c):
        deliver(cluster, replica, voter, AuthAck(voter.header()._replace(current_epoch=epoch)))
    assert replica.me.is_primary


def die(cluster: InstantCluster, *nodes: Resident) -> None:
    """Kill some nodes, and let the others find that their hosts refuse connections."""
    for node in nodes:
        cluster.kill(node)
    cluster.run(1)


def deliver(cluster: InstantCluster, receiver: Resident, sender: Resident, message: Message) -> None:
    """Hand a message over on a link of its own."""
    link = receiver.core.accepted("127.0.0.1", "127.0.0.1", cluster.now_ms)
    receiver.core.receive(link, message, cluster.now_ms)
    cluster.carry_out(receiver)


def test_one_voter_counts_once_and_only_with_slots(cluster: InstantCluster) -> None:
    a, b, c, replica, replica_of_b, _ = cluster.cluster(3, 1)
    die(cluster, a, b, c, replica_of_b)
    deliver(cluster, replica, b, Fail(b.header(), a.id))
    epoch = requests(replica)[-1].header.current_epoch
    for voter in (b, b, replica_of_b):
        deliver(cluster, replica, voter, AuthAck(voter.header()._replace(current_epoch=epoch)))
    assert replica.me.is_replica


def test_primaries_that_fail_together_are_replaced_one_after_the_other(cluster: InstantCluster) -> None:
    """Their replicas take turns, so that each election has an epoch of its own."""
    nodes = cluster.cluster(7, 1)
    lost, replicas = nodes[:3], nodes[7:10]
    for node in lost:
        cluster.kill(node)
    cluster.until(lambda: all(node.me.is_primary for node in replicas), 2_000)
    epochs = [request.header.current_epoch for node in replicas for request in requests(node)]
    assert len(set(epochs)) == len(epochs) == 3
    by_lost_id = sorted(zip(lost, replicas, strict=True), key=lambda pair: pair[0].id)
    assert [node.me.config_epoch for _, node in by_lost_id] == sorted(epochs)


def test_candidates_that_collide_ask_again_in_new_epochs(cluster: InstantCluster) -> None:
    """Each hears the other's request in its own epoch, and does not wait for its attempt to expire."""
    a, _b, c, replica, _, replica_of_c = cluster.cluster(3, 1)
    die(cluster, a, _b, c, replica_of_c)
    deliver(cluster, replica, c, Fail(c.header(), a.id))
    (request,) = requests(replica)
    rival = replica_of_c.header()._replace(current_epoch=request.header.current_epoch)
    deliver(cluster, replica, replica_of_c, AuthRequest(rival))
    cluster.run(2 * SHARD_DELAY_MS)
    again = requests(replica)[-1]
    assert again.header.current_epoch == request.header.current_epoch + 1
    for voter, epoch in ((_b, request), (c, again)):
        deliver(
            cluster,
            replica,
            voter,
            AuthAck(voter.header()._replace(current_epoch=epoch.header.current_epoch)),
        )
    assert replica.me.is_replica
    deliver(cluster, replica, c, AuthAck(c.header()._replace(current_epoch=request.header.current_epoch)))
    assert replica.me.config_epoch == request.header.current_epoch
