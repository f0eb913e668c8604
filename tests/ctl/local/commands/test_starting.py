"""`ctl cluster start` after `stop` or `kill`: in whichever environment ctl runs by then."""

import json
import socket
import sys
from collections.abc import Callable
from typing import Any

import pytest

from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.mark.slow
def test_the_environment_that_made_the_cluster_may_be_gone(ctl: Any, free_run: Callable[[int], int]) -> None:
    """Its record names an interpreter, and those of older versions do not say what the nodes ran."""
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    ctl("stop")
    path = ctl.directory / "cluster.json"
    record = json.loads(path.read_text())
    assert record["server"] == [sys.executable, "-P", "-m", "node"]
    record["server"][0] = "/gone/.venv/bin/python"
    for node in record["nodes"]:
        del node["ran"]
    path.write_text(json.dumps(record))
    started = ctl.json("start")
    assert len(started["started"]) == 3
    assert started["notes"] == []


def test_a_version_change_is_reported(ctl: Any, free_run: Callable[[int], int]) -> None:
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    version = ctl.json("status")["nodes"][0]["server"]
    ctl("stop")
    path = ctl.directory / "cluster.json"
    path.write_text(path.read_text().replace(version, "shoal 0.0.1"))
    assert f"3 nodes now run {version} instead of shoal 0.0.1." in ctl("start")
    assert "before" not in ctl("start")


@pytest.mark.parametrize("verb", ["start", "create --if-missing --nodes 1 --replicas 0"])
def test_a_node_that_is_still_exiting_is_started(ctl: Any, create: Create, verb: str) -> None:
    """After `kill`, a node keeps its process while it saves, or while the kernel frees its memory."""
    port = create(1, 0)
    send(port, "CONFIG SET rdb-key-save-delay 500000")
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(b"SHUTDOWN SAVE\r\n")
        log = ctl.directory / str(port) / "node.log"
        wait_until(lambda: "Saving the final" in log.read_text(), "the node is saving")
        ctl(*verb.split())
    assert send(port, "GET a") == "kept"


def test_a_node_that_exits_during_the_wait_is_reported(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = create(1, 0)
    ctl("stop")

    async def kill(cluster: LocalCluster) -> None:
        await local.stop(cluster.nodes, timeout_s=0, kill=True)

    monkeypatch.setattr("ctl.local.commands.start.require_rotated", kill)
    assert f"node {port} exited" in ctl("start", status=1)
