"""`ctl simulate` for shards with records: shapes, what running nodes report, and real faults beside it."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
import redis

from ctl.core.plan.steps import PlanError
from ctl.inspection import Inspection
from ctl.simulate.execute.run import simulate
from ctl.simulate.plan.scenario import SimulationOptions, plan_scenario
from modes import OR_ALONE, WITH_A_REPLICA
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.costly

THREE = " ".join(("--nodes 3 --replicas 2", *WITH_A_REPLICA))
TWO = " ".join(("--nodes 2 --witness", *WITH_A_REPLICA))
ALONE = " ".join(("--nodes 2 --witness", *OR_ALONE))


def predicted(ctl: Any, arguments: str, status: int | None = 0) -> Any:
    return replace(ctl, group="simulate").json("--node-timeout=1000", *arguments.split(), status=status)


@pytest.mark.parametrize("shape", [THREE, ALONE], ids=["three", "alone"])
@pytest.mark.parametrize(
    ("fault", "least_ms", "most_ms"),
    [
        ("--kill 7000", 250, 500),  # the successor waits for the lease
        ("--pause 7000", 1000, 2000),
        ("--cut-off 7000", 1000, 2000),
        ("--kill 7001", 0, 150),
        ("--pause 7001", 500, 750),
    ],
)
def test_writes_resume_after_any_one_fault(ctl, shape, fault, least_ms, most_ms):
    document = predicted(ctl, f"{shape} {fault}")
    (shard,) = document["shards"]
    assert least_ms <= shard["unavailable_ms"] <= most_ms
    assert {gap["cause"] for gap in shard["gaps"]} <= {"no-primary" if "7000" in fault else "late-replica"}
    assert (shard["lost_writes_ms"], document["notes"]) == (0, [])
    assert any(each["kind"] == "in-sync" for each in document["timeline"])


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["--kill 7000", "--pause 7000", "--kill 7001", "--pause 7001"])
def test_two_copies_write_again_only_when_both_are_back(ctl, fault):
    obstacle = predicted(ctl, f"{TWO} {fault}", status=1)["shards"][0]["obstacle"]
    assert obstacle["code"] == "too-few-replicas"
    assert "shrink" in obstacle["remedy"]
    assert 3000 <= predicted(ctl, f"{TWO} {fault} --duration 3")["recovered_ms"] < 3500


def test_directives_make_a_shape_durable_as_they_do_for_create(ctl):
    options = "--node-option min-replicas-to-acknowledge=1 --node-option min-replicas-policy=shrink"
    assert predicted(ctl, f"--nodes 6 {options} --kill 7000")["notes"] == []


def test_without_the_voters_writes_end_with_the_lease(ctl):
    document = predicted(ctl, f"{ALONE} --pause 7001,7002", status=1)
    assert document["shards"][0]["obstacle"]["code"] == "no-majority"
    assert document["shards"][0]["gaps"] == [{"begin_ms": 0, "end_ms": None, "cause": "minority"}]


def test_a_slow_network_is_no_gap(ctl):
    document = predicted(ctl, f"{TWO} --latency 60 --kill 7002")
    assert (document["recovered_ms"], document["timeline"][-1]["kind"]) == (0, "well")


def running(clusters: Any, in_sync: str, minimum: int, down: str = "", waiting: str = "") -> Inspection:
    """A primary a, its replicas x and y, and two witnesses. All vote; their directives cannot be read."""
    voters = {"cluster_voters_version": "1", "cluster_voters": ",".join(map(clusters.node_id, "axyvw"))}
    common = {**voters, "server_name": "shoal", "cluster_shard_record": "active"}
    common |= {"shard_in_sync": ",".join(map(clusters.node_id, in_sync)), "shard_min_copies": str(minimum)}

    def node(name: str, **role: Any) -> Any:
        info = {**common, "shard_is_in_sync": str(int(name in in_sync and name not in waiting))}
        return clusters.node(name, info=info, answers=name not in down, epoch=1, **role)

    idle = {**voters, "server_name": "shoal", "cluster_shard_record": "off"}
    witnesses = [clusters.node(name, epoch=epoch, info=idle) for epoch, name in enumerate("vw", 2)]
    shard = node("a", slots="0-16383"), node("x", primary="a"), node("y", primary="a")
    return Inspection(clusters.build(*shard, *witnesses))


def outcome(inspection: Inspection, killed: str, duration_s: float | None = None, **directives: str) -> Any:
    directives = {name.replace("_", "-"): value for name, value in directives.items()}
    options = SimulationOptions(
        (("kill", killed),), {"cluster-node-timeout": "1000", **directives}, duration_s, 1, 1
    )
    return simulate(plan_scenario(inspection, options), lambda _: None).shards[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("in_sync", "minimum", "down", "killed", "primary", "code"),
    [
        ("axy", 2, "", "7001", 7000, None),
        ("axy", 3, "", "7001", 7000, "too-few-replicas"),
        ("ax", 2, "", "7000", 7001, "too-few-replicas"),
        ("ay", 1, "", "7000", 7002, None),
        ("a", 1, "", "7000", None, "not-in-sync"),
        ("ax", 2, "", "7000,7001", None, "not-in-sync"),
        ("ax", 2, "xy", "7003", 7000, "no-majority"),
        ("axy", 3, "y", "7003", 7000, "too-few-replicas"),
        ("a", 1, "y", "7001", 7000, None),
    ],
)
def test_a_running_cluster_starts_from_its_records(clusters, in_sync, minimum, down, killed, primary, code):
    shard = outcome(running(clusters, in_sync, minimum, down), killed)
    assert shard.primary == (f"10.0.0.1:{primary}" if primary else "")
    assert (shard.obstacle and shard.obstacle.code) == code
    if code == "not-in-sync":
        assert "It says: This node is not in sync" in shard.obstacle.text


def test_the_only_node_in_sync_leads_again_when_it_is_back(clusters):
    shard = outcome(running(clusters, "a", 1), "7000", duration_s=2)
    assert (shard.primary, shard.obstacle) == ("10.0.0.1:7000", None)


def test_a_directive_changes_the_minimum_of_a_record(clusters):
    assert not outcome(running(clusters, "ax", 2), "7000", min_replicas_policy="shrink").obstacle


def test_a_shard_that_waits_for_an_election_is_not_simulated(clusters):
    with pytest.raises(PlanError, match="no single working primary"):
        outcome(running(clusters, "ax", 2, waiting="a"), "7001")


@pytest.mark.slow
def test_real_nodes_do_what_was_predicted(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(3)
    ctl("create", *TWO.split(), "--base-port", str(port))
    assert not predicted(ctl, f"--kill {port + 1}", status=1)["recovers"]
    ctl("stop", str(port + 1))
    with redis.Redis("127.0.0.1", port, socket_timeout=TIMEOUT_S) as client:
        with pytest.raises(redis.ResponseError, match=r"NOREPLICAS|UNCONFIRMED"):
            client.set("key", "value")
        ctl("start")
        ctl("set-config", "--yes", "min-replicas-policy", "shrink")
        wait_until(lambda: predicted(ctl, f"--kill {port + 1}", status=None)["recovers"])
        ctl("stop", str(port + 1))
        assert client.set("key", "value")
