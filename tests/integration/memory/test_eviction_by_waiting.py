"""Requests that wait for another node evict no keys, nor do their replies."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from redis import Redis

from node.resp.encode import command
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

ROOM_BYTES = 1 << 20


@pytest.fixture
def cluster(free_port) -> Iterator[Cluster]:
    """The nodes have b, c and a. The first has a proxy port."""
    config = {"cluster-node-timeout": 120_000, "cluster-proxy-timeout": 120_000}
    first = {"cluster-proxy-port": free_port(), "maxmemory-policy": "allkeys-random"}
    with Cluster(shards=3, replicas=0, config=config, node_config=[first, {}, {}]) as cluster:
        yield cluster


def counted_bytes(client: Redis) -> int:
    client.config_set("maxmemory", 0)
    client.config_set("maxmemory", "1gb")  # measures
    info = client.info()
    return info["used_memory"] - info["mem_not_counted_for_evict"]


def connect_to_proxy(client: Redis) -> socket.socket:
    address = "127.0.0.1", int(client.config_get("cluster-proxy-port")["cluster-proxy-port"])
    reader = wait_until(lambda: socket.create_connection(address, 60), not_yet=ConnectionRefusedError)
    reader.sendall(b"EXISTS a b c\r\n")  # opens the links
    assert reader.recv(4) == b":1\r\n"
    return reader


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "requests"),
    [
        (1, b"DEL a\r\n" + command([b"HDEL", b"c", bytes(10_000)]) * 300),
        (1, command([b"HDEL", b"a", bytes(10_000)]) * 300),
        (16, b"DEL a\r\n" * 1000),
        (1, b"DEL a\r\n" + command([b"EXISTS", *[b"%0100d" % number for number in range(30_000)]])),
        (1, b"DEL a c\r\n" + command([b"EVAL_RO", b"return 1", b"1", b"a", bytes(3 << 20)])),
        (1, b"DEL a c\r\n" + command([b"SET", b"a", bytes(3 << 20)])),
    ],
    ids=[
        "requests for another shard",
        "short requests",
        "many requests",
        "stalled request",
        "script",
        "write",
    ],
)
def test_behind_a_slow_shard(cluster: Cluster, count: int, requests: bytes) -> None:
    cluster.primary_of("c").call("SET", "c", 1)
    with Redis(port=cluster.primary_of("b").port, socket_timeout=60) as client, ExitStack() as stack:
        readers = [stack.enter_context(connect_to_proxy(client)) for _ in range(count)]
        client.set("b", 1)
        before = counted_bytes(client)
        cluster.primary_of("a").call("CLIENT", "PAUSE", 120_000, "WRITE")
        for reader in readers:
            reader.sendall(requests)
        wait_until(lambda: client.info()["used_memory"] > before + 2 * ROOM_BYTES)
        if b"EXISTS" in requests or requests.startswith(b"DEL a c"):  # until it has arrived
            wait_until(lambda: any("b" in each["flags"] for each in client.client_list()))
        client.config_set("maxmemory", before + ROOM_BYTES)
        client.set("b", 2)
        assert client.info()["evicted_keys"] == 0
        cluster.primary_of("a").call("CLIENT", "UNPAUSE")
        stack.close()
        wait_until(lambda: client.info()["mem_not_counted_for_evict"] < 100_000, "the exemptions end")


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 300])
def test_until_a_shard_serves_again(cluster: Cluster, count: int) -> None:
    owner = cluster.primary_of("a")
    with Redis(port=cluster.primary_of("b").port, socket_timeout=60) as client:
        client.set("b", 1)
        with connect_to_proxy(client) as reader, Redis(port=owner.port, socket_timeout=60) as other:
            before, slot = counted_bytes(client), owner.call("CLUSTER", "KEYSLOT", "a")
            owner.call("CLIENT", "PAUSE", 120_000, "WRITE")
            reader.sendall(command([b"HDEL", b"a", bytes(3_000_000 // count)]) * count + b"DBSIZE\r\n")
            wait_until(lambda: any("b" in each["flags"] for each in client.client_list()))
            owner.call("CLUSTER", "DELSLOTS", slot)
            owner.call("CLIENT", "UNPAUSE")
            wait_until(lambda: other.info()["total_error_replies"] > count, "the first is repeated")
            client.config_set("maxmemory", before + ROOM_BYTES)
            client.set("b", 2)
            assert client.info()["evicted_keys"] == 0
            owner.call("CLUSTER", "ADDSLOTS", slot)
            with reader.makefile("rb") as replies:
                assert replies.read(4 * count) == b":0\r\n" * count
        wait_until(lambda: client.info()["mem_not_counted_for_evict"] < 100_000, "the exemptions end")


def test_a_long_message_of_another_node(cluster: Cluster) -> None:
    with Redis(port=cluster.primary_of("b").port, socket_timeout=60) as client, client.pubsub() as listener:
        listener.subscribe("news")
        assert listener.get_message(timeout=60)
        client.config_set("maxmemory", counted_bytes(client) + ROOM_BYTES)
        with socket.create_connection(("127.0.0.1", cluster.primary_of("a").port), 60) as publisher:
            publisher.sendall(command([b"PUBLISH", b"news", bytes(12 << 20)]))
            wait_until(lambda: all(client.set("b", 1) for _ in range(100)) and listener.get_message())
        assert client.info()["evicted_keys"] == 0


def test_a_long_request_for_all_shards(cluster: Cluster) -> None:
    cluster.primary_of("c").call("SET", "c", 1)
    with (
        Redis(port=cluster.primary_of("b").port, socket_timeout=60) as client,
        connect_to_proxy(client) as reader,
    ):
        client.set("b", 1)
        before = counted_bytes(client)
        paused = cluster.primary_of("a")
        paused.call("CLIENT", "PAUSE", 120_000)
        reader.sendall(command([b"LATENCY", b"HISTOGRAM", *[bytes(1000)] * 3000]))
        wait_until(lambda: "cmdstat_latency|histogram" in client.info("commandstats"))
        client.config_set("maxmemory", before + ROOM_BYTES)
        client.set("b", 2)
        assert client.info()["evicted_keys"] == 0
        paused.kill()
