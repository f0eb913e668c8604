"""The choice of voters, and what plans, findings and explanations make of named voters."""

import json
from dataclasses import replace
from itertools import combinations
from random import Random
from typing import Any

import pytest

from ctl.changes.plan.change import Change, Leave, Roster, SetVoters, check_current, undo_of
from ctl.changes.plan.change_file import parse, to_json
from ctl.core.plan.steps import PlanError
from ctl.drill.plan.drill import plan_drill
from ctl.explain.plan.node import explain_node
from ctl.health.plan.check import Finding, check
from ctl.health.plan.findings.stopped import suggest_start
from ctl.health.plan.findings.voters import removal
from ctl.inspection import Inspection, NodeFacts
from ctl.membership.plan.add_remove import plan_remove
from ctl.membership.plan.create import plan_layout, with_voters
from ctl.repair.plan.fix import FixOptions, plan_fix
from ctl.restarts.plan.rolling import ServerProgram, before_upgrade, restart_order
from ctl.roles.plan.failover import plan_failover
from ctl.roles.plan.voters import (
    before_joining,
    before_leaving,
    best_voters,
    plan_override,
    voter_risks,
    wanted_voters,
    with_witness,
)
from ctl.slots.plan.rebalance import shares_of
from ctl.snapshot import Address, ClusterSnapshot
from gossip.placement import Location, critical_domains, select

CAPABLE = {"cluster_voters_version": "0", "cluster_voters": "primaries"}
PRIMARY_OF = {"x": "a", "y": "a", "z": "b"}


def ids(names: str) -> tuple[str, ...]:
    return tuple(sorted(name.encode().hex().ljust(40, "0") for name in names))


@pytest.fixture
def cluster(clusters: Any) -> Any:
    """Builds a cluster from letters: a and b own the slots, x, y and z replicate, and others are empty."""

    def build(names: str, voters: str = "", *, dead: str = "", to: str | None = None) -> Any:
        info = {"cluster_voters_version": "1", "cluster_voters": ",".join(ids(voters)) or "primaries"}
        if to is not None:
            info["cluster_voters_next"] = ",".join(ids(to)) or "primaries"
        slots = {"a": "0-99", "b": "100-16383"} if "b" in names else {"a": "0-16383"}
        specs = [
            clusters.node(n, f"10.0.0.{at}", slots.get(n, ""), PRIMARY_OF.get(n), at, n not in dead, info)
            for at, n in enumerate(names, 1)
        ]
        lost = {(viewer, name): {"flags": {"fail?"}, "link_up": False} for viewer in names for name in dead}
        return clusters.build(*specs, edit=lost)

    return build


def findings(looked: ClusterSnapshot | Inspection) -> dict[str, Finding]:
    return {finding.code: finding for finding in check(looked)}


@pytest.mark.parametrize(
    ("voters", "to", "present", "is_majority"),
    [
        ("", None, "axyz", False),
        ("", None, "ab", True),
        ("axy", None, "xy", True),
        ("axy", None, "abz", False),
        ("axy", "abz", "xy", False),
        ("axy", "abz", "axz", True),
        ("axy", "", "axy", False),
    ],
)
def test_a_majority(cluster: Any, voters: str, to: str | None, present: str, is_majority: bool) -> None:
    assert cluster("abxyz", voters, to=to).is_majority(ids(present)) == is_majority


def test_a_choice_survives_any_zone_if_one_can_and_is_stable() -> None:
    for seed in range(400):
        rng = Random(seed)
        zones = [rng.choice("abcd"[: 2 + seed % 3]) for _ in range(rng.randint(3, 9))]
        nodes = [Location(f"{zone}{rng.randrange(2)}", zone) for zone in zones]
        witnesses = rng.randrange(2)
        chosen = select(nodes, witnesses, rng.sample(range(len(nodes)), 3), rng.choice((3, 5, 7)))
        assert len(chosen) in (3, 5, 7), seed
        assert set(range(witnesses)) <= set(chosen), seed
        can = any(not critical_domains(three, "zone") for three in combinations(nodes, 3))
        assert can == (not critical_domains([nodes[at] for at in chosen], "zone")), seed
        assert select(nodes, witnesses, chosen, len(chosen)) == chosen, seed


