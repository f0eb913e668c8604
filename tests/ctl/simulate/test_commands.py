"""`ctl simulate`: its answers for shapes, its refusals, and its predictions beside a real drill."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from modes import WITH_A_REPLICA
from seeded import slow_after

pytestmark = pytest.mark.costly

QUICK = ("--node-timeout", "2000")
DURABLE = " ".join(WITH_A_REPLICA)


@pytest.fixture
def simulate(ctl: Any) -> Callable[..., Any]:
    """The JSON document for these arguments."""
    group = replace(ctl, group="simulate")
    return lambda text, status=0: group.json("--seed=1", *QUICK, *text.split(), status=status)


def obstacles(document: Any) -> list[str | None]:
    return [shard["obstacle"] and shard["obstacle"]["code"] for shard in document["shards"]]


@pytest.mark.parametrize(
    ("mode", "steps"),
    [("", ["promotion", "first accepted write"]), ("--cache", ["first vote", "promotion"])],
    ids=["durable", "cache"],
)
def test_a_killed_primary_is_replaced_without_waiting_for_the_time_out(
    simulate: Any, mode: str, steps: list[str]
) -> None:
    document = simulate(f"--nodes 6 {mode}")
    hit, *others = document["shards"]
    assert (hit["shard"], hit["primary"], hit["slots"]) == ("10.0.0.1:7000", "10.0.0.4:7003", [[0, 5460]])
    assert 100 <= hit["unavailable_ms"] < 500
    assert all(shard["unavailable_ms"] < 100 for shard in others)
    names = [each["name"] for each in document["milestones"]]
    assert names[:6] == ["fault", "first PFAIL", "FAIL", "election", *steps]


def test_bus_traffic_follows_the_time_out(simulate: Any) -> None:
    """Each of 30 links carries a PING and a PONG of over 2 KB in half a timeout."""
    quick, slow = (simulate(f"--nodes 6 --node-timeout {ms}")["bus"]["idle"] for ms in (1000, 4000))
    assert quick["messages_per_s"] == pytest.approx(120, rel=0.3)
    assert quick["bytes_per_s"] > 2000 * quick["messages_per_s"]
    assert slow["messages_per_s"] < quick["messages_per_s"] / 2


@pytest.mark.parametrize("fault", ["--power-off", "--pause", "--cut-off"])
@pytest.mark.parametrize("timeout_ms", [1000, 8000])
def test_a_silent_primary_is_replaced_after_the_time_out(simulate: Any, fault: str, timeout_ms: int) -> None:
    option = "" if fault == "--pause" else "--node-option cluster-machine-timeout=0"
    document = simulate(f"--nodes 6 {fault} 7001 --node-timeout {timeout_ms} {option}")
    hit = document["shards"][1]
    assert timeout_ms <= hit["unavailable_ms"] <= 1.5 * timeout_ms + 500
    assert hit["lost_writes_ms"] == 0


@pytest.mark.parametrize("fault", ["--power-off", "--pause", "--cut-off"])
def test_a_cache_loses_writes_only_while_its_primary_is_cut_off(simulate: Any, fault: str) -> None:
    option = "" if fault == "--pause" else "--node-option cluster-machine-timeout=0"
    hit = simulate(f"--nodes 6 --cache {fault} 7001 --node-timeout 1000 {option}")["shards"][1]
    assert 1000 <= hit["unavailable_ms"] <= 2000
    assert (0 < hit["lost_writes_ms"] <= 1010) is (fault == "--cut-off")


@pytest.mark.parametrize("fault", ["--power-off", "--cut-off"])
@pytest.mark.parametrize(
    "shape", ["--nodes 6 --cache", f"--nodes 3 --replicas 2 {DURABLE}"], ids=["cache", "durable"]
)
def test_a_dark_primary_is_replaced_within_three_seconds(simulate: Any, shape: str, fault: str) -> None:
    hit, *others = simulate(f"{shape} {fault} 7000 --node-timeout 15000")["shards"]
    assert 1_500 < hit["unavailable_ms"] <= 3_000
    assert hit["lost_writes_ms"] <= 1_510
    assert not any(shard["gaps"] for shard in others)


@pytest.mark.slow
def test_the_seed_determines_the_run(simulate: Any) -> None:
    first, again, other = (simulate(f"--nodes 12 --pause primaries:33% --seed {seed}") for seed in (1, 1, 2))
    assert first == again
    assert first["timeline"] != other["timeline"]
    assert len(first["faults"][0]["nodes"]) == 2


@pytest.mark.slow
def test_one_of_three_zones_may_fail(simulate: Any) -> None:
    document = simulate("--nodes 18 --zones 3")
    assert document["title"] == "power off zone a"
    assert len(document["faults"][0]["nodes"]) == 6
    assert sum(shard["primary"] != shard["shard"] for shard in document["shards"]) == 3


def test_losing_a_replica_costs_nothing(simulate: Any) -> None:
    document = simulate("--nodes 6 --kill 7003")
    assert (document["recovered_ms"], [shard["gaps"] for shard in document["shards"]]) == (0, [[], [], []])
    names = [each["name"] for each in document["milestones"]]
    assert names.index("FAIL") < names.index("all is well again")


@pytest.mark.parametrize("seed", slow_after(2, range(1, 6)))
def test_a_random_primary_is_not_one_that_is_named(simulate: Any, seed: int) -> None:
    """Only a cache's primaries vote, so two of three leave no majority."""
    document = simulate(f"--nodes 6 --cache --kill primaries:1,7000 --seed {seed}", status=1)
    assert "no-majority" in obstacles(document)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "codes"),
    [
        ("--kill 7000,7003", ["no-replica", "full-coverage", "full-coverage"]),
        ("--kill 7000,7003 --node-option cluster-require-full-coverage=no", ["no-replica", None, None]),
        ("--hosts 2 --power-off host:10.0.0.1", ["no-majority"] * 3),
        ("--node-option cluster-replica-no-failover=yes", ["no-failover", "full-coverage", "full-coverage"]),
        pytest.param(DURABLE, ["too-few-replicas", None, None], id="durable"),
    ],
)
def test_what_cannot_recover_is_named(simulate: Any, arguments: str, codes: list[str | None]) -> None:
    document = simulate(f"--nodes 6 {arguments}", status=1)
    assert (document["recovers"], document["recovered_ms"], obstacles(document)) == (False, None, codes)
    assert simulate(f"--nodes 6 {arguments} --duration 5")["recovered_ms"] >= 5000


