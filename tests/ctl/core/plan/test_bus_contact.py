"""What counts as hearing a node: links and answers, as each side says."""

from typing import Any

import pytest

from ctl.core.plan.bus_contact import BusContact


def of(clusters: Any, **edits: Any) -> Any:
    """Two members, and `new`; `old_new` is what `old` says of `new`."""
    edit = {tuple(pair.split("_")): fields for pair, fields in edits.items()}
    old, other, new = (clusters.node(name) for name in ("old", "other", "new"))
    return clusters.build(old, other, new, edit=edit)


@pytest.fixture
def new(clusters: Any) -> str:
    return str(clusters.node_id("new"))


def test_links_and_answers_on_both_sides(clusters: Any, new: str) -> None:
    assert BusContact(new).unmet(of(clusters)) is None


@pytest.mark.parametrize(
    "fields",
    [
        {"link_up": False},
        {"flags": {"fail?"}},
        {"flags": {"fail"}},
        {"ping_sent_ms": 5},
    ],
)
def test_the_new_nodes_view_alone_is_not_enough(clusters: Any, new: str, fields: Any) -> None:
    missing = BusContact(new).unmet(of(clusters, old_new=fields))
    assert missing == "10.0.0.1:7000 has not heard from 10.0.0.1:7002 on the bus"


def test_the_other_nodes_views_alone_are_not_enough(clusters: Any, new: str) -> None:
    missing = BusContact(new).unmet(of(clusters, new_other={"link_up": False}))
    assert missing == "10.0.0.1:7002 has not heard from 10.0.0.1:7001 on the bus"


def test_a_ping_under_way_counts_once_there_was_a_later_answer(clusters: Any, new: str) -> None:
    hearing = BusContact(new)
    assert hearing.unmet(of(clusters, old_new={"ping_sent_ms": 5})) is not None
    assert hearing.unmet(of(clusters, old_new={"ping_sent_ms": 5, "pong_received_ms": 6})) is None


def test_after_a_restart_an_answer_from_before_does_not_count(clusters: Any, new: str) -> None:
    former = of(clusters)
    hearing = BusContact(new, [view for view in former.views if view.myself.node_id != new])
    assert "has not heard from 10.0.0.1:7002" in (hearing.unmet(of(clusters)) or "")
    later = {"pong_received_ms": 9}
    assert hearing.unmet(of(clusters, old_new=later, other_new=later)) is None


def test_links_between_other_nodes_do_not_count(clusters: Any, new: str) -> None:
    assert BusContact(new).unmet(of(clusters, old_other={"link_up": False})) is None