@pytest.mark.parametrize(
    ("nodes", "replicas", "named", "voters"),
    [(3, 2, None, 3), (4, 1, None, 3), (6, 2, None, 5), (2, 1, None, 0), (3, 0, None, 0), (6, 1, None, 0),
     (6, 1, True, 5), (3, 2, False, 0)],
)  # fmt: skip
def test_which_new_clusters_get_voters(
    clusters: Any, nodes: int, replicas: int, named: bool | None, voters: int
) -> None:
    views = clusters.build(*(clusters.node(str(at), info=CAPABLE) for at in range(nodes))).views
    layout = with_voters(plan_layout(views, replicas), named=named)
    assert len(layout.voters) == voters
    assert not (voters and layout.notes)


def test_a_mixed_cluster_gets_no_voters(clusters: Any) -> None:
    specs = [clusters.node(name, info={} if name == "c" else CAPABLE) for name in "abc"]
    layout = plan_layout(clusters.build(*specs).views, 2)
    assert with_voters(layout).voters == ()
    with pytest.raises(PlanError, match=r"7002 \(redis\) does not support named voters"):
        with_voters(layout, named=True)


def test_a_dead_voter_stays_until_it_is_given_up(cluster: Any) -> None:
    snapshot = cluster("abxze", "abx", dead="x")
    assert wanted_voters(snapshot) == ids("abx")
    assert best_voters(snapshot) == ids("abz")


def test_a_witness_gets_a_vote_before_its_id_is_known(cluster: Any) -> None:
    snapshot, address = cluster("ax"), Address("10.0.0.9", 7000)
    step = with_witness(snapshot, address, None)
    assert step == SetVoters(ids("ax"), (), address)
    assert undo_of(step) == SetVoters((), ids("ax"))
    with pytest.raises(PlanError, match="at least 3"):
        with_witness(cluster("a"), address, None)


def test_a_plan_file_has_the_voters_and_expires_with_them(cluster: Any) -> None:
    change = Change("voters", "", Roster.of(cluster("abxz", "abx")), (SetVoters(ids("abz"), ids("abx")),))
    assert parse(json.dumps(to_json(change))) == change
    with pytest.raises(PlanError, match="it has other voters"):
        check_current(change, cluster("abxz", "axz"))


@pytest.mark.parametrize(("names", "voters", "after"), [("axbz", "abx", "abz"), ("axy", "axy", "")])
def test_a_voter_is_replaced_before_it_leaves(cluster: Any, names: str, voters: str, after: str) -> None:
    snapshot = cluster(names, voters, dead="x")
    [member] = snapshot.find("7001")
    steps = (SetVoters(ids(after), ids(voters)), Leave(member.node_id, member.address))
    assert plan_remove(snapshot, member, ()) == steps
    change = plan_fix(Inspection(snapshot), (), FixOptions(forget=("7001",))).change
    assert change.steps == steps
    assert any("returns to Redis's rule" in risk for risk in change.risks) == (not after)


@pytest.mark.parametrize(("names", "dead"), [("axy", "xy"), ("abw", "b")])
def test_a_change_that_cannot_finish_needs_the_override(cluster: Any, names: str, dead: str) -> None:
    snapshot = cluster(names, names, dead=dead)
    with pytest.raises(PlanError) as refusal:
        plan_fix(Inspection(snapshot), (), FixOptions(forget=("7001",)))
    assert "voters --force" in refusal.value.hint
    assert plan_override(snapshot, best_voters(snapshot)).voters == ()


def test_no_override_while_a_majority_is_up(cluster: Any) -> None:
    with pytest.raises(PlanError, match="no override is needed"):
        plan_override(cluster("axy", "axy", dead="y"), ())


def test_other_servers_enter_under_the_rule_of_redis(cluster: Any) -> None:
    snapshot, back = cluster("axy", "axy"), (SetVoters((), ids("axy")),)
    assert before_joining(snapshot, snapshot.views[0]) == ()
    assert before_joining(snapshot, replace(snapshot.views[0], info={})) == back
    for name, steps in {"valkey 9.1.0": back, "shoal 1.0.0": (), "": ()}.items():
        assert before_upgrade(snapshot, ServerProgram((), {}, "", name)) == steps


def test_a_witness_needs_no_slots_or_functions(cluster: Any) -> None:
    assert tuple(each.node for each in shares_of(cluster("axwe", "axw"), {}, use_empty=True)) == ids("ae")
    facts = {ids(name)[0]: NodeFacts(functions={} if name == "w" else {"lib": "1"}) for name in "axw"}
    assert findings(Inspection(cluster("axw", "axw"), facts)) == {}


