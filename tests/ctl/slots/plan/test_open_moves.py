"""ctl.slots.plan.open_moves"""

from typing import Any

import pytest

from ctl.changes.plan.change import Move
from ctl.core.plan.steps import PlanError
from ctl.slots.plan.open_moves import plan_leftover
from gossip.slots import SlotSet


def test_nothing_is_open(clusters: Any) -> None:
    assert plan_leftover(clusters.build(*clusters.three_shards())) is None


def test_either_end_of_an_open_slot_identifies_both(clusters: Any) -> None:
    a, b, c = map(clusters.node_id, "abc")
    edit = {
        ("a", "a"): {"migrating": {5: b, 6: b}},
        ("b", "b"): {"importing": {5: a}},
        ("c", "c"): {"importing": {7: a}},
    }
    change = plan_leftover(clusters.build(*clusters.three_shards(), edit=edit))
    assert change is not None
    assert change.steps == (Move(a, b, SlotSet([5, 6])), Move(a, c, SlotSet([7])))


def test_one_open_slot_is_singular(clusters: Any) -> None:
    edit = {("a", "a"): {"migrating": {5: clusters.node_id("b")}}}
    change = plan_leftover(clusters.build(*clusters.three_shards(), edit=edit))
    assert change is not None
    assert change.title == "finish 1 open slot"


def test_a_slot_open_on_three_nodes_is_left_to_fix(clusters: Any) -> None:
    a, b = clusters.node_id("a"), clusters.node_id("b")
    edit = {("a", "a"): {"migrating": {5: b}}, ("c", "c"): {"importing": {5: a}}}
    with pytest.raises(PlanError, match="slot 5 is open between more than two") as caught:
        plan_leftover(clusters.build(*clusters.three_shards(), edit=edit))
    assert "fix" in caught.value.hint
