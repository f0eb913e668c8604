"""A slot move takes so little memory that a small, nearly full node keeps its keys."""

from __future__ import annotations

import random

import pytest
from redis import Redis

from waiting import wait_until

pytestmark = pytest.mark.extended

KEYS = 16_000


def test_moving_nearly_all_slots_at_once_evicts_nothing(new_cluster) -> None:
    cluster = new_cluster(1, {"repl-backlog-size": "8mb", "maxmemory-policy": "allkeys-random"})
    (source,) = cluster.nodes
    target = cluster.join(cluster.start_node())
    cluster.join(cluster.start_node(), replica_of=target)
    with Redis(port=source.port, socket_timeout=60) as client, client.pipeline(transaction=False) as pipeline:
        for number in range(KEYS):
            pipeline.set(number, random.randbytes(1000))
        pipeline.execute()
        client.config_set("maxmemory", "1gb")  # measures the memory
        limit_bytes = int(client.info()["used_memory"] / 0.95)
        for node in (source, target):
            node.call("CONFIG", "SET", "maxmemory", limit_bytes)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 16_300, "NODE", target.node_id)
        wait_until(lambda: client.info()["used_memory"] < limit_bytes / 2, "the source has deleted the keys")
        assert client.info()["evicted_keys"] == 0
    assert source.call("DBSIZE") + target.call("DBSIZE") == KEYS