def test_a_takeover_replaces_the_voters_only_without_a_majority(cluster: Any) -> None:
    assert plan_failover(cluster("axy", "axy", dead="a"), "7001", "force").voters is None
    assert plan_failover(cluster("axy", "axy", dead="a"), "7001", "takeover").voters is None
    for names, voters, dead, after, stays_down in (
        ("axy", "axy", "ay", "", False),
        ("axybz", "abx", "ab", "xyz", False),
        ("axbz", "abx", "ab", "", True),
    ):
        snapshot = cluster(names, voters, dead=dead)
        with pytest.raises(PlanError, match="2 of 3 voters do not answer"):
            plan_failover(snapshot, "7001", "force")
        planned = plan_failover(snapshot, "7001", "takeover")
        assert (planned.voters, planned.stays_down) == (ids(after), stays_down)


def test_check_says_why_a_small_cluster_does_not_fail_over(cluster: Any) -> None:
    found = findings(cluster("axy", dead="a"))
    assert "no majority is left" in found["unreachable"].explanation
    assert "failover 10.0.0.2:7001 --takeover" in found["no-majority"].action
    assert found["few-primaries"].action == "ctl cluster voters --auto"


@pytest.mark.parametrize(
    ("server", "aof", "is_safe"), [("redis", 0, False), ("redis", 1, True), ("shoal", 0, True)]
)
def test_check_suggests_a_restart_only_if_it_keeps_the_keys(
    cluster: Any, server: str, aof: int, is_safe: bool
) -> None:
    snapshot = cluster("axy", dead="a")
    for view in snapshot.views:
        view.info.update(server_name=server, aof_enabled=str(aof), db0="keys=1,expires=0")
    assert ("Start them again" in findings(snapshot)["no-majority"].action) == is_safe


def test_check_reports_the_state_of_the_voters(cluster: Any) -> None:
    assert findings(cluster("axy", "axy")) == {}
    assert findings(cluster("axy", "axy", dead="y"))["voter-down"].nodes == ids("y")
    assert "voters --force" in findings(cluster("axy", "axy", dead="xy"))["no-majority"].action
    assert "voters-changing" in findings(cluster("axy", "axy", to=""))


def test_a_lost_voter_is_forgotten_once_a_node_can_inherit_its_vote(cluster: Any) -> None:
    forget = "ctl cluster fix --forget 10.0.0.3:7002"
    snapshot = cluster("axw", "axw", dead="w")
    found = findings(snapshot)["voter-down"]
    assert found.action.endswith(f": ctl cluster add-node HOST:PORT --replica, then {forget}")
    [local] = suggest_start([found], snapshot, [snapshot.views[0].address])
    assert local.action.endswith(f": ctl cluster add-node --replica, then {forget}")
    for snapshot in (cluster("axwy", "axw", dead="w"), cluster("axw", dead="w")):
        assert removal(snapshot, [snapshot.member(*ids("w"))]) == forget


def test_a_dead_primary_without_slots_may_have_been_replaced(cluster: Any) -> None:
    snapshot = cluster("axw", "axw", dead="w")
    owner, dead = map(snapshot.member, ids("aw"))
    for successor, text in ((owner, f"{owner.name} has taken over"), (None, "any more, or never had any")):
        assert text in explain_node(Inspection(snapshot), dead, {}, successor).statements[-1].text


@pytest.mark.parametrize("voters", ["", "axy"])
def test_drills_and_explanations_count_the_right_votes(cluster: Any, voters: str) -> None:
    snapshot = cluster("axy", voters)
    assert any("no majority" in risk for risk in plan_drill(snapshot, "kill").risks) == (not voters)
    assert plan_drill(snapshot, "partition").majority == (1 if voters else 0)
    statements = explain_node(Inspection(snapshot), snapshot.members[0], {}).statements
    assert any("could take over" in each.text for each in statements) == bool(voters)


def test_a_rolling_restart_keeps_a_majority(cluster: Any) -> None:
    assert len(restart_order(cluster("axy", "axy"), ())) == 3
    assert "few-voters" in findings(cluster("axy", "ax"))
    with pytest.raises(PlanError, match="no majority"):
        restart_order(cluster("axy", "ax"), ())


def test_removing_the_witness_of_two_zones_is_a_risk(cluster: Any) -> None:
    views = zip(cluster("abxzw", "abxzw").views, "12213", strict=True)
    snapshot = ClusterSnapshot(tuple(replace(v, info={**v.info, "availability_zone": z}) for v, z in views))
    [risk] = voter_risks(snapshot, before_leaving(snapshot, ids("w")))
    assert risk.startswith("If zone ")
