"""Moves and repairs do not read a value for which a Redis would evict keys."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster, Server
from small_clusters import SETSLOT, send

LARGE = "SETRANGE a 8000000 x"


@pytest.fixture
def nodes() -> Iterator[list[Server]]:
    """Two caches. The second owns the large key."""
    config = {"rdbcompression": "no", "maxmemory-policy": "allkeys-lru", "cluster-node-timeout": 15_000}
    with Cluster(shards=2, replicas=0, server=program("redis-server"), config=config) as cluster:
        send(cluster.nodes[1].port, LARGE, "SET d bystander")
        yield [*cluster.nodes]


def leave_room(node: Server, room_mb: int) -> None:
    node.call("CONFIG", "SET", "maxmemory", send(node.port, "INFO")["used_memory"] + (room_mb << 20))


def assert_moved(source: Server, target: Server) -> None:
    assert [send(node.port, "INFO")["evicted_keys"] for node in (source, target)] == [0, 0]
    assert target.call("STRLEN", "a") == 8_000_001


@pytest.mark.parametrize("entries", [128, 7], ids=["same encodings", "other encodings"])
def test_a_reshard_estimates_a_value_above_the_room(ctl: Any, nodes: list[Server], entries: int) -> None:
    target, source = nodes
    target.call("CONFIG", "SET", "zset-max-listpack-entries", entries)
    leave_room(source, 3)
    leave_room(target, 40)
    ctl("reshard", f"--slot={key_slot(b'a')}", "--to", target.address, "--addr", target.address, "--yes")
    assert b"cmdstat_dump" not in source.call("INFO", "commandstats")  # any other command would then evict
    assert_moved(source, target)


@pytest.mark.parametrize(("full", "remedy"), [(1, "source"), (1, "target"), (1, "policy"), (0, "room")])
def test_a_repair_compares_no_value_above_the_room(
    ctl: Any, nodes: list[Server], full: int, remedy: str
) -> None:
    target, source = nodes
    send(target.port, f"{SETSLOT} IMPORTING {source.node_id}", "ASKING", LARGE)
    send(source.port, f"{SETSLOT} MIGRATING {target.node_id}")
    leave_room(nodes[full], 3)
    fix = ["fix", "--addr", target.address, "--patience=0", "--yes"]
    assert f"may make {nodes[full].address} evict" in ctl(*fix, status=1)
    if remedy == "room":
        leave_room(nodes[full], 60)
    elif remedy == "policy":
        send(source.port, "CONFIG SET maxmemory-policy volatile-lru")
    else:
        fix += ["--keep", remedy]
    ctl(*fix)
    assert_moved(source, target)
