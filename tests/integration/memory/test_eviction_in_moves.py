"""A slot move takes so little memory that a small, nearly full node keeps its keys."""

import random
import socket

import pytest
from redis import Redis

from waiting import wait_until

pytestmark = pytest.mark.cache_mode

KEYS = 16_000
VALUE_BYTES = 4_000_000


@pytest.mark.slow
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


def add_value(client: Redis, kind: str) -> None:
    """Writes about VALUE_BYTES to the key `big`."""
    parts = [random.randbytes(1000) for _ in range(VALUE_BYTES // 1000)]
    if kind == "string":
        client.set("big", b"".join(parts))
    elif kind == "list":
        client.rpush("big", *parts)
    else:
        client.hset("big", mapping=dict(enumerate(parts)))
        client.hexpire("big", 100_000, "0")


def leave_room(client: Redis, room_bytes: int) -> None:
    client.config_set("maxmemory", "1gb")  # measures the memory
    info = client.info()
    client.config_set("maxmemory", info["used_memory"] - info["mem_not_counted_for_evict"] + room_bytes)


@pytest.mark.parametrize("kind", ["string", "list", "hash"])
def test_a_migrating_key_needs_room_only_for_its_value(new_cluster, kind: str) -> None:
    cluster = new_cluster(1, {"maxmemory-policy": "allkeys-lru"})
    (source,) = cluster.nodes
    target = cluster.join(cluster.start_node())
    target.call("CLUSTER", "SETSLOT", cluster.slot_of("big"), "IMPORTING", source.node_id)
    with (
        Redis(port=source.port, socket_timeout=60) as here,
        Redis(port=target.port, socket_timeout=60) as there,
        socket.create_connection(("127.0.0.1", source.port), 60) as mover,
    ):
        add_value(here, kind)
        leave_room(here, VALUE_BYTES // 2)
        leave_room(there, VALUE_BYTES * 3 // 2)
        there.client_pause(120_000, all=False)
        mover.sendall(b"MIGRATE 127.0.0.1 %d big 0 120000\r\n" % target.port)
        wait_until(lambda: here.set("other", 1) and any("b" in each["flags"] for each in there.client_list()))
        here.set("other", 2)
        assert here.info()["evicted_keys"] == 0
        there.client_unpause()
        assert mover.recv(200) == b"+OK\r\n"
        assert (there.dbsize(), there.info()["evicted_keys"]) == (1, 0)


def test_a_payload_may_be_larger_than_the_room_for_its_value(ready_node) -> None:
    source, target = ready_node(), ready_node("--maxmemory-policy", "allkeys-random")
    with (
        Redis(port=source.port, socket_timeout=60) as here,
        Redis(port=target.port, socket_timeout=60) as there,
    ):
        here.json().set("document", "$", [random.random() for _ in range(100_000)])
        room_bytes = here.memory_usage("document", samples=0) * 3 // 2
        assert len(here.dump("document")) > room_bytes
        there.set("other", 1)
        leave_room(there, room_bytes)
        here.migrate("127.0.0.1", target.port, "document", 0, 60_000)
        assert (there.dbsize(), there.info()["evicted_keys"]) == (2, 0)
