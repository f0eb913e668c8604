"""A cluster client takes a proxy port for a cluster of one node, unless it detects the mode by itself."""

import asyncio
import socket
import ssl
from contextlib import closing
from functools import partial

import pytest
import redis.asyncio
from redis.cluster import LoadBalancingStrategy, RedisCluster

from forwarder import Forwarder
from waiting import wait_until

pytestmark = pytest.mark.costly

NO_CLUSTER = "-ERR This instance has cluster support disabled"
TOPOLOGY = [("CLUSTER", name) for name in ("SLOTS", "SHARDS", "NODES", "MYID")]
KEYS = [b"a", b"b", b"c"]


def library(name):
    return "CLIENT", "SETINFO", "LIB-NAME", name


def named(name):
    return "CLIENT", "SETNAME", name


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_needs_no_option_at_the_same_port(cluster, at, protocol):
    cluster.connect(at)
    port, reads = cluster.proxy_ports[at], LoadBalancingStrategy.ROUND_ROBIN
    with RedisCluster("127.0.0.1", port, protocol=protocol, load_balancing_strategy=reads) as client:
        assert [node.name for node in client.get_nodes()] == [f"127.0.0.1:{port}"]
        assert client.pipeline().incr("a").incr("b").incr("c").execute() == [1, 1, 1]
        assert client.mget_nonatomic(KEYS) == [b"1"] * 3
        assert (sorted(client.scan_iter()), client.dbsize()) == (KEYS, 3)


@pytest.mark.slow
def test_redis_py_works_through_another_port_and_a_failover(start_cluster):
    cluster = start_cluster()
    cluster.connect(0)
    with closing(Forwarder(cluster.proxy_ports[0])) as forwarder:
        address = "127.0.0.1", forwarder.port

        async def count():
            async with redis.asyncio.RedisCluster(*address, address_remap=lambda _: address) as other:
                return [await other.incr(key) for key in KEYS]

        with RedisCluster(*address, address_remap=lambda _: address) as client:
            assert [client.incr(key) for key in KEYS] == [1, 1, 1]
            assert cluster.admins[1].ask("SET", "{c}last", 1) == b"OK"
            assert cluster.admins[1].ask("WAIT", 1, 0) == 1
            cluster.nodes[1].kill()
            forwarder.cut()
            assert client.get("c") == b"1"
            assert asyncio.run(count()) == [2, 2, 2]
            assert [node.port for node in client.get_nodes()] == [forwarder.port]


def told(client):
    """The host and port that a client is given. All replies must agree on them."""
    [[first, last, [host, port, node_id, _]]], [shard], nodes, myid = client.pipeline(*TOPOLOGY)
    assert (first, last, myid) == (0, 16383, node_id)
    assert nodes == b"%b %b:%d@0 myself,master - 0 0 1 connected 0-16383\n" % (node_id, host, port)
    [node] = as_map(shard)[b"nodes"]
    assert as_map(shard)[b"slots"] == [0, 16383]
    assert as_map(node) == {
        b"id": node_id, b"tls-port" if isinstance(client.socket, ssl.SSLSocket) else b"port": port,
        b"ip": host, b"endpoint": host, b"role": b"master", b"replication-offset": 0, b"health": b"online",
    }  # fmt: skip
    return host.decode(), port


