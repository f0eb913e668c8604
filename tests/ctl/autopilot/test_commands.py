"""`ctl cluster autopilot` on real nodes."""

import json
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisError

from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.node_files import remove_tree
from programs import program
from shoal.testing import Cluster
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.costly

PATIENT = {"cluster-node-timeout": 15_000}
ONCE = ("--once", "--yes")


def declare(directory: Path, **keys: object) -> str:
    new = directory / "new.toml"
    new.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))
    return str(new.replace(directory / "shape.toml"))


@contextmanager
def running(log: Path, *arguments: str) -> Iterator[Callable[[str, str], object]]:
    """Runs an autopilot; gives a function that waits until its last entry has a kind and a text."""

    def has_logged(kind: str, text: str) -> bool:
        last = map(json.loads, log.read_text().split("\n")[-2:-1])
        return any(entry["kind"] == kind and text in entry["text"] for entry in last)

    command = [sys.executable, "-m", "ctl.cli", "cluster", "autopilot", "--yes", "--json", *arguments]
    with log.open("w") as output, subprocess.Popen(command, stdout=output) as process:
        try:
            yield lambda kind, text: wait_until(lambda: has_logged(kind, text), f"{kind}: {text}")
            process.terminate()
            assert process.wait(TIMEOUT_S) == 0
        finally:
            process.kill()
            print(log.read_text())


def test_mistakes_change_nothing(ctl: Any, tmp_path: Path) -> None:
    assert "line 2: unknown key" in ctl("autopilot", declare(tmp_path, shards=1, replica=0), *ONCE, status=2)
    assert "cannot read" in ctl("autopilot", str(tmp_path / "none"), status=2)
    assert "no cluster in" in ctl("autopilot", *ONCE, status=2)
    assert "mutually exclusive" in ctl("autopilot", "--once", "--pause", status=2)
    file = declare(tmp_path, shards=2, replicas=1)
    assert "create a local cluster of 4 nodes" in ctl("autopilot", file, "--dry-run")
    assert "nothing was done" in ctl("autopilot", file, "--once", typed="n\n", status=1)
    assert not ctl.directory.exists()


@pytest.mark.slow
def test_an_interrupted_creation_is_finished(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=3, replicas=0, joined=False, config=PATIENT) as cluster:
        file = declare(tmp_path, shards=3, replicas=0, nodes=[node.address for node in cluster.nodes])
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            seed = f"127.0.0.1:{closed.getsockname()[1]}"
            assert "may hold an existing cluster" in ctl("autopilot", file, "--dry-run", "--addr", seed)
        first = cluster.nodes[0]
        first.call("CLUSTER", "SET-CONFIG-EPOCH", 1)
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 99)
        assert "incomplete or another cluster" in ctl("autopilot", file, *ONCE, status=1)
        first.call("CLUSTER", "ADDSLOTSRANGE", 100, 5460)
        assert ctl.json("autopilot", file, *ONCE)["shape"].startswith("3 shards")

        first.call("CONFIG", "RESETSTAT")  # it has the lock's slot
        assert "settled" in ctl("autopilot", file, *ONCE)
        assert b"cmdstat_set:" not in first.call("INFO", "commandstats")
        ctl("autopilot", file, "--pause")
        assert "paused by" in ctl("autopilot", file, *ONCE, status=1)
        ctl("autopilot", file, "--resume")
        assert "settled" in ctl("autopilot", file, *ONCE)


