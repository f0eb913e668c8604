"""Slots that change hands at one go, and what a majority knows of it."""

import pytest

from gossip.admin import SlotAction
from gossip.effects import Persist, Send, SlotsLost
from gossip.slots import SlotSet
from gossip.testing.instant import SETTINGS, InstantCluster, Resident

SLOTS = SlotSet.from_ranges([(0, 99)])


def take(cluster: InstantCluster, node: Resident) -> None:
    cluster.order(node, node.core.take_slots, SLOTS, 0)


def confirmed(cluster: InstantCluster, node: Resident) -> list[bool]:
    """Asks a majority; the list has an entry once it has answered."""
    answers: list[bool] = []
    node.core.ask_majority(lambda: answers.append(True), cluster.now_ms)
    cluster.carry_out(node)
    return answers


def test_the_claim_is_persisted_before_it_is_announced(cluster: InstantCluster) -> None:
    _, b, _ = cluster.cluster(3)
    take(cluster, b)
    batch = next(batch for batch in reversed(b.batches) if any(isinstance(each, Persist) for each in batch))
    kinds = [type(each) for each in batch]
    assert Persist(fsync=True) in batch
    assert kinds.index(Persist) < kinds.index(Send)


def test_all_nodes_accept_the_new_owner_and_the_old_one_releases_the_slots(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    before = a.me.slots
    take(cluster, b)
    cluster.until(
        lambda: SLOTS - a.sees(b).slots == SlotSet() and SLOTS - c.sees(b).slots == SlotSet(), 1_000
    )
    assert a.me.slots == before - SLOTS
    assert a.effects(SlotsLost) == [SlotsLost(SLOTS)]
    for node in (a, b, c):
        node.core.state.check()


def test_the_claim_is_greater_than_every_other(cluster: InstantCluster) -> None:
    a, b, c = cluster.cluster(3)
    take(cluster, a)
    take(cluster, b)
    assert b.me.config_epoch > max(b.sees(a).config_epoch, b.sees(c).config_epoch)


def test_the_claim_is_greater_than_the_grant_says(cluster: InstantCluster) -> None:
    """The source's stamp may be newer than what the target has heard of."""
    _, b, _ = cluster.cluster(3)
    cluster.order(b, b.core.take_slots, SLOTS, 77)
    assert b.me.config_epoch == b.core.state.current_epoch == 78


def test_a_source_keeps_its_config_epoch_until_a_grant_is_resolved(cluster: InstantCluster) -> None:
    """A stamp is for all slots of a node: a new one would claim back those it has granted."""
    a, b, c = cluster.cluster(3)
    a.core.hold_epoch(SLOTS)
    before = a.me.config_epoch
    cluster.order(a, a.core.bump_epoch)
    assert a.me.config_epoch == before
    take(cluster, b)
    cluster.until(lambda: not a.me.slots & SLOTS, 1_000)
    a.core.hold_epoch(SlotSet())
    cluster.order(a, a.core.bump_epoch)
    assert a.me.config_epoch > b.me.config_epoch
    cluster.run(1_000)
    assert SLOTS - c.sees(b).slots == SlotSet()


def test_a_source_that_comes_back_learns_who_has_its_slots(cluster: InstantCluster) -> None:
    """It was killed right after the target took over: an UPDATE or a claim informs it before it serves."""
    a, b, _ = cluster.cluster(3)
    cluster.cut((a, b))
    take(cluster, b)
    cluster.run(50)
    cluster.kill(a)
    cluster.run(200)
    a = cluster.restart(a)
    cluster.until(lambda: a.core.ok, 20_000)
    assert not a.me.slots & SLOTS


def test_a_majority_answers_when_there_is_one(cluster: InstantCluster) -> None:
    _, b, _ = cluster.cluster(3)
    take(cluster, b)
    answers = confirmed(cluster, b)
    assert answers == []
    cluster.until(lambda: bool(answers), 1_000)
    cluster.run(1_000)
    assert answers == [True]


def test_alone_behind_a_partition_nobody_answers(cluster: InstantCluster) -> None:
    _, b, _ = cluster.cluster(3)
    cluster.isolate(b)
    take(cluster, b)
    answers = confirmed(cluster, b)
    cluster.run(SETTINGS.node_timeout_ms * 3)
    assert answers == []
    cluster.heal()
    cluster.until(lambda: bool(answers), 20_000)


def test_an_answer_to_an_earlier_ping_does_not_count(cluster: InstantCluster) -> None:
    """Its sender had not seen our claim."""
    a, b, c = cluster.cluster(3)
    for other in (a, c):
        b.core._parts.outgoing.ping(b.sees(other).link)
    cluster.carry_out(b)
    answers = confirmed(cluster, b)
    handover = b.core._parts.handover
    question = handover._questions[0]
    assert sorted(question.due.values()) == [1, 1]
    cluster.until(lambda: bool(answers), 1_000)
    assert max(question.answers.values()) == 2


def test_a_claim_made_alone_is_outdated_when_the_source_has_gone_on(cluster: InstantCluster) -> None:
    """The target took the slots with nobody hearing of it; the source renewed its claim after asking; when
    the target is back, the slots stay where they are.
    """
    a, b, c = cluster.cluster(3)
    cluster.isolate(b)
    take(cluster, b)
    answers = confirmed(cluster, a)
    cluster.until(lambda: bool(answers), 1_000)
    cluster.order(a, a.core.keep_slots)
    cluster.run(100)
    cluster.heal()
    cluster.until(lambda: not b.me.slots & SLOTS, 20_000)
    for node in (a, c):
        assert node.core.state.owner(0) is (a.me if node is a else node.sees(a))


def test_a_forgotten_question_is_not_answered(cluster: InstantCluster) -> None:
    _, b, _ = cluster.cluster(3)
    answers: list[bool] = []
    question = b.core.ask_majority(lambda: answers.append(True), cluster.now_ms)
    b.core.forget_question(question, cluster.now_ms)
    cluster.carry_out(b)
    cluster.run(1_000)
    assert answers == []


@pytest.mark.parametrize("way_back", ["key by key", "atomically"])
def test_a_late_confirmation_does_not_defend_a_slot_on_its_way_back(
    cluster: InstantCluster, way_back: str
) -> None:
    a, b, c = cluster.cluster(3)
    slot, source, target = SlotSet([0]), b.me.node_id, a.me.node_id
    take(cluster, b)
    cluster.until(lambda: not a.me.slots & SLOTS, 1_000)
    if way_back == "key by key":
        cluster.order(b, b.core.set_slot, 0, SlotAction.MIGRATING, target)
    else:
        cluster.order(b, b.core.slots_begin_to_leave, slot, target)
    cluster.order(b, b.core.insist_on, SLOTS, target)
    assert b.core.state.taken == {b.sees(a): SLOTS - slot}
    cluster.order(a, a.core.take_slots, slot, b.me.config_epoch)
    cluster.order(a, a.core.insist_on, slot, source)
    cluster.until(lambda: all(0 in node.sees(a).slots for node in (b, c)), 1_000)


def test_slots_stay_covered_if_their_source_is_heard_to_step_down_first(cluster: InstantCluster) -> None:
    source, target, third = cluster.cluster(3)
    cluster.cut((target, third))
    cluster.order(target, target.core.take_slots, source.me.slots, 0)
    cluster.until(lambda: third.sees(source).is_replica, 1_000)
    assert third.sees(target).slots == target.me.slots
    assert third.core.ok