@pytest.mark.slow
def test_the_last_node_in_sync_takes_over(simulate: Any) -> None:
    document = simulate(f"--nodes 9 --replicas 2 {DURABLE} --kill 7000,7003", status=1)
    assert obstacles(document) == ["too-few-replicas", None, None]
    assert document["shards"][0]["primary"] == "10.0.0.7:7006"


def test_clients_are_on_the_side_of_most_primaries(simulate: Any) -> None:
    document = simulate("--nodes 6 --cut-off 7001,7002,7003")
    assert document["shards"][0]["primary"] == "10.0.0.4:7003"


def test_the_report_and_its_page(ctl: Any, tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    arguments = ("--nodes", "6", "--cache", "--cut-off", "7000", *QUICK, "--html", str(page))
    lines = replace(ctl, group="simulate")(*arguments).splitlines()
    assert lines[0] == "Simulation: cut off 10.0.0.1:7000"
    assert lines[2].startswith("The cluster recovers: all slots are available again after ")
    assert "The failover discards those writes" in lines[3]
    for part in ("Phases, after the fault", "Times without writes", "Bus traffic", "Failover election won"):
        assert part in page.read_text()


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("", "--nodes N simulates one that does not exist"),
        ("--zones 3", "--zones needs --nodes"),
        ("--nodes 6 --addr 127.0.0.1:1", "--addr is for a running cluster"),
        ("--nodes 6 --hosts 2 --zones 3", "Each zone needs a host"),
        ("--nodes 6 --zones 3 --kill zone:x", "Its zones: a, b, c"),
        ("--nodes 6 --zones 3 --kill b", "Did you mean zone:b?"),
        ("--nodes 6 --kill zone:a", "give --zones"),
        ("--nodes 6 --kill 7009", "no node 7009"),
        ("--nodes 6 --kill 7000,", "a target is empty"),
        ("--nodes 6 --kill primaries:4", "from 1 to 3"),
        ("--nodes 6 --kill primaries:110%", "from 1 to 3"),
        (f"--nodes 6 --kill primaries:{'9' * 400}%", "from 1 to 3"),
        ("--nodes 6 --duration nan", "not a duration"),
        ("--nodes 6 --tls", "--tls is for a running cluster"),
        ("--nodes 6 --node-option cluster-ping-interval=100000000", "at most 600000"),
        ("--nodes 6 --kill 7000 --pause 7000", "hit by two faults"),
        ("--nodes 2 --cut-off 7000,7001", "no node is left on the other side"),
        ("--nodes 6 --node-option maxmemory=1", "maxmemory is not simulated"),
        ("--nodes 6 --node-option cluster-require-full-coverage=0", "needs yes or no"),
    ],
)
def test_mistakes_are_explained(simulate: Any, arguments: str, said: str) -> None:
    document = simulate(arguments, status=2)
    assert said in f"{document['error']} {document['hint']}"


