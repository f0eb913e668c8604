"""`ctl cluster create` and `destroy`."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import redis

from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.processes import is_running
from ctl.membership.plan import create as create_plan
from ctl.slots.execute import move_step
from modes import WITH_A_REPLICA
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def ctl_forks() -> None:
    """How ctl itself starts nodes is tested here."""


def test_create_and_destroy(ctl: Any, redis_server_path: str, free_run: Callable[[int], int]) -> None:
    """Directives, from --node-option and after --, reach every node; destroy leaves nothing."""
    base = free_run(3)
    arguments = ["--nodes", "3", "--replicas", "0", "--server", redis_server_path, "--base-port", str(base)]
    options = ["--node-option", "requirepass=password", "--", "--cluster-node-timeout", "23456", "--save", ""]
    document = ctl.json("create", *arguments, *options)
    assert (document["state"], document["directory"]) == ("ok", str(ctl.directory))
    assert [node["address"] for node in document["nodes"]] == [f"127.0.0.1:{base + n}" for n in range(3)]
    assert [node["slots"] for node in document["nodes"]] == [[[0, 5460]], [[5461, 10922]], [[10923, 16383]]]
    values = ctl.json("call", "CONFIG", "GET", "cluster-node-timeout")
    assert set(map(tuple, values.values())) == {("cluster-node-timeout", "23456")}
    assert "NOAUTH" in ctl("status", "--addr", f"127.0.0.1:{base}", status=3)
    assert "cluster warning" in ctl("status", "--addr", f"127.0.0.1:{base}", SHOAL_PASSWORD="password")
    assert "already holds a cluster (3 of its 3 nodes running)" in ctl("create", status=1)
    assert "cluster warning" in ctl("status", str(base), SHOAL_PASSWORD="password")
    assert "cluster warning" in ctl(
        "status", SHOAL_PASSWORD="password", SHOAL_ADDR=f"127.0.0.1:1,127.0.0.1:{base}"
    )

    assert os.stat(ctl.directory / str(base) / "node.conf").st_mode & 0o077 == 0  # it holds the password

    processes = [node.process for node in ctl.cluster.nodes]
    (ctl.directory / "mine").write_text("keep")
    assert "Add --yes" in ctl("destroy", status=2)
    assert all(map(is_running, processes))
    assert "3 nodes removed" in ctl("destroy", "--yes")
    assert not any(map(is_running, processes))
    assert [path.name for path in ctl.directory.iterdir()] == ["mine"]


@pytest.mark.slow
def test_a_durable_cluster(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Replicas confirm writes from the start; each directive may be overruled, and doctor knows it."""
    options = ["--node-option", "appendfsync=everysec"]
    ctl.json("create", *WITH_A_REPLICA, "--base-port", str(free_run(6)), *options)
    for name, value in (
        ("min-replicas-to-acknowledge", "1"),
        ("appendonly", "yes"),
        ("appendfsync", "everysec"),
    ):
        assert set(map(tuple, ctl.json("call", "CONFIG", "GET", name).values())) == {(name, value)}
    assert "unsynced-writes" in ctl("doctor", "--json", status=1)