def as_map(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


@pytest.mark.parametrize("protocol", [2, 3])
def test_only_libraries_that_understand_an_empty_host_get_one(cluster, protocol):
    def host_for(*setup):
        host, port = told(cluster.connect(3, ("HELLO", protocol), *setup))
        assert port == cluster.proxy_ports[3]
        return host

    assert host_for() == host_for(named("billing")) == "127.0.0.1"  # phpredis and redis-rb
    for name in ("jedis", "go-redis(,go1.24)", "ioredis", "node-redis(tag)", "valkey-java", "new"):
        assert host_for(library(name)) == "127.0.0.1"
    for name in ("redis-py(django)", "valkey-py", "GlidePy", "redis-rs", "predis", "Lettuce"):
        assert host_for(library(name), named("billing")) == ""


def test_the_address_is_announced_or_taken_from_the_connection(
    start_single, free_port, tls_arguments, certificates
):
    port, tls_port = free_port(), free_port()
    connect = start_single(
        *tls_arguments, "--tls-auth-clients", "no", "--cluster-enabled", "yes",
        "--bind", "127.0.0.1", "127.0.0.2",
        "--cluster-proxy-port", str(port), "--cluster-proxy-tls-port", str(tls_port),
    )  # fmt: skip
    context = ssl.create_default_context(cafile=certificates / "ca.crt")

    def address_for(name, server_name=None):
        dial = partial(socket.create_connection, ("127.0.0.2", tls_port if server_name else port), 60)
        client.socket.close()
        client.socket = wait_until(dial, not_yet=ConnectionRefusedError)
        if server_name:
            client.socket = context.wrap_socket(client.socket, server_hostname=server_name)
        assert client.ask(*library(name)) == b"OK"
        return told(client)

    admin, client = connect(), connect()
    assert admin.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
    assert address_for("jedis") == ("127.0.0.2", port)
    assert address_for("jedis", "node.example") == ("node.example", tls_port)
    assert address_for("ioredis", "node.example") == ("127.0.0.2", tls_port)

    announce = partial(admin.ask, "CONFIG", "SET", "cluster-announce-proxy-endpoint")
    for value, address in {
        "db.example": ("db.example", port),
        ":6380": ("127.0.0.2", 6380),
        "[fd00::1]:6380": ("fd00::1", 6380),
    }.items():
        assert announce(value) == b"OK"
        assert address_for("jedis") == address
    assert address_for("jedis", "node.example") == ("fd00::1", 6380)
    assert address_for("redis-py") == ("", 6380)
    for wrong in ("fd00::1", "a b", "db.example:65536", "redis://db.example"):
        assert "Give a host and an optional port" in announce(wrong)
    assert admin.ask("CONFIG", "SET", "cluster-inside-networks", "127.0.0.0/8") == b"OK"
    assert address_for("jedis") == ("127.0.0.2", port)


def test_probes_for_the_mode_find_one_server(cluster):
    for setup in (
        *map(library, ("SE.Redis-aspnet", "NRedisStack(.NET_v8.0)", "valkey", "rueidis")),
        named("web-1(SE.Redis-v2.6.70)"),
        ("SELECT", 1),
    ):
        assert cluster.connect(0, setup).pipeline(*TOPOLOGY, ("CLUSTER", "INFO")) == [NO_CLUSTER] * 5
    for setup in (("PING",), named("web-1")):  # ctl, and StackExchange.Redis before 2.5
        assert cluster.connect(0, setup).pipeline(*TOPOLOGY[2:]) == [NO_CLUSTER] * 2


def test_clients_get_the_reply_that_they_start_with(cluster):
    for setup in (library("jedis"), named("lettuce#ClusterTopologyRefresh")):
        assert b" myself,master " in cluster.connect(0, setup).ask("CLUSTER", "NODES")
    client = cluster.connect(0)
    assert as_map(client.ask("CLUSTER", "SHARDS")[0])[b"slots"] == [0, 16383]  # redis-cluster-client
    info = client.ask("CLUSTER", "INFO")  # iovalkey
    assert b"cluster_size:1\r\n" in info
    assert b"cluster_state" not in info
    assert cluster.connect(3, library("jedis")).ask("CLUSTER", "MYID") == (
        client.info("server")["run_id"].encode()
    )


def test_readonly_does_not_read_from_a_replica(cluster):
    client = cluster.connect(3, ("READONLY",))
    before = cluster.admins[3].info("stats")["keyspace_hits"]
    assert client.pipeline(("SET", "c", 1), ("WAIT", 1, 0), ("GET", "c")) == [b"OK", 1, b"1"]
    assert cluster.admins[3].info("stats")["keyspace_hits"] == before
