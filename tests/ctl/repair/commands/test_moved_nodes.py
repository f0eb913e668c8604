"""Nodes that restart on other IP addresses and the same ports, as containers do."""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisCluster, RedisError

from ctl.local.execute import cluster as local
from modes import WITH_A_REPLICA
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly


def restart_at(ctl: Any, hosts: Mapping[int, str]) -> list[str]:
    """Restarts all nodes, each on the host given for its port. Returns their addresses."""
    ctl("stop")
    for port, host in hosts.items():
        with (ctl.directory / str(port) / "node.conf").open("a") as conf:
            conf.write(f"bind {host}\nbind-source-addr {host}\nprotected-mode no\n")
    local.launch(ctl.cluster, ctl.cluster.nodes)
    for port, host in hosts.items():
        with Redis(host, port) as client:
            wait_until(client.ping, not_yet=RedisError)
    return [f"{host}:{port}" for port, host in hosts.items()]


def assert_served(addresses: list[str]) -> None:
    """Every node gives a client the new addresses."""
    for address in addresses:
        host, port = address.split(":")
        with RedisCluster(host, int(port)) as client:
            assert {node.name for node in client.get_nodes()} <= {*addresses}
            assert client.get("a") == b"kept"
            assert client.set("b", "new")


def codes(document: Any, field: str) -> set[str]:
    return {each["code"] for each in document[field]}


@pytest.mark.parametrize(
    "kind",
    [
        "shoal",
        pytest.param("durable", marks=pytest.mark.slow),
        pytest.param("valkey", marks=pytest.mark.slow),
    ],
)
def test_fix_repairs_a_cluster_whose_nodes_have_all_moved(
    ctl: Any, create: Callable[..., int], kind: str
) -> None:
    if kind == "valkey":
        first = create(3, 0, "--server", program("valkey-9/valkey-server"))
    else:
        first = create(3, 2, *WITH_A_REPLICA) if kind == "durable" else create(3, 0)
    addresses = restart_at(ctl, {first + at: f"127.0.1.{at + 1}" for at in range(3)})
    one, every = ("--addr", addresses[0]), ("--addr", ",".join(addresses))

    said = " ".join(ctl("check", *one, status=1).split())
    assert f"{addresses[0]} has moved from 127.0.0.1:{first}" in said
    assert "Give the new addresses of all nodes" in said
    assert "nothing to repair" not in ctl("fix", *one, "--yes", "--patience", "0s", status=1)

    assert "moved" in codes(ctl.json("check", *every, status=1), "findings")
    assert "1 step done" in ctl("fix", *every, "--yes", "--patience", "0s")
    assert "moved" not in codes(ctl.json("check", *one, status=None), "findings")
    wait_until(lambda: not ctl.json("fix", *one, "--dry-run", status=None)["left"], "writes are accepted")
    assert_served(addresses)


@pytest.mark.slow
def test_a_node_that_the_others_have_found_learns_its_own_address(
    ctl: Any, create: Callable[..., int]
) -> None:
    first = create(3, 0)
    addresses = restart_at(ctl, {first: "127.0.1.1", first + 1: "127.0.0.1", first + 2: "127.0.0.1"})
    with Redis("127.0.1.1", first) as moved:
        wait_until(lambda: addresses[0] in moved.cluster("NODES"), "it gives its new address")
    wait_until(lambda: not ctl.json("fix", "--addr", addresses[1], "--dry-run", status=None)["left"])
    assert_served(addresses)


@pytest.mark.slow
def test_fix_tells_valkey_its_own_address(ctl: Any, create: Callable[..., int]) -> None:
    first = create(3, 0, "--server", program("valkey-9/valkey-server"))
    addresses = restart_at(ctl, {first: "127.0.1.1", first + 1: "127.0.0.1", first + 2: "127.0.0.1"})
    seed = ("--addr", addresses[1])
    phrase = f"{addresses[0]} has moved from 127.0.0.1:{first}"
    wait_until(lambda: phrase in ctl("check", *seed, status=1), "the others have found it")
    ctl("fix", *seed, "--yes")
    assert_served(addresses)


@pytest.mark.slow
def test_the_autopilot_rejoins_nodes_that_have_all_moved(
    ctl: Any, create: Callable[..., int], tmp_path: Path
) -> None:
    first = create(3, 0)
    addresses = restart_at(ctl, {first + at: f"127.0.1.{at + 1}" for at in range(3)})
    (file := tmp_path / "shape.toml").write_text(f"shards = 3\nreplicas = 0\nnodes = {json.dumps(addresses)}")
    assert "rejoin" in ctl("autopilot", str(file), "--once", "--yes")
    assert_served(addresses)


@pytest.mark.slow
def test_fix_fails_while_the_cluster_is_down(ctl: Any, create: Callable[..., int]) -> None:
    """The nodes announce addresses that they do not have, which no MEET repairs."""
    first = create(3, 0)
    for at in range(3):
        with (ctl.directory / str(first + at) / "node.conf").open("a") as conf:
            conf.write("cluster-announce-ip 127.0.0.1\n")
    addresses = restart_at(ctl, {first + at: f"127.0.1.{at + 1}" for at in range(3)})
    document = ctl.json("fix", "--addr", ",".join(addresses), "--yes", "--patience", "0s", status=1)
    assert codes(document, "left") - {"writes-refused"} == {"bus-link", "state-fail"}
    assert "cluster-announce-ip" in document["left"][0]["action"]
