"""ctl.health.plan.findings.placement: what the loss of a host or a zone would cost."""

from itertools import permutations
from typing import Any

from ctl.health.plan.findings import placement
from ctl.inspection import Inspection, NodeFacts
from ctl.membership.plan.create import plan_layout


def in_zones(clusters: Any, **zones: str) -> Inspection:
    facts = {
        clusters.node_id(name): NodeFacts(config={"availability-zone": zone}) for name, zone in zones.items()
    }
    return Inspection(clusters.build(*clusters.three_shards()), facts)


def test_no_finding_without_zones(clusters: Any) -> None:
    assert list(placement.shared_zones(in_zones(clusters))) == []
    assert list(placement.shared_zones(in_zones(clusters, a="", x=""))) == []


def test_a_shard_in_one_zone_would_lose_its_slots(clusters: Any) -> None:
    [found] = placement.shared_zones(in_zones(clusters, a="z1", b="z2", c="z3", x="z1", y="z3", z="z2"))
    assert (found.severity, found.code) == ("warning", "same-zone")
    assert found.explanation == (
        "The loss of that zone (z1) would take down both, and with them slots 0-5460."
    )


def test_a_replica_elsewhere_makes_it_an_info(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[3].host = "10.0.0.1"
    specs.append(clusters.node("w", "10.0.0.9", primary="a"))
    [found] = placement.shared_hosts(Inspection(clusters.build(*specs)))
    assert (found.severity, found.code) == ("info", "same-host")
    assert "10.0.0.9:7006 is elsewhere" in found.explanation


def test_a_zone_with_the_majority_is_reported_with_a_remedy(clusters: Any) -> None:
    found = list(placement.shared_zones(in_zones(clusters, a="z1", b="z1", c="z2", x="z3", y="z3", z="z1")))
    assert [each.code for each in found] == ["majority-in-one-zone"]
    assert found[0].action == "ctl cluster failover 10.0.0.4:7003"


def test_all_in_one_zone_is_an_info(clusters: Any) -> None:
    [found] = placement.shared_zones(in_zones(clusters, **dict.fromkeys("abcxyz", "z1")))
    assert (found.severity, found.code) == ("info", "one-zone")


def test_a_failover_that_only_shifts_the_majority_is_not_advised(clusters: Any) -> None:
    [found] = placement.shared_zones(in_zones(clusters, a="z1", b="z1", c="z2", x="z2", y="z2", z="z1"))
    assert found.action.startswith("Spread the primaries")


def test_two_failovers_are_advised_where_one_would_not_help(clusters: Any) -> None:
    [found] = placement.shared_zones(in_zones(clusters, a="z1", b="z1", c="z2", x="z2", y="z2", z="z3"))
    assert found.action == "ctl cluster failover 10.0.0.6:7005, then ctl cluster failover 10.0.0.4:7003"


def test_what_create_makes_of_three_equal_zones_has_no_finding(clusters: Any) -> None:
    specs = clusters.three_shards()
    for zones in sorted(set(permutations("aabbcc"))):
        for spec, zone in zip(specs, zones, strict=True):
            spec.info["availability_zone"] = zone
        layout = plan_layout(clusters.build(*specs).views, 1)
        made = {
            name: node.info["availability_zone"] for name, node in zip("abcxyz", layout.nodes, strict=True)
        }
        assert (layout.notes, list(placement.shared_zones(in_zones(clusters, **made)))) == ((), []), zones
