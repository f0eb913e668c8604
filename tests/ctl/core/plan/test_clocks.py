"""ctl.core.plan.clocks: only a certain lead of the node that takes keys counts."""

from dataclasses import replace
from typing import Any

import pytest

from ctl.core.plan.clocks import skew, takeover_risk
from ctl.core.plan.steps import PlanError
from ctl.drill.plan.redundancy import require_expendable
from ctl.snapshot import ClockOffset, ClusterSnapshot


@pytest.mark.parametrize(
    ("time_s", "answered_s", "by_ms"),
    [(11, 0, 11_000), (10, 0, None), (-3600, 0, None), (60, 60, None), (60, 20, 40_000), (None, 0, None)],
)
def test_a_slow_reply_is_no_lead(
    clusters: Any, time_s: int | None, answered_s: int, by_ms: int | None
) -> None:
    info = {} if time_s is None else {"server_time_usec": str((10_000 + time_s) * 10**6)}
    offsets = ClockOffset.of(info, 10**7, 10**7 + 1000 * answered_s), ClockOffset(0, 0)
    taker, giver = (
        replace(member, view=replace(member.view, clock=offset))
        for member, offset in zip(clusters.build(*clusters.three_shards()).members, offsets, strict=False)
    )
    found = skew([taker], [giver])
    assert (found and found.by_ms) == by_ms


def with_lead(snapshot: ClusterSnapshot, node: str) -> ClusterSnapshot:
    leads_ms = (3_600_000 * (view.myself.node_id == node) for view in snapshot.views)
    views = (replace(v, clock=ClockOffset(ms, ms)) for v, ms in zip(snapshot.views, leads_ms, strict=True))
    return replace(snapshot, views=tuple(views))


def test_the_replica_of_a_dead_primary_is_compared_with_the_other_nodes(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].answers = False
    snapshot = with_lead(clusters.build(*specs), clusters.node_id("x"))
    primary = snapshot.member(clusters.node_id("a"))
    assert primary is not None
    assert "would expire keys early" in takeover_risk(
        snapshot, snapshot.replicas_of(primary.node_id), primary
    )


def test_a_primary_is_not_destroyed_if_its_replica_is_ahead(clusters: Any) -> None:
    snapshot = with_lead(clusters.build(*clusters.three_shards()), clusters.node_id("x"))
    primary, replica, *_ = snapshot.members
    require_expendable(snapshot, replica)
    with pytest.raises(PlanError, match="would expire early"):
        require_expendable(snapshot, primary)
