"""Pub/sub and transactions across a cluster of processes, one of them a redis-server, through redis-py."""

import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster

from connections import cluster_client, redis_client
from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = [pytest.mark.costly, pytest.mark.cache_mode]

DEADLINE_S = 20.0


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(config={"cluster-node-timeout": 15_000}) as cluster:
        yield cluster


def connect(server: Server) -> redis.Redis:
    return redis_client(server, decode_responses=False)


def hand_over(slot: int, source: Server, target: Server) -> None:
    """Moves a slot that has no keys."""
    with connect(source) as at_source, connect(target) as at_target:
        ids = {node: node.execute_command("CLUSTER", "MYID") for node in (at_source, at_target)}
        at_target.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[at_source])
        at_source.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[at_target])
        for node in (at_target, at_source):
            node.execute_command("CLUSTER", "SETSLOT", slot, "NODE", ids[at_target])


@pytest.fixture
def redis_node(cluster: Cluster) -> Iterator[Server]:
    """A redis-server that has joined the cluster, with no slots."""
    guest = cluster.join(cluster.start_node(server=program("redis-server")))
    yield guest
    guest.kill()
    for node in cluster.nodes[:6]:
        node.call("CLUSTER", "FORGET", guest.node_id)


def next_message(pubsub: Any, **options: Any) -> Any:
    """The next message that is not a confirmation."""
    end_s = time.monotonic() + DEADLINE_S
    while time.monotonic() < end_s:
        message = pubsub.get_message(ignore_subscribe_messages=True, timeout=0.1, **options)
        if message is not None:
            return message
    raise AssertionError("no message came")


def test_no_message_is_lost_in_a_cluster_that_has_just_formed(cluster: Cluster) -> None:
    """It comes first: some links have not yet carried a heartbeat from a known node."""
    publish_everywhere(cluster.nodes[:6])


def test_what_is_published_at_any_node_is_received_at_every_node(
    cluster: Cluster, redis_node: Server
) -> None:
    """Also at a redis-server, and from one."""
    publish_everywhere([*cluster.nodes[:6], redis_node])


def publish_everywhere(everywhere: Sequence[Server]) -> None:
    """Each node's message must reach a subscriber of each node, by name and by pattern."""
    listeners = []
    for server in everywhere:
        listener = connect(server).pubsub()
        listener.subscribe("news")
        listener.psubscribe("n*")
        assert [listener.get_message(timeout=5)["type"] for _ in range(2)] == ["subscribe", "psubscribe"]
        listeners.append(listener)
    for server in everywhere:
        with connect(server) as node:
            assert node.publish("news", f"from {server.port}") == 2
        for listener in listeners:
            heard = [next_message(listener) for _ in range(2)]
            assert [(one["type"], one["data"]) for one in heard] == [
                ("message", b"from %d" % server.port), ("pmessage", b"from %d" % server.port),
            ]  # fmt: skip
    for listener in listeners:
        listener.close()


def test_shard_channels_are_received_in_their_shard_alone(cluster: Cluster) -> None:
    primary, [replica] = cluster.primary_of(b"orders"), cluster.replicas_of(b"orders")
    outside = next(server for server in cluster.nodes[:6] if server not in (primary, replica))
    listeners = []
    for server in (primary, replica):
        listener = connect(server).pubsub()
        listener.ssubscribe("orders")
        assert listener.get_message(timeout=5)["type"] == "ssubscribe"
        listeners.append(listener)
    with connect(outside) as node, pytest.raises(redis.ResponseError, match=f":{primary.port}$"):
        node.execute_command("SPUBLISH", "orders", "x")
    with connect(outside) as node, pytest.raises(redis.ResponseError, match=f":{primary.port}$"):
        node.execute_command("SSUBSCRIBE", "orders")
    for server in (primary, replica):
        with connect(server) as node:
            assert node.execute_command("SPUBLISH", "orders", f"from {server.port}") == 1
        for listener in listeners:
            message = next_message(listener)
            assert (message["type"], message["data"]) == ("smessage", b"from %d" % server.port)
    with connect(primary) as node, pytest.raises(redis.ResponseError, match="hash to the same slot"):
        node.execute_command("SSUBSCRIBE", "orders", "other")
    for listener in listeners:
        listener.close()


