"""What ctl makes of the records of durable shards."""

import pytest

from ctl.explain.plan.node import explain_node
from ctl.inspection import Inspection
from ctl.plan.check import check
from ctl.plan.durable import CONFIRMED, POLICY, inherited_directives
from ctl.plan.failover import plan_failover, possible_loss
from ctl.plan.records import after_setting, after_upgrade

NOT_IN_SYNC = "This node is not in sync, so it may lack confirmed writes."


def three_shards(clusters, **info):
    specs = clusters.three_shards()
    for spec in specs:
        spec.info = {"cluster_voters_version": "0", **info}
    return clusters.build(*specs)


def shard(clusters, *nodes):
    """A primary and its replicas, each as whether it is in sync and its position; None if it is dead."""
    names = "pqr"
    voters = {"cluster_voters_version": "1", "cluster_voters": ",".join(map(clusters.node_id, names))}
    specs = [clusters.node("p", slots="0-16383"), *(clusters.node(name, primary="p") for name in "qr")]
    for spec, node in zip(specs, nodes, strict=True):
        spec.answers = node is not None
        if node:
            spec.info = voters | {
                "cluster_shard_record": "active",
                "shard_is_in_sync": str(int(node[0])),
                "shard_position": node[1],
                "election_wait_reason": "" if node[0] else NOT_IN_SYNC,
            }
    return clusters.build(*specs, edit={(name, "p"): {"flags": {"fail"}} for name in "qr" if not nodes[0]})


def test_check_warns_while_records_are_missing(clusters):
    findings = check(Inspection(three_shards(clusters, cluster_shard_record="missing")))
    [found] = [each for each in findings if each.code == "no-record"]
    assert (found.severity, len(found.nodes), found.action) == ("warning", 3, "ctl cluster voters --auto")


@pytest.mark.parametrize(
    ("state", "settings", "names_voters"),
    [
        ("off", {CONFIRMED: "1", POLICY: "refuse"}, True),
        ("off", {CONFIRMED: "1", POLICY: "degrade"}, False),
        ("off", {CONFIRMED: "0", POLICY: "shrink"}, False),
        ("", {CONFIRMED: "1", POLICY: "refuse"}, False),
    ],
)
def test_turning_the_mode_on_names_voters(clusters, state, settings, names_voters):
    assert bool(after_setting(three_shards(clusters, cluster_shard_record=state), settings)) == names_voters


def test_the_upgrade_of_the_last_old_node_names_voters(clusters):
    old = three_shards(clusters, confirmation_state="ok")
    [step] = after_upgrade(old, old.members, "shoal 0.11.0")
    assert len(step.voters) == 5
    assert not after_upgrade(old, old.members[1:], "shoal 0.11.0")
    assert not after_upgrade(old, old.members, "shoal 0.10.0")
    ordinary = three_shards(clusters)
    assert not after_upgrade(ordinary, ordinary.members, "shoal 0.11.0")


def test_a_joining_node_gets_the_durable_directives_and_keeps_stricter_ones():
    members = [{CONFIRMED: "1", POLICY: "refuse", "appendonly": "yes", "appendfsync": "everysec"}]
    own = {CONFIRMED: "0", POLICY: "refuse", "appendonly": "no", "appendfsync": "always"}
    assert inherited_directives(members, own) == {CONFIRMED: "1", "appendonly": "yes"}
    assert not inherited_directives([own], members[0])
    assert not inherited_directives(members, {"appendonly": "no"})  # another server


def test_force_picks_the_most_data_and_says_what_may_be_lost(clusters):
    snapshot = shard(clusters, None, (False, "4/9000"), (False, "5/20"))
    assert plan_failover(snapshot, "7000", "force").replica.name == "10.0.0.1:7002"
    assert possible_loss(snapshot, snapshot.member(clusters.node_id("q"))) == (
        "It may lack confirmed writes, which are then lost for good. 10.0.0.1:7002 has more data."
    )


def test_force_keeps_a_restarted_primary_that_has_the_most_data(clusters):
    snapshot = shard(clusters, (False, "5/30"), None, (False, "5/20"))
    assert plan_failover(snapshot, "7000", "force").replica.name == "10.0.0.1:7000"


def test_explain_repeats_why_a_replica_waits(clusters):
    snapshot = shard(clusters, None, (False, "5/10"), (False, "5/20"))
    primary = snapshot.member(clusters.node_id("p"))
    statements = explain_node(Inspection(snapshot), primary, {}).statements
    text = "\n".join(line for each in statements for line in (each.text, *each.evidence))
    assert f"10.0.0.1:7001 is not elected. It says: {NOT_IN_SYNC}" in text
    assert "lost for good" in text
    assert "Nothing prevents" not in text
