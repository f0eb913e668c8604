"""Faults at each step of a handover from node 1 to node 2. The simulator's ledger checks every reply."""

from collections.abc import Callable

import pytest

from gossip.admin import SlotAction
from gossip.core import Core
from gossip.records import Move, MoveState, ShardRecord
from gossip.settings import Settings
from gossip.slots import SlotSet
from gossip.testing.durable.cluster import SLOTS, DurableCluster
from gossip.testing.durable.handover import Handover

SLOT = SLOTS[0]
SOURCES, TARGETS, VOTER = (1, 3), (2, 4), 5
RECORD = ShardRecord("a" * 40, 5, 3, "b" * 40, minimum=2).with_copies({"b" * 40: 1})
MOVE = Move(0xFE, MoveState.GIVEN, "c" * 40, 7, SlotSet([1, 2, 9]))


def formed() -> DurableCluster:
    cluster = DurableCluster(1, 5, Settings(node_timeout_ms=500, must_acknowledge=1, may_shrink=True))
    cluster.form(1, witnesses=1, voters=(3, 4, VOTER))
    cluster.recover()
    cluster.client_pause_ms = 30
    return cluster


def move_until(cluster: DurableCluster, state: MoveState) -> None:
    core = cluster.core(1 if state is MoveState.GIVEN else 2)
    Handover(cluster, SLOT, 1, 2, lambda: None)
    assert cluster.advance_until(
        lambda: [each.state for each in core.record.moves] == [state], 500, step_ms=1
    )


def kill_source_and_isolate_target(cluster: DurableCluster) -> None:
    cluster.crash(1)
    cluster.partition([[2]])
    cluster.order(2, "take a greater epoch", Core.keep_slots)


def kill_target(cluster: DurableCluster) -> None:
    cluster.crash(2)


def cut_all_power(cluster: DurableCluster) -> None:
    for number in list(cluster.lives):
        cluster.power_off(number)


@pytest.mark.guarantee
@pytest.mark.parametrize("state", MoveState)
@pytest.mark.parametrize("fault", [kill_source_and_isolate_target, kill_target, cut_all_power])
def test_the_sources_record_decides(fault: Callable[[DurableCluster], None], state: MoveState) -> None:
    cluster = formed()
    move_until(cluster, state)
    fault(cluster)
    cluster.advance(1_200)
    cluster.recover()
    assert cluster.owner(SLOT) in (SOURCES if state is MoveState.EXPECTED else TARGETS)


def test_a_successor_that_never_heard_the_claim_does_not_serve_the_slot() -> None:
    cluster = formed()
    cluster.cut(3, TARGETS)
    move_until(cluster, MoveState.TAKEN)
    cluster.advance(100)
    cluster.order(1, "take a greater epoch", Core.keep_slots)
    cluster.advance(20)
    cluster.crash(1)
    assert cluster.advance_until(lambda: cluster.core(3).state.me.is_primary, 2_000)
    cluster.recover()
    assert cluster.owner(SLOT) in TARGETS


def test_a_given_slot_stays_closed_until_a_lost_target_is_forgotten() -> None:
    cluster = formed()
    voters = [cluster.name_of(number) for number in (1, 3, VOTER)]
    assert cluster.order(1, "name voters", lambda core, now_ms: core.force_voters(voters, now_ms))
    cluster.recover()
    move_until(cluster, MoveState.GIVEN)
    for number in TARGETS:
        cluster.crash(number)
    cluster.advance(1_000)
    assert SLOT in cluster.core(1).closed_slots
    for number in TARGETS:
        cluster.forget(number)
    assert cluster.advance_until(lambda: not cluster.core(1).closed_slots, 200)
    assert SLOT in cluster.core(1).state.me.slots
    assert cluster.lives[1].host.count_keys_in_slot(SLOT)


def test_a_slot_that_comes_back_key_by_key_is_closed_until_the_bar_is_lifted() -> None:
    cluster = formed()
    move_until(cluster, MoveState.TAKEN)
    cluster.recover()
    core, owner = cluster.core(1), cluster.name_of(2)
    assert cluster.order(
        1, "import", lambda _, now_ms: core.set_slot(SLOT, SlotAction.IMPORTING, owner, now_ms)
    )
    assert SLOT in core.closed_slots
    assert cluster.advance_until(lambda: not (core.closed_slots or core.record.barred), 200)


@pytest.mark.parametrize("barred", [SlotSet(), MOVE.slots])
@pytest.mark.parametrize("moves", [(), (MOVE, MOVE._replace(number=1, slots=SlotSet([3])))])
def test_a_record_keeps_its_slots_as_text(barred: SlotSet, moves: tuple[Move, ...]) -> None:
    record = RECORD._replace(barred=barred, moves=moves)
    assert ShardRecord.parse(str(record)) == record


@pytest.mark.parametrize("rest", [";16384", ";5-1", f";;{MOVE};{MOVE}", f";;{MOVE}".replace("given", "lost")])
def test_a_record_with_invalid_slots_is_refused(rest: str) -> None:
    with pytest.raises(ValueError, match=r"slot|MoveState"):
        ShardRecord.parse(f"{RECORD}{rest}")


def test_two_shards_that_grant_each_other_a_slot_do_not_wait_for_each_other() -> None:
    cluster = formed()
    Handover(cluster, SLOT, 1, 2, lambda: None)
    Handover(cluster, SLOTS[-1], 2, 1, lambda: None)
    cluster.advance(500)
    assert sum("grants slot" in line for line in cluster.trace) == 2
    cluster.recover()
