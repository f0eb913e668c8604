"""What ctl makes of the records of durable shards."""

from contextlib import nullcontext

import pytest

from ctl.core.plan.steps import PlanError
from ctl.core.render import json_output
from ctl.core.render.formatting import state_of
from ctl.doctor.plan.checklist import durability
from ctl.doctor.plan.facts import Examination
from ctl.drill.plan.drill import outage_risks, plan_drill
from ctl.explain.plan.node import explain_node
from ctl.health.plan.check import check
from ctl.inspection import Inspection, NodeFacts
from ctl.roles.plan.durable import CONFIRMED, POLICY, inherited_directives, setting_risks, unrecorded_replica
from ctl.roles.plan.failover import override_option, plan_failover, possible_loss
from ctl.roles.plan.records import after_setting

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


def pair(clusters, primary=None, replica=None, minimum=2):
    """A primary and its replica with a record; the arguments add to what they report."""
    common = {"cluster_shard_record": "active", "shard_min_copies": str(minimum), "shard_is_in_sync": "1"}
    common |= {"shard_in_sync": clusters.node_id("p"), "confirmation_state": "ok"}
    return clusters.build(
        clusters.node("p", slots="0-16383", info=common | (primary or {})),
        clusters.node("q", primary="p", info=common | (replica or {})),
    )


def finding(snapshot, code):
    [found] = [each for each in check(snapshot) if each.code == code]
    return found


def test_tables_show_refused_writes_and_replicas_out_of_sync(clusters):
    assert [state_of(each) for each in pair(clusters).members] == ["ok", "link up"]
    snapshot = pair(clusters, {"confirmation_state": "refusing"}, {"shard_is_in_sync": "0"})
    states = ["refuses writes", "not in sync"]
    assert [state_of(each) for each in snapshot.members] == states
    assert [each["impairment"] for each in json_output.cluster(snapshot)["nodes"]] == states
    assert not any(each.is_well for each in snapshot.members)


def test_explain_and_check_say_why_a_primary_refuses_writes(clusters):
    snapshot = pair(clusters, {"confirmation_state": "refusing", "confirming_replicas": "0"})
    statements = explain_node(Inspection(snapshot), snapshot.members[0], {}).statements
    [refusal] = [each for each in statements if "NOREPLICAS" in each.text]
    assert "a write must be on 2 nodes" in refusal.evidence
    action = finding(snapshot, "writes-refused").action
    assert action.endswith(
        "disk alone: ctl cluster call --node 10.0.0.1:7000 CONFIG SET min-replicas-policy shrink"
    )


def test_check_offers_no_policy_to_a_primary_that_is_not_elected(clusters):
    snapshot = pair(clusters, {"confirmation_state": "refusing", "shard_is_in_sync": "0"})
    assert finding(snapshot, "writes-refused").action == "ctl cluster explain --node 10.0.0.1:7000"


def test_check_predicts_no_loss_that_a_record_prevents(clusters):
    lagging = {"master_repl_offset": "9", "slave0": "ip=10.0.0.1,port=7001,state=online,offset=0,lag=20"}
    snapshot = pair(clusters, lagging, {"master_link_status": "down"})
    for code in ("link-down", "replica-lag"):
        assert "lost" not in str(finding(snapshot, code))


@pytest.mark.parametrize(("minimum", "codes"), [(2, {"no-spare-replica"}), (1, set())])
def test_doctor_goes_by_the_minimum_of_the_record(clusters, minimum, codes):
    facts = {clusters.node_id(name): NodeFacts({CONFIRMED: value}) for name, value in ("p1", "q0")}
    examination = Examination(Inspection(pair(clusters, minimum=minimum), facts), {})
    assert {each.code for each in durability(examination)} == codes


@pytest.mark.parametrize(("offset", "keys", "is_empty"), [("0", 0, True), ("7", 0, False), ("0", 1, False)])
def test_force_is_not_offered_for_a_node_without_data(clusters, offset, keys, is_empty):
    waiting = {"shard_is_in_sync": "0", "election_wait_code": "not-in-sync", "master_link_status": "down"}
    snapshot = pair(clusters, replica=waiting | {"master_repl_offset": offset, "db0": f"keys={keys}"})
    assert override_option(snapshot.members[1]) == ("--takeover" if is_empty else "--force")
    with pytest.raises(PlanError, match="has no data") if is_empty else nullcontext():
        plan_failover(snapshot, "7001", "force")
    assert plan_failover(snapshot, "7001", "takeover")


def test_a_refused_graceful_failover_says_what_force_may_lose(clusters):
    with pytest.raises(PlanError) as raised:
        plan_failover(shard(clusters, None, (False, "5/10"), (False, "5/20")), "7000", "graceful")
    assert raised.value.hint == "Use --force. It may lack confirmed writes, which are then lost for good."


@pytest.mark.parametrize(
    ("needed", "policy", "said"),
    [
        ("1", "refuse", "refuses writes while any of its nodes is down"),
        ("2", "refuse", "will refuse all writes"),
        ("2", "shrink", "will refuse all writes"),  # a first record needs the replicas
        ("1", "shrink", None),
        ("1", "degrade", None),
        ("0", "refuse", None),
        ("x", "refuse", None),
    ],
)
def test_set_config_says_which_failures_will_stop_writes(clusters, needed, policy, said):
    risks = setting_risks(three_shards(clusters), {CONFIRMED: needed, POLICY: policy}, has_voters=True)
    assert [said in each for each in risks] == ([True] if said else [])


@pytest.mark.parametrize(("kind", "node"), [("kill", "7000"), ("pause", "7003")])
def test_a_drill_says_when_its_fault_stops_writes(clusters, kind, node):
    drill = plan_drill(three_shards(clusters, confirmation_state="ok"), kind, nodes=[node])
    [risk] = outage_risks(drill, {clusters.node_id(name): 1 for name in "abc"})
    assert risk.startswith("10.0.0.1:7000 has too few replicas for this fault")
    assert not outage_risks(drill, {})


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_slow_replica_is_named_and_not_awaited(clusters, is_slow):
    slow = {"shard_slow_replicas": clusters.node_id("q")} if is_slow else {}
    snapshot = pair(clusters, slow, {"shard_is_in_sync": "0"})
    assert ("slower than the other replicas" in finding(snapshot, "not-in-sync").text) == is_slow
    assert (unrecorded_replica(snapshot, snapshot.views[0]) is None) == is_slow