@pytest.mark.slow
def test_nodes_on_another_loopback_address(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Nodes meet at the address they listen on, although the kernel has them connect from 127.0.0.1."""
    arguments = ("--nodes", "2", "--replicas", "0", "--host", "127.0.0.2", "--base-port", str(free_run(2)))
    document = ctl.json("create", *arguments)
    assert [node["address"].partition(":")[0] for node in document["nodes"]] == ["127.0.0.2"] * 2
    assert document["state"] == "ok"


@pytest.mark.slow
def test_a_host_may_be_a_name(ctl: Any, free_run: Callable[[int], int]) -> None:
    """CLUSTER MEET takes none. A directory that was named is named in the command that removes it."""
    arguments = ("--nodes", "2", "--replicas", "0", "--host", "localhost", "--base-port", str(free_run(2)))
    text = ctl("create", *arguments, "--dir", str(ctl.directory))
    assert "cluster ok" in text
    assert f"ctl cluster destroy --dir {ctl.directory}" in text


def test_running_nodes_are_joined_after_asking(ctl: Any, start_redis: Callable[..., Any]) -> None:
    servers = [start_redis("--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0") for _ in range(4)]
    addresses = [server.address for server in servers]
    text = ctl("create", *addresses, "--replicas", "1", status=2)
    assert "Fewer than three primaries" in text
    assert "Add --yes" in text
    assert len(ctl.json("status", "--addr", addresses[0])["nodes"]) == 1
    document = ctl.json("create", *addresses, "--replicas", "1", "--yes")
    assert document["state"] == "ok"
    assert [node["role"] for node in document["nodes"]] == ["primary", "replica"] * 2
    refused = ctl("create", *addresses[:2], "--replicas", "0", "--yes", status=1)
    assert all(f"{address} is already in a cluster" in refused for address in addresses[:2])


def test_if_missing_makes_a_cluster_once(ctl: Any, start_redis: Callable[..., Any]) -> None:
    """Of running nodes. Neither question nor change where it is there; others are refused as ever."""
    servers = [start_redis("--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0") for _ in range(3)]
    addresses = [server.address for server in servers]
    create = [*addresses, "--replicas", "0", "--if-missing"]
    assert "Add --yes" in ctl("create", *create, status=2)
    made = ctl.json("create", *create, "--yes")
    again = ctl.json("create", *reversed(addresses), "--replicas", "0", "--if-missing")
    assert [node["id"] for node in again["nodes"]] == [node["id"] for node in made["nodes"]]
    assert again["notes"] == ["The cluster already exists and is healthy."]
    text = ctl("create", *create)
    assert "cluster ok · 3 primaries" in text
    assert again["notes"][0] in text
    others = ctl("create", *addresses[:2], "--replicas", "0", "--if-missing", "--yes", status=1)
    assert f"these nodes are in a cluster with others: {addresses[2]}" in others
    servers[0].process.kill()
    servers[0].process.wait()
    late = ctl("create", *create, "--timeout", "3", status=1)
    assert "timed out at: find the cluster" in late
    assert f"{addresses[0]} does not answer" in late


def test_if_missing_starts_a_local_cluster_that_is_there(
    ctl: Any, redis_server_path: str, free_run: Callable[[int], int]
) -> None:
    base = str(free_run(3))
    create = ["--nodes", "3", "--replicas", "0", "--server", redis_server_path, "--if-missing"]
    made = ctl.json("create", *create, "--base-port", base)
    assert "notes" in made
    ctl("stop", base)
    again = ctl.json("create", *create)
    assert [node["id"] for node in again["nodes"]] == [node["id"] for node in made["nodes"]]
    assert again["state"] == "ok"
    assert again["notes"] == ["The cluster already exists and is healthy."]
    assert "holds another cluster: 3 nodes" in ctl("create", "--if-missing", "--nodes", "4", status=1)
    assert "already holds a cluster" in ctl("create", *create[:-1], status=1)


def test_nodes_with_slots_are_refused_by_name(ctl: Any, start_redis: Callable[..., Any]) -> None:
    server = start_redis("--cluster-enabled", "yes")
    ctl("call", "--addr", server.address, "CLUSTER", "ADDSLOTS", "7")
    refused = ctl("create", server.address, "--replicas", "0", "--yes", status=1)
    assert f"not empty: {server.address} owns 1 slot" in refused


def test_addresses_that_do_not_answer_are_all_named(ctl: Any, free_port: Callable[[], int]) -> None:
    nobody = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    text = ctl("create", *nobody, "--replicas", "0", "--yes", status=3)
    assert f"{', '.join(sorted(nobody))}: connection refused" in text


def test_local_cluster_options_conflict_with_addresses(ctl: Any) -> None:
    assert "--base-port is for nodes that create starts" in ctl(
        "create", "h:1", "--base-port", "7000", status=2
    )
    assert "directives after --" in ctl("create", "h:1", "--", "--maxmemory", "1", status=2)
    assert "is named twice" in ctl("create", "127.0.0.1:1", "127.0.0.1:1", status=2)


def test_busy_default_ports_are_reported_and_others_chosen(
    ctl: Any, start_redis: Callable[..., Any], redis_server_path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    taken = start_redis().port
    monkeypatch.setattr(ports, "CLUSTER", replace(ports.CLUSTER, default=taken))
    document = ctl.json("create", "--nodes", "1", "--replicas", "0", "--server", redis_server_path)
    assert document["notes"] == [
        f"In use: {taken} (or its bus port). The nodes get {taken + 1} to {taken + 1} instead.",
        "Fewer than three primaries: if one fails, no majority is left to elect its replica.",
        f"{redis_server_path} has no durable mode, so this is a cache: it can lose acknowledged writes.",
    ]


def test_a_node_that_fails_to_start_is_reported_with_its_last_log_message(
    ctl: Any, redis_server_path: str, free_run: Callable[[int], int]
) -> None:
    create = ["create", "--nodes", "2", "--replicas", "0", "--server", redis_server_path]
    create += ["--base-port", str(free_run(2))]
    error = ctl.json(*create, "--node-option", "nonsense=3", status=1)
    assert "exited at start-up: 'nonsense 3': Bad directive" in error["error"]
    assert "node.log" in error["hint"]
    assert ctl.cluster.phase == "failed"
    assert not ctl.cluster.running
    assert "cluster ok" in ctl(*create)  # the failed one is not in the way


def test_a_cluster_that_cannot_be_planned_starts_nothing(ctl: Any) -> None:
    assert "2 nodes are too few for a primary with 2 replicas" in ctl(
        "create", "--nodes", "2", "--replicas", "2", status=1
    )
    assert not ctl.directory.exists()


def test_too_few_descriptors_are_reported_before_anything_starts(ctl: Any) -> None:
    command = ["sh", "-c", 'ulimit -n 256 && exec "$@"', "sh", sys.executable, "-m", "ctl.cli"]
    command += ["cluster", "create", "--nodes", "200", "--dir", str(ctl.directory)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    assert "cannot hold 200 nodes: each needs 446 open files, and the limit is 256" in done.stderr
    assert not ctl.directory.exists()


@pytest.mark.slow
def test_nodes_join_in_waves(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.membership.plan.create.FEW_NODES", 3)
    monkeypatch.setattr("ctl.membership.plan.create.WAVE_NODES", 3)
    stages = Mock(wraps=create_plan.Stage)
    monkeypatch.setattr(create_plan, "Stage", stages)
    document = ctl.json("create", "--nodes", "8", "--base-port", str(free_run(8)))
    assert any(call.args[0].endswith(" to 8 of 8") for call in stages.call_args_list)
    assert document["state"] == "ok"
    assert [node["link"] for node in document["nodes"]] == [None, "up"] * 4


@pytest.mark.slow
def test_a_large_cluster_is_complete_when_create_returns(ctl: Any, free_run: Callable[[int], int]) -> None:
    base = free_run(33)
    shape = ("--nodes", "33", "--replicas", "2", "--node-option", "cluster-node-timeout=60000")
    document = ctl.json("create", *shape, "--base-port", str(base))
    assert document["state"] == "ok"
    assert [node["link"] for node in document["nodes"]] == [None, "up", "up"] * 11
    recorded = local.load(ctl.directory)
    assert recorded is not None
    for node in recorded.nodes:
        with redis.Redis("127.0.0.1", node.port) as client:
            assert client.info("server")["process_id"] == node.process.pid


@pytest.mark.slow
def test_slots_move_when_only_their_shards_are_asked(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.snapshot.FEW_NODES", 3)
    base = free_run(6)
    assert "6 healthy nodes" in ctl("create", "--base-port", str(base))
    asked = AsyncMock(wraps=move_step.gather_only)
    monkeypatch.setattr(move_step, "gather_only", asked)
    document = ctl.json("rebalance", "--weight", f"{base}=2", "--yes")
    assert {len(call.args[1]) for call in asked.call_args_list} == {4}
    assert sorted(node["slot_count"] for node in document["nodes"])[3:] == [4096, 4096, 8192]


def test_a_time_out_stops_what_was_started(
    ctl: Any, redis_server_path: str, free_run: Callable[[int], int]
) -> None:
    text = ctl(
        "create", "--server", redis_server_path, "--base-port", str(free_run(6)), "--timeout", "1", status=1
    )
    assert "timed out at: " in text
    assert "Allow more time" in text
    assert not ctl.cluster.running
    for verb in ("start", "status", "check"):
        output = ctl(verb, status=1)
        assert "was never finished: its creation failed" in output
        assert "`ctl cluster create` starts again" in output
    assert "6 nodes removed" in ctl("destroy", "--yes")


def test_ctrl_c_leaves_no_process_and_no_file(
    ctl: Any, redis_server_path: str, free_run: Callable[[int], int]
) -> None:
    command = [sys.executable, "-m", "ctl.cli", "cluster", "create", "--server", redis_server_path]
    command += ["--base-port", str(free_run(6)), "--dir", str(ctl.directory)]
    command += ["--node-option", "repl-diskless-sync-delay=600"]  # so it cannot finish before the signal
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        processes = _wait_started(ctl.directory)
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=60)
    assert process.returncode == 130
    assert errors == "ctl: interrupted: the nodes were stopped and their files removed\n"
    assert not any(map(is_running, processes))
    assert not ctl.directory.exists()


def _wait_started(directory: Path) -> list[Any]:
    """The six processes of a creation that is under way, once all are recorded and one has written."""

    def processes() -> list[Any]:
        cluster = local.load(directory)
        found = [node.process for node in cluster.nodes] if cluster else []
        return found if all(found) and list(directory.glob("*/nodes.conf")) else []

    return wait_until(processes, "the nodes are started")


@pytest.mark.slow
def test_a_cluster_that_was_given_other_ports(ctl: Any, free_run: Callable[[int], int]) -> None:
    """As a copy is: no node finds another at the address that its nodes.conf has."""
    base = free_run(6)
    ctl.json("create", "--nodes", "3", "--replicas", "0", "--base-port", str(base))
    ctl("stop")
    for port in range(base, base + 3):
        (ctl.directory / str(port)).rename(ctl.directory / str(port + 3))
    for path in [ctl.directory / "cluster.json", *ctl.directory.glob("*/node.conf")]:
        text = path.read_text()
        for port in range(base + 2, base - 1, -1):
            text = text.replace(str(port), str(port + 3))
        path.write_text(text)
    assert "3 primaries" in ctl("start")
    assert "moved" not in {finding["code"] for finding in ctl.json("check", status=1)["findings"]}


@pytest.mark.slow
def test_if_missing_names_the_remedy_for_a_lost_volume(ctl: Any) -> None:
    with Cluster() as cluster:
        lost, [replica] = cluster.primary_of("key"), cluster.replicas_of("key")
        lost.call("SET", "key", "value")
        wait_until(lambda: replica.call("DBSIZE"), "the replica has the key")
        lost.kill()
        cluster.settle()
        (lost.directory / "nodes.conf").unlink()
        shutil.rmtree(lost.directory / "appendonlydir")
        lost.restart()
        wait_until(
            lambda: all(
                b"noaddr" in node.call("CLUSTER", "NODES") for node in cluster.nodes if node is not lost
            ),
            "all have found a stranger at its address",
        )
        create = ["create", *(node.address for node in cluster.nodes), "--if-missing", "--yes"]
        refusal = " ".join(ctl(*create, status=1).split())
        assert f"{lost.address} is empty" in refusal
        for command in re.findall(r"`ctl cluster ((?:add-node|fix) [^`]+)`", refusal):
            ctl(*command.split(), "--yes")
        assert "already exists and is healthy" in ctl(*create)
        assert lost.call("DBSIZE") == 1