def test_too_little_memory_is_reported_first(simulate: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ctl.simulate.execute.run.free_bytes", lambda: 1_000_000)
    assert "and 1 MB are available" in simulate("--nodes 60", status=1)["error"]


@pytest.mark.slow
def test_a_running_cluster_does_what_was_predicted(ctl: Any, free_run: Callable[[int], int]) -> None:
    """The simulated nodes take no time to work, so the real ones may be later, but not earlier."""
    base = free_run(6)
    ctl("create", "--base-port", str(base), "--node-option", "cluster-node-timeout=2000")
    simulation = replace(ctl, group="simulate")
    predicted = simulation.json(f"--pause={base}")
    assert predicted["node_timeout_ms"] == 2000
    drilled = replace(ctl, group="drill").json("pause", str(base), "--yes", "--duration", "8")
    promoted = [
        next(each for each in document["milestones"] if each["name"] == "promotion")
        for document in (predicted, drilled)
    ]
    assert promoted[0]["node"] == promoted[1]["node"]
    assert promoted[1]["at_ms"] > promoted[0]["at_ms"] - 1500

    ctl("stop", str(base))
    degraded = simulation.json(f"--kill={promoted[0]['node']}", status=1)
    assert obstacles(degraded)[0] == "no-replica"
    assert degraded["notes"] == [f"127.0.0.1:{base} is down or not in sync now, and simulated as down."]

    ctl("call", "--node", str(base + 1), "CONFIG", "SET", "min-replicas-to-write", "1")
    assert "min-replicas-to-write set" in simulation.json(f"--kill={base + 1}")["notes"][1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "blocker"),
    [
        ("--nodes 3 --replicas 2", None),
        ("--nodes 3 --replicas 2 --cut-off 7000", None),
        ("--nodes 2", "no-majority"),
        ("--nodes 3 --replicas 2 --kill 7001,7002", "no-majority"),
        ("--nodes 4 --zones 2 --witness --power-off zone:a", None),
        ("--nodes 4 --zones 2 --witness --power-off zone:b", None),
        ("--nodes 8 --zones 3 --node-option cache=no", None),
    ],
)
def test_named_voters(simulate: Any, arguments: str, blocker: str | None) -> None:
    assert set(obstacles(simulate(arguments, status=int(bool(blocker))))) == {blocker}