def test_the_nodes_of_the_file_override_an_exported_address(ctl: Any, tmp_path: Path) -> None:
    with (
        Cluster(shards=2, replicas=0, config=PATIENT) as production,
        Cluster(shards=1, replicas=0, joined=False, config=PATIENT) as staging,
    ):
        exported, [own] = production.nodes[0].address, staging.nodes
        file = declare(tmp_path, shards=1, replicas=0, nodes=[])
        assert "list of nodes is empty" in ctl("autopilot", file, *ONCE, SHOAL_ADDR=exported, status=2)
        assert "list of nodes is empty" in ctl("autopilot", file, *ONCE, status=2)  # with SHOAL_DIR
        file = declare(tmp_path, shards=1, replicas=0, nodes=[own.address])
        assert "move" in ctl("autopilot", file, "--dry-run", "--addr", exported)
        said = ctl("autopilot", file, *ONCE, SHOAL_ADDR=exported)
        assert b"cluster_size:2" in production.nodes[0].call("CLUSTER", "INFO")
        assert b"cluster_state:ok" in own.call("CLUSTER", "INFO")
        assert "SHOAL_ADDR is ignored" in said
        own.call("CONFIG", "SET", "requirepass", "secret")
        assert "settled" in ctl("autopilot", file, *ONCE, SHOAL_ADDR=f"redis://:secret@{own.address}")


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_nodes_that_all_return_at_new_addresses_are_rejoined(
    ctl: Any, tmp_path: Path, free_run: Callable[[int], int], server: str
) -> None:
    old, new = (first := free_run(8)), first + 4
    options = ["--server", server if server == "shoal" else program(server), "--base-port", str(old)]
    ctl("create", "--nodes", "4", "--replicas", "1", *options, "--node-option", "cluster-node-timeout=15000")
    ctl("call", "--node", "primaries", "SET", "key", "kept", status=None)
    ctl("call", "SAVE")
    ctl("stop")
    for at in range(4):
        conf = ctl.directory / str(old + at) / "node.conf"
        conf.write_text(conf.read_text().replace(f"port {old + at}", f"port {new + at}"))
    local.launch(ctl.cluster, ctl.cluster.nodes)
    pool = [f"127.0.0.1:{new + at}" for at in range(4)]
    for at in range(4):
        with Redis(port=new + at) as client:
            wait_until(client.ping, not_yet=RedisError)
    file = declare(tmp_path, shards=2, replicas=1, nodes=pool)
    assert "rejoin" in ctl("autopilot", file, "--dry-run")
    assert ctl.json("autopilot", file, *ONCE)["shape"] == "2 shards with 1 replica each"
    assert "kept" in ctl("call", "--addr", pool[0], "--node", "primaries", "GET", "key", status=None)


def test_a_lost_local_node_is_replaced_while_writes_are_refused(ctl: Any) -> None:
    with Cluster(config={**PATIENT, "min-replicas-to-acknowledge": 1}, zones=["a", "b", "c"]) as cluster:
        ctl = replace(ctl, directory=cluster.directory)
        primary, [lost] = cluster.primary_of("{shoal-ctl}"), cluster.replicas_of("{shoal-ctl}")
        port = lost.port
        lost.kill()
        remove_tree(lost.directory)
        assert f"Node {port} is skipped" in ctl("start")
        assert "is gone" in ctl("start", str(port), status=1)
        assert "3 shards with 1 replica each" in ctl("autopilot", "--grace-period", "0", *ONCE)
        assert port not in [node.port for node in ctl.cluster.nodes]
        assert b"connected_slaves:1" in primary.call("INFO", "replication")


def test_start_does_not_wait_for_a_forgotten_node(ctl: Any) -> None:
    with Cluster(shards=1, replicas=1, config=PATIENT) as cluster:
        ctl = replace(ctl, directory=cluster.directory)
        primary, replica = cluster.nodes
        wait_until(lambda: b"handshake" not in primary.call("CLUSTER", "NODES"))
        node_id, home = replica.node_id, replica.directory
        ctl("stop", str(replica.port))
        primary.call("CLUSTER", "FORGET", node_id)
        assert "has forgotten it" in ctl("start")
        remove_tree(home)
        ctl("start")
        assert [node.port for node in ctl.cluster.nodes] == [primary.port]


@pytest.mark.slow
def test_two_autopilots_form_one_cluster(
    tmp_path: Path, redis_server_path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with Cluster(shards=3, replicas=0, joined=False, server=redis_server_path) as cluster:
        file = declare(tmp_path, shards=3, replicas=0, nodes=[node.address for node in cluster.nodes])
        with running(tmp_path / "a.log", file) as one, running(tmp_path / "b.log", file) as other:
            one("settled", "3 shards")
            other("settled", "3 shards")
    assert sum(log.read_text().count("no cluster yet") for log in tmp_path.glob("?.log")) == 1


@pytest.mark.quick
def test_a_running_autopilot_obeys_its_operator(
    ctl: Any, tmp_path: Path, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ports, "CLUSTER", replace(ports.CLUSTER, default=free_run(1)))
    file = declare(tmp_path, shards=1, replicas=0)
    ctl("autopilot", file, *ONCE, "--password", "a secret")
    with running(tmp_path / "log", file, "--dir", str(ctl.directory), "--grace-period", "0") as logged:
        logged("settled", "1 shard")
        declare(tmp_path, shards=0)
        logged("blocked", "line 1")
        ctl("stop")
        logged("paused", "stopped all nodes")
        assert not ctl.cluster.running
        ctl("destroy", "--yes")
        logged("blocked", "was destroyed")
    assert not ctl.directory.exists()
