"""Reading a nearly full Redis must not make it evict."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest

from programs import program
from shoal.testing import Cluster, Node, Server
from small_clusters import Create, send

pytestmark = pytest.mark.extended


@pytest.fixture
def full() -> Iterator[Server]:
    with Cluster(shards=1, replicas=0, server=program("redis-server")) as cluster:
        node = cluster.nodes[0]
        for number in range(100):
            node.call("HSET", number, *range(200), "body", os.urandom(100_000))
        limit_bytes = send(node.port, "INFO")["used_memory"] + (3 << 20)
        node.call("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-lru")
        yield node


@pytest.mark.parametrize("rule", ["+memory", "-memory"])
def test_a_scan_and_a_comparison_evict_nothing(ctl: Any, create: Create, full: Server, rule: str) -> None:
    send(port := create(1, 0), "FLUSHALL")
    full.call("ACL", "SETUSER", "default", rule)
    ctl("import", full.address, "--scan", "--yes")
    ctl("verify", full.address)
    assert full.call("DBSIZE") == send(port, "DBSIZE") == 100


def test_a_scan_reports_evictions_for_a_value_above_the_room(ctl: Any, create: Create, full: Server) -> None:
    send(create(1, 0), "FLUSHALL")
    full.call("CONFIG", "SET", "rdbcompression", "no")
    full.call("SETRANGE", "large", 2_000_000, "x")
    assert "during the scan" in " ".join(ctl("import", full.address, "--scan", "--yes").split())


def test_a_comparison_evicts_no_extra_key_of_the_copy(ctl: Any, full: Server) -> None:
    full.call("FLUSHALL")
    for number in range(10):
        full.call("SET", number, os.urandom(1_000_000))
    with Node() as source:
        assert "10 extra" in ctl("verify", source.address, "--addr", full.address, status=1)
    assert full.call("DBSIZE") == 10
