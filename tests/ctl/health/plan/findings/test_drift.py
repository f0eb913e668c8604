"""ctl.health.plan.findings.drift: what should be the same on all nodes."""

from typing import Any

import pytest

from ctl.health.plan.findings import drift
from ctl.inspection import Inspection, NodeFacts


def configured(clusters: Any, **configs: dict[str, str]) -> Inspection:
    facts = {clusters.node_id(name): NodeFacts(config=config) for name, config in configs.items()}
    return Inspection(clusters.build(*clusters.three_shards()), facts)


def test_a_directive_that_matters_is_a_warning_with_both_values(clusters: Any) -> None:
    same = {"maxmemory": "0", "hz": "10"}
    inspection = configured(clusters, a=same, b=same, c={"maxmemory": "100", "hz": "20"})
    memory, hz = sorted(drift.config_drift(inspection), key=lambda found: found.severity, reverse=True)
    assert (memory.severity, memory.text) == (
        "warning",
        "maxmemory is 0 on most nodes, but 100 on 10.0.0.3:7002",
    )
    assert memory.nodes == (clusters.node_id("c"),)
    assert (hz.severity, hz.action) == ("info", "ctl cluster set-config hz VALUE")


@pytest.mark.parametrize(
    "directive",
    ["port", "dir", "bind", "cluster-announce-ip", "replica-announce-port", "pidfile", "metrics-port"],
)
def test_a_nodes_own_directives_may_differ(clusters: Any, directive: str) -> None:
    assert list(drift.config_drift(configured(clusters, a={directive: "1"}, b={directive: "2"}))) == []


@pytest.mark.parametrize("directive", ["cluster-node-timeout", "cluster-machine-timeout"])
def test_unequal_timeouts_allow_two_primaries(clusters: Any, directive: str) -> None:
    usual, older = {directive: "1500"}, {"hz": "10"}
    assert list(drift.config_drift(configured(clusters, a=older, b=usual, c=usual))) == []
    [found] = drift.config_drift(configured(clusters, a=older, b=usual, c=usual, x={directive: "8000"}))
    assert (found.severity, found.nodes) == ("warning", (clusters.node_id("x"),))
    assert "serves beside its successor" in found.explanation


def test_without_a_majority_every_node_is_named(clusters: Any) -> None:
    [found] = drift.config_drift(configured(clusters, a={"hz": "1"}, b={"hz": "2"}, c={"hz": "3"}))
    assert "most nodes" not in found.text
    assert all(f"{nth} on 10.0.0.{nth}:" in found.text for nth in (1, 2, 3))


def test_passwords_are_never_shown(clusters: Any) -> None:
    secrets = [{"requirepass": "hunter1"}, {"requirepass": "hunter1"}, {"requirepass": "hunter2"}]
    [found] = drift.config_drift(configured(clusters, **dict(zip("abc", secrets, strict=True))))
    assert "hunter" not in repr(found)
    assert "requirepass differs on 10.0.0.3:7002" in found.text


def test_a_directive_alias_is_not_reported_twice(clusters: Any) -> None:
    one = {"cluster-slave-no-failover": "no", "cluster-replica-no-failover": "no"}
    other = dict.fromkeys(one, "yes")
    found = list(drift.config_drift(configured(clusters, a=one, b=one, c=other)))
    assert [each.text.split()[0] for each in found] == ["cluster-replica-no-failover"]


def test_servers_of_other_versions_are_not_compared(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[2].info = {"server_name": "shoal", "shoal_version": "0.1.0"}
    facts = {clusters.node_id(name): NodeFacts(config={"hz": str(ord(name))}) for name in "ac"}
    assert list(drift.config_drift(Inspection(clusters.build(*specs), facts))) == []


def test_missing_or_differing_functions_and_users(clusters: Any) -> None:
    facts = {
        clusters.node_id("a"): NodeFacts(functions={"lib": "1"}, users={"default": "1", "bob": "x"}),
        clusters.node_id("b"): NodeFacts(functions={"lib": "1"}, users={"default": "1"}),
        clusters.node_id("c"): NodeFacts(functions={"lib": "2"}, users={"default": "1"}),
        clusters.node_id("x"): NodeFacts(),
    }
    inspection = Inspection(clusters.build(*clusters.three_shards()), facts)
    [library] = drift.function_drift(inspection)
    assert library.text == "function library lib differs on 10.0.0.3:7002 from most nodes"
    [user] = drift.user_drift(inspection)
    assert user.text == "ACL user bob is missing on 10.0.0.2:7001, 10.0.0.3:7002"


def test_nodes_that_do_not_know_a_command_are_no_finding(clusters: Any) -> None:
    inspection = Inspection(
        clusters.build(*clusters.three_shards()), {clusters.node_id("a"): NodeFacts(functions={"lib": "1"})}
    )
    assert list(drift.function_drift(inspection)) == []
