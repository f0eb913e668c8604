"""Upgrades: what is refused before anything is restarted."""

from typing import Any

import pytest

from ctl.core.plan.steps import PlanError
from ctl.restarts.plan.rolling import FormerUsers, Upgrade, plan_upgrade

SAVED = {"save": "3600 1", "appendonly": "no"}


def planned(clusters: Any, *nodes: str, saves: bool = True, allow_outage: bool = False) -> Upgrade:
    """Of three shards, of which the first has no replica."""
    specs = clusters.three_shards()
    del specs[3]
    snapshot = clusters.build(*specs)
    settings = {m.node_id: SAVED if saves else {"save": "", "appendonly": "no"} for m in snapshot.members}
    return plan_upgrade(snapshot, nodes, settings, allow_outage=allow_outage)


def ports(upgrade: Upgrade) -> list[int]:
    return [member.address.port for member in upgrade.members if member.address]


def test_replicas_come_first(clusters: Any) -> None:
    assert ports(planned(clusters, "7001", "7003")) == [7003, 7001]
    upgrade = planned(clusters, allow_outage=True)
    assert ports(upgrade) == [7003, 7004, 7000, 7001, 7002]
    assert upgrade.risks == ("10.0.0.1:7000 has no replica: its slots are unavailable while it restarts.",)


def test_a_primary_without_a_replica_is_skipped_unless_forced(clusters: Any) -> None:
    with pytest.raises(PlanError, match="unavailable while it restarts") as refused:
        planned(clusters)
    assert "--allow-outage" in refused.value.hint


def test_a_node_with_the_only_copy_of_data_is_not_restarted(clusters: Any) -> None:
    with pytest.raises(PlanError, match="a restart would lose its data"):
        planned(clusters, saves=False, allow_outage=True)


def test_save_points_do_not_count_if_the_node_exits_without_saving(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards()[:3])
    settings = {m.node_id: SAVED | {"shutdown-on-sigterm": "nosave now"} for m in snapshot.members}
    with pytest.raises(PlanError, match="a restart would lose its latest writes"):
        plan_upgrade(snapshot, (), settings, allow_outage=True)


def test_an_unhealthy_cluster_is_not_upgraded(clusters: Any) -> None:
    with pytest.raises(PlanError, match="not all slots are served"):
        plan_upgrade(clusters.build(*clusters.three_shards()[1:3]), (), {}, allow_outage=True)


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([{}, {}], {}),
        ([{"app": "on"}, {}], {"app": "on"}),
        ([{"app": "on"}, {"app": "off"}], {"app": "on"}),
        ([{"app": "off"}, {"app": "off"}], {"app": "off"}),
        ([], {"app": "on"}),
    ],
)
def test_a_resumed_restart_follows_only_what_all_other_nodes_agree_on(others, expected) -> None:
    assert FormerUsers("run", {"app": "on"}, {"app": "on"}).updated(others) == expected