def test_redis_pys_cluster_client(cluster: Cluster) -> None:
    with cluster_client(cluster, decode_responses=False) as client:
        listener = client.pubsub()
        listener.subscribe("plain")
        listener.ssubscribe("{a}shard")
        listener.ssubscribe("{b}shard")
        assert listener.get_message(timeout=5)["type"] == "subscribe"
        client.publish("plain", "one")
        assert next_message(listener)["data"] == b"one"
        for channel in ("{a}shard", "{b}shard"):
            wait_until(partial(client.spublish, channel, f"to {channel}"), "the subscription has arrived")
            end_s = time.monotonic() + DEADLINE_S
            message = None
            while message is None and time.monotonic() < end_s:
                message = listener.get_sharded_message(ignore_subscribe_messages=True, timeout=0.1)
            assert message is not None
            assert message["data"] == f"to {channel}".encode()
        shard_channels = set(client.pubsub_shardchannels(target_nodes=RedisCluster.ALL_NODES))
        assert shard_channels >= {b"{a}shard", b"{b}shard"}
        counts = client.pubsub_numsub("plain", target_nodes=RedisCluster.ALL_NODES)
        assert sum(count for _, count in counts) == 1
        listener.close()


def test_subscribers_of_a_slot_that_moves_are_notified(cluster: Cluster) -> None:
    """An empty slot is handed to another primary and back."""
    channel = b"moving"
    slot = key_slot(channel)
    source, [replica] = cluster.primary_of(channel), cluster.replicas_of(channel)
    target = next(node for node in cluster.primaries if node is not source)
    listeners = []
    for server in (source, replica):
        listener = connect(server).pubsub()
        listener.ssubscribe(channel)
        assert listener.get_message(timeout=5)["type"] == "ssubscribe"
        listeners.append(listener)
    hand_over(slot, source, target)
    for listener in listeners:
        message = None
        end_s = time.monotonic() + DEADLINE_S
        while message is None and time.monotonic() < end_s:
            message = listener.get_message(timeout=0.1)
        assert message is not None
        assert (message["type"], message["channel"], message["data"]) == ("sunsubscribe", channel, 0)
        listener.close()
    cluster.settle()
    assert cluster.primary_of(channel) is target
    hand_over(slot, target, source)
    cluster.settle()
    assert cluster.primary_of(channel) is source


# Transactions


def test_transactions_through_the_cluster_client(cluster: Cluster) -> None:
    with cluster_client(cluster, decode_responses=False) as client:
        with client.pipeline(transaction=True) as pipe:
            pipe.set("{t}a", 1).incr("{t}a").hset("{t}h", "f", "v")
            assert pipe.execute()[1:] == [2, 1]
        with (
            client.pipeline(transaction=True) as pipe,
            pytest.raises(redis.exceptions.CrossSlotTransactionError),
        ):
            pipe.set("{t}a", 1).set("{u}a", 1).execute()
        with client.pipeline(transaction=True) as pipe:
            pipe.watch("{t}a")
            assert pipe.get("{t}a") == b"2"
            client.set("{t}a", 10)
            pipe.multi()
            pipe.incr("{t}a")
            with pytest.raises(redis.WatchError):
                pipe.execute()
        assert client.get("{t}a") == b"10"


def test_optimistic_increments_lose_none(cluster: Cluster) -> None:
    """Four clients increment by WATCH, GET, MULTI, SET, EXEC, again when another was first."""
    server = cluster.primary_of(b"counter")

    def increment() -> None:
        with connect(server) as client:
            for _ in range(50):
                client.transaction(
                    lambda pipe: (
                        value := int(pipe.get("counter") or 0),
                        pipe.multi(),
                        pipe.set("counter", value + 1),
                    ),
                    "counter",
                )

    threads = [threading.Thread(target=increment) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    with connect(server) as client:
        assert client.get("counter") == b"200"


def test_a_slot_that_moves_away_before_exec(cluster: Cluster) -> None:
    slot = key_slot(b"{leaving}")
    source = cluster.primary_of(b"{leaving}")
    target = next(node for node in cluster.primaries if node is not source)
    with connect(source) as client:
        connection = client.connection_pool.get_connection()
        try:
            for args in (["MULTI"], ["SET", "{leaving}", "v"]):
                connection.send_command(*args)
                connection.read_response()
            hand_over(slot, source, target)
            connection.send_command("EXEC")
            with pytest.raises(redis.ResponseError, match=f"{slot} 127.0.0.1:{target.port}"):
                connection.read_response()
            connection.send_command("EXEC")
            with pytest.raises(redis.ResponseError, match="EXEC without MULTI"):
                connection.read_response()
        finally:
            client.connection_pool.release(connection)
    cluster.settle()
    assert cluster.primary_of(b"{leaving}") is target
    hand_over(slot, target, source)
    cluster.settle()
    assert cluster.primary_of(b"{leaving}") is source
