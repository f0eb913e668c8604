"""ctl.settings.plan"""

from typing import Any

import pytest

from ctl.core.plan.steps import PlanError
from ctl.settings.plan import memory_risks, pairs_of, plan_set_config


def cluster_with_files(clusters: Any, count: int = 3) -> Any:
    specs = clusters.three_shards()
    for spec in specs[:count]:
        spec.info["config_file"] = "/etc/node.conf"
    return clusters.build(*specs[:3])


def current(snapshot: Any, value: str = "0") -> dict[str, dict[str, str]]:
    return {member.node_id: {"maxmemory": value} for member in snapshot.members}


def test_pairs() -> None:
    assert pairs_of(["A", "1", "b", ""]) == {"a": "1", "b": ""}
    for args in (["a"], ["a", "1", "A", "2"]):
        with pytest.raises(PlanError):
            pairs_of(args)


@pytest.mark.parametrize(
    ("maxmemory", "info", "risk"),
    [
        ("4%", {}, "will evict"),
        ("6%", {}, ""),
        ("6%", {"container_memory_limit": "500"}, "will evict"),
        ("60", {}, ""),
        ("60", {"loading": "1"}, "may evict"),
        ("0", {"loading": "1"}, ""),
        ("60", {"loading": "1", "maxmemory": "55"}, ""),
    ],
)
def test_the_risk_of_a_new_limit(clusters: Any, maxmemory: str, info: dict[str, str], risk: str) -> None:
    specs = clusters.three_shards()
    specs[0].info.update(info, used_memory="50", total_system_memory="1000", maxmemory_policy="allkeys-lru")
    risks = memory_risks(clusters.build(*specs[:3]), {"maxmemory": maxmemory})
    assert [risk in each for each in risks] == [True] * bool(risk)


@pytest.mark.parametrize(("policy", "risks"), [("allkeys-lru", 1), ("volatile-ttl", 0)])
def test_a_policy_that_takes_other_keys_is_a_risk(clusters: Any, policy: str, risks: int) -> None:
    specs = clusters.three_shards()
    specs[0].info.update(used_memory="50", maxmemory="40", maxmemory_policy="volatile-lru")
    assert len(memory_risks(clusters.build(*specs[:3]), {"maxmemory-policy": policy})) == risks


def test_previous_values_are_recorded(clusters: Any) -> None:
    snapshot = cluster_with_files(clusters)
    [step] = plan_set_config(snapshot, {"maxmemory": "9"}, current(snapshot), rewrite=True)
    assert step.before == current(snapshot)


def test_nothing_is_to_do_when_all_have_it(clusters: Any) -> None:
    snapshot = cluster_with_files(clusters)
    assert plan_set_config(snapshot, {"maxmemory": "9"}, current(snapshot, "9"), rewrite=False) == ()


def test_all_nodes_or_none(clusters: Any) -> None:
    snapshot = cluster_with_files(clusters)
    known = current(snapshot)
    known[snapshot.members[1].node_id] = {}
    with pytest.raises(PlanError, match=r"10.0.0.2:7001 has no directive maxmemory"):
        plan_set_config(snapshot, {"maxmemory": "9"}, known, rewrite=True)
    without = cluster_with_files(clusters, 2)
    with pytest.raises(PlanError, match=r"10.0.0.3:7002 was started without a config file"):
        plan_set_config(without, {"maxmemory": "9"}, current(without), rewrite=True)
    specs = clusters.three_shards()
    specs[4].answers = False
    silent = clusters.build(*specs)
    with pytest.raises(PlanError, match=r"10.0.0.5:7004 does not answer"):
        plan_set_config(silent, {"maxmemory": "9"}, current(silent), rewrite=False)
