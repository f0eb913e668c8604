"""ctl.targets.plan: the metrics addresses of nodes on other machines."""

from typing import Any

import pytest

from ctl.errors import CtlError
from ctl.inspection import Inspection, NodeFacts
from ctl.targets.plan import metrics_addresses


def inspected(clusters: Any, config: dict[str, str] | None) -> Inspection:
    snapshot = clusters.build(*clusters.three_shards())
    return Inspection(snapshot, {member.node_id: NodeFacts(config=config) for member in snapshot.members})


@pytest.mark.parametrize("bind", ["0.0.0.0", "* -::*"])
def test_a_wildcard_stands_for_the_nodes_address(clusters: Any, bind: str) -> None:
    inspection = inspected(clusters, {"metrics-port": "9121", "metrics-bind": bind})
    assert metrics_addresses(inspection) == sorted((each.host, 9121) for each in inspection.snapshot.members)


def test_metrics_may_be_on_another_network(clusters: Any) -> None:
    inspection = inspected(clusters, {"metrics-port": "9121", "metrics-bind": "127.0.0.1 -fd00::1"})
    assert set(map(str, metrics_addresses(inspection))) == {"[fd00::1]:9121"}


@pytest.mark.parametrize(
    ("config", "problem", "hint"),
    [
        ({"metrics-port": "9121", "metrics-bind": "127.0.0.1 ::1"}, "only on loopback", "Set metrics-bind"),
        ({}, "not a Shoal node", "redis_exporter"),
        (None, "does not show its directives", "+config|get"),
    ],
)
def test_no_node_is_left_out(clusters: Any, config: dict[str, str] | None, problem: str, hint: str) -> None:
    with pytest.raises(CtlError, match=problem) as raised:
        metrics_addresses(inspected(clusters, config))
    assert hint in raised.value.hint
