"""ctl.health.plan.findings.nodes: what check says of nodes, beside what test_check holds."""

from typing import Any

from ctl.health.plan.findings import nodes
from ctl.inspection import Inspection


def test_a_handshake_is_reported(clusters: Any) -> None:
    edit = {("a", "z"): {"flags": {"handshake"}}}
    [found] = nodes.handshakes(Inspection(clusters.build(*clusters.three_shards(), edit=edit)))
    assert (found.severity, found.text) == ("info", "10.0.0.1:7000 is in a handshake with 10.0.0.6:7005")


def test_a_node_without_an_address_is_an_error_and_can_be_forgotten(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[5].answers = False
    edit = {(viewer, "z"): {"address": None, "flags": {"noaddr"}} for viewer in "abcxy"}
    [found] = nodes.failed_nodes(Inspection(clusters.build(*specs, edit=edit)))
    assert found.code == "no-address"
    assert f"--forget {clusters.node_id('z')[:8]}" in found.action


def test_a_failed_primary_without_replicas_may_be_forgotten_with_its_slots(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].answers = specs[3].answers = False
    edit = {(viewer, "a"): {"flags": {"fail"}} for viewer in "bcyz"}
    found = next(f for f in nodes.failed_nodes(Inspection(clusters.build(*specs, edit=edit))))
    assert "--forget 10.0.0.1:7000 --cover-uncovered" in found.action


def test_nodes_that_refuse_commands_are_one_finding(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info["cluster_state"] = specs[1].info["cluster_state"] = "fail"
    specs[2].info["loading"] = "1"
    first, second = nodes.states(Inspection(clusters.build(*specs)))
    assert first.text == "10.0.0.1:7000, 10.0.0.2:7001 say cluster_state:fail"
    assert second.code == "loading"


def test_a_member_that_answers_and_whose_address_a_node_lacks_has_moved(clusters: Any) -> None:
    """So `fix` introduces the two, also when the member does not know its own address."""
    gone = {"address": None, "flags": {"noaddr"}, "link_up": False}
    snapshot = clusters.build(
        *clusters.three_shards(), edit={("a", "z"): gone, ("z", "z"): {"address": None}}
    )
    assert [member.node_id for member in nodes.moved(snapshot, snapshot.views[0])] == [clusters.node_id("z")]


def test_valkey_beside_redis_8_is_an_error(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info["redis_version"] = "8.8.0"
    assert not [*nodes.clashing_servers(Inspection(clusters.build(*specs)))]
    specs[4].info |= {"server_name": "valkey", "valkey_version": "9.1.0"}
    [found] = nodes.clashing_servers(Inspection(clusters.build(*specs)))
    assert (found.severity, found.text) == ("error", "redis 8.8.0 and valkey 9.1.0 are in one cluster")
    assert found.nodes == (clusters.node_id("a"), clusters.node_id("y"))
