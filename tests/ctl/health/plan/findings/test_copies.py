"""ctl.health.plan.findings.copies: both sides report copied nodes."""

from typing import Any

from ctl.health.plan.check import check


def test_a_copy_is_an_error_and_suppresses_other_findings(clusters: Any) -> None:
    info = {"cluster_copy_of": "10.0.0.9:7000", "cluster_state": "fail"}
    found = check(clusters.build(clusters.node("a", slots="0-5460", info=info)))
    assert [(each.severity, each.code) for each in found] == [("error", "copy")]
    assert found[0].text == "10.0.0.1:7000 is a copy of 10.0.0.9:7000, and refuses all clients"


def test_a_cluster_reports_the_copies_that_it_refused(clusters: Any) -> None:
    specs = clusters.three_shards()
    for number, spec in enumerate(specs[1:]):
        spec.info[f"cluster_refused_copy{number}"] = (
            f"id={clusters.node_id('a')},ip=10.0.0.9,port=7000,seconds_ago=5"
        )
    (found,) = check(clusters.build(*specs))
    assert (found.severity, found.code) == ("info", "refused-copies")
    assert found.text.endswith("live nodes were refused in the last hour: 10.0.0.9:7000 (of 10.0.0.1:7000)")
