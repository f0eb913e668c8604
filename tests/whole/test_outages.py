"""An event excuses errors and delays only where it strikes, and only for a time that fits it."""

import os
import time
from pathlib import Path

import pytest

from gossip.slots import SlotSet
from waiting import wait_until
from whole_cluster.load import STEPS, LoadMeter
from whole_cluster.outages import Cause, Layout, Outage, Outages, ShardLayout, Symptom

pytestmark = pytest.mark.quick

PRIMARY, REPLICA, THIRD, OTHER_PRIMARY, OTHER_REPLICA, OTHER_THIRD = NODES = range(6)
STRUCK_SLOT, OTHER_SLOT = 0, 1
BEGIN_S, END_S, NODE_TIMEOUT_S = 100, 130, 3
CACHE = {"minimum_copies": 0, "is_cache": True}


def fault(*nodes: int, cause: Cause = Cause.EXIT, shard: int = 0) -> Outage:
    return Outage(cause, frozenset(nodes), shard, begin_s=BEGIN_S, struck_s=BEGIN_S, end_s=END_S)


def error(at_s: float, slot: int | None = STRUCK_SLOT, node: int = OTHER_PRIMARY) -> Symptom:
    return Symptom("CLUSTERDOWN", True, slot, frozenset({node}), at_s, at_s)


def delay(begin_s: float, end_s: float, slot: int = STRUCK_SLOT) -> Symptom:
    return Symptom("slow", False, slot, frozenset({OTHER_PRIMARY}), begin_s, end_s)


def is_excused(
    symptom: Symptom, *causes: Outage, allowance_s: float = 0, minimum_copies: int = 2, **settings: bool
) -> bool:
    """In two shards of three nodes, with five voters."""
    shards = [
        ShardLayout(PRIMARY, frozenset(NODES[:3]), SlotSet([STRUCK_SLOT]), minimum_copies),
        ShardLayout(OTHER_PRIMARY, frozenset(NODES[3:]), SlotSet([OTHER_SLOT]), minimum_copies),
    ]
    outages = Outages(Layout(frozenset(NODES), shards, [frozenset(NODES[:5])], NODE_TIMEOUT_S, **settings))
    outages.all, outages.symptoms = list(causes), [symptom]
    return not outages.symptoms_outside(allowance_s)


@pytest.mark.parametrize("cause", Cause)
def test_another_shard_has_no_excuse(cause: Cause) -> None:
    outage = fault(PRIMARY, cause=cause)
    assert is_excused(error(BEGIN_S + 0.5), outage)
    assert is_excused(error(BEGIN_S + 0.5, slot=None), outage)
    assert is_excused(error(BEGIN_S + 0.5, OTHER_SLOT, node=PRIMARY), outage)
    assert not is_excused(error(BEGIN_S + 0.5, OTHER_SLOT), outage, allowance_s=100)
    assert not is_excused(delay(BEGIN_S, BEGIN_S + 1.1, OTHER_SLOT), outage)
    assert not is_excused(error(BEGIN_S - 0.1), outage, allowance_s=100)


@pytest.mark.parametrize(
    ("outages", "settings", "slot", "until_s"),
    [
        pytest.param([fault(PRIMARY)], {}, STRUCK_SLOT, BEGIN_S + 1, id="a killed primary"),
        pytest.param([fault(REPLICA)], {}, STRUCK_SLOT, BEGIN_S + 1, id="a killed replica"),
        pytest.param([fault(PRIMARY, cause=Cause.SILENCE)], {}, STRUCK_SLOT, BEGIN_S + 4, id="a hang"),
        pytest.param([fault(REPLICA)], {"minimum_copies": 3}, STRUCK_SLOT, END_S + 2, id="no spare copy"),
        pytest.param([fault(PRIMARY, REPLICA)], {"minimum_copies": 1}, STRUCK_SLOT, BEGIN_S + 1, id="alone"),
        pytest.param([fault(PRIMARY), fault(REPLICA)], {}, STRUCK_SLOT, END_S + 4, id="two faults"),
        pytest.param([fault(PRIMARY)], CACHE, STRUCK_SLOT, END_S + 8, id="a cache"),
        pytest.param([fault(PRIMARY, REPLICA, THIRD)], {}, OTHER_SLOT, END_S + 4, id="no majority"),
        pytest.param(
            [fault(PRIMARY)],
            {"needs_full_coverage": True, "minimum_copies": 3},
            OTHER_SLOT,
            BEGIN_S + 1,
            id="full coverage",
        ),
    ],
)
@pytest.mark.parametrize("allowance_s", [0, 0.5])
def test_an_excuse_ends(
    outages: list[Outage], settings: dict, slot: int, until_s: float, allowance_s: float
) -> None:
    for late_s in (-0.1, 0.1):
        end_s = until_s + allowance_s + late_s
        for symptom in (error(end_s, slot), delay(BEGIN_S - 0.5, end_s, slot)):
            assert is_excused(symptom, *outages, allowance_s=allowance_s, **settings) == (late_s < 0)


def test_a_replica_that_no_write_needs_excuses_only_its_own_clients() -> None:
    settings = CACHE | {"needs_full_coverage": True}
    assert is_excused(error(END_S, node=REPLICA), fault(REPLICA), **settings)
    assert not is_excused(error(BEGIN_S), fault(REPLICA), **settings)


def test_a_request_that_was_late_before_the_fault_has_no_excuse() -> None:
    assert not is_excused(delay(BEGIN_S - 2, BEGIN_S + 0.5), fault(PRIMARY))


def test_the_allowance_grows_with_the_longest_stall(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stalls_s = []
    monotonic = time.monotonic
    monkeypatch.setattr(os, "fsync", lambda _: stalls_s or stalls_s.append(5))
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + sum(stalls_s))
    with LoadMeter(tmp_path) as load:
        wait_until(lambda: stalls_s, "the meter syncs")
    assert load.allowance_s > STEPS * 4.9
