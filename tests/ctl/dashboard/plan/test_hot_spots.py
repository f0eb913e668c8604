"""ctl.dashboard.plan.hot_spots: where load and memory are."""

from typing import Any

from ctl.dashboard.plan.hot_spots import SLOW_LISTED, busiest_slots, slow_log
from ctl.doctor.plan.facts import Examination, NodeVitals, SlowCommand
from ctl.hot_keys.plan import CostlyKey, costliest
from ctl.inspection import Inspection, NodeFacts


def examination(clusters: Any) -> Examination:
    snapshot = clusters.build(*clusters.three_shards())
    a = clusters.node_id("a")
    inspection = Inspection(snapshot, {a: NodeFacts(slot_keys={1: 5, 2: 50})})
    return Examination(inspection)


def test_slots_are_ranked_by_cpu_time_where_it_is_counted(clusters: Any) -> None:
    before = {1: {"cpu-usec": 1000}, 2: {"cpu-usec": 9000}, 6000: {"cpu-usec": 7}}
    now = {1: {"cpu-usec": 201_000}, 2: {"cpu-usec": 9000}, 6000: {"cpu-usec": 7}}
    found = busiest_slots(examination(clusters), before, now, 2.0)
    assert [(each.slot, each.keys, each.cpu_percent) for each in found] == [(1, 5, 10.0), (2, 50, 0.0)]


def test_elsewhere_by_keys(clusters: Any) -> None:
    found = busiest_slots(examination(clusters), {}, {}, 2.0)
    assert [(each.slot, each.cpu_percent) for each in found] == [(2, None), (1, None)]


def test_the_slow_log_has_the_latest_entries_of_all_nodes(clusters: Any) -> None:
    vitals = {
        clusters.node_id("a"): NodeVitals(slow=tuple(SlowCommand("KEYS", 1, 2 * n) for n in range(128))),
        clusters.node_id("b"): NodeVitals(slow=(SlowCommand("SORT", 1, 1),)),
    }
    found = slow_log(Examination(examination(clusters).inspection, vitals))
    assert [entry.name for _, entry in found[:3]] == ["KEYS", "SORT", "KEYS"]
    assert found[1][0].node_id == clusters.node_id("b")
    assert len(found) == SLOW_LISTED


def test_keys_of_all_nodes_by_what_they_cost() -> None:
    a = (CostlyKey("a", b"busy", 40.0, 10.0), CostlyKey("a", b"long", None, 9e6))
    b = (CostlyKey("b", b"idle", 0.1, None), CostlyKey("b", b"busier", 50.0, 5.0))
    tracked = {"a": a, "b": b}
    assert [key.name for key in costliest(tracked, 3)] == [b"busier", b"busy", b"idle"]
    assert [key.name for key in costliest(tracked, 2, by_traffic=True)] == [b"long", b"busy"]
