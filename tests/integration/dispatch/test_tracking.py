"""Client-side caching with real processes: through redis-py, on a replica, and across a move of slots."""

from typing import Any

import redis
from redis.cache import CacheConfig

from connections import raw_client
from gossip.slots import key_slot
from waiting import wait_until


def tracker(node: Any, *args: str | int) -> Any:
    client = raw_client(node)
    client.call("HELLO", 3)
    assert client.call("CLIENT", "TRACKING", "ON", *args) == b"OK"
    return client


def pushed(client: Any) -> Any:
    """The keys of the next push."""
    kind, keys = client.reply()
    assert kind == b"invalidate"
    return keys


def test_redis_py_keeps_what_it_reads(ready_node) -> None:
    """A hit asks nobody; every kind of change is seen, as is what the client itself changes."""
    port = ready_node().port
    with (
        redis.Redis(port=port, protocol=3, cache_config=CacheConfig()) as cached,
        redis.Redis(port=port) as plain,
    ):
        plain.mset({"a": 1, "b": 2})
        plain.hset("h", "f", "v")
        for _ in range(3):
            assert [cached.get("a"), cached.mget("a", "b"), cached.hgetall("h")] == [
                b"1", [b"1", b"2"], {b"f": b"v"},
            ]  # fmt: skip
        stats = plain.info("commandstats")
        assert [stats[f"cmdstat_{name}"]["calls"] for name in ("get", "mget", "hgetall")] == [1, 1, 1]
        plain.set("a", 3)
        wait_until(lambda: cached.get("a") == b"3", "a change is told")
        assert cached.mget("a", "b") == [b"3", b"2"]
        cached.set("a", 4)
        assert cached.get("a") == b"4"
        plain.hdel("h", "f")
        wait_until(lambda: cached.hgetall("h") == {}, "a removal is told")
        plain.pexpire("b", 1)
        wait_until(lambda: cached.get("b") is None, "expiry is told")
        assert cached.get("a") == b"4"
        plain.flushall()
        wait_until(lambda: cached.get("a") is None, "an emptied database is told")


def test_readers_of_a_replica_are_notified(ready_node) -> None:
    """Of what its primary changes, and of another data set."""
    primary, replica = ready_node("--enable-debug-command", "yes"), ready_node()
    writer, orders = primary.connect(), replica.connect()
    writer.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)  # two changes that arrive together are one invalidation
    writer.call("SET", "k", 1)
    orders.call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: orders.call("GET", "k") == b"1", "the replica has the data")
    reader, listener = tracker(replica), tracker(replica, "BCAST")
    assert reader.call("GET", "k") == b"1"
    writer.call("SET", "k", 2)
    assert pushed(reader) == pushed(listener) == [b"k"]
    assert reader.call("GET", "k") == b"2"
    writer.call("SET", "k", 3, "PX", 1)
    assert pushed(reader) == pushed(listener) == [b"k"]
    wait_until(lambda: writer.call("GET", "k") is None)
    assert pushed(listener) == [b"k"], "the primary says when a key is over"
    orders.call("REPLICAOF", "NO", "ONE")
    writer.call("SET", "other", 1)
    orders.call("REPLICAOF", "127.0.0.1", ready_node().port)
    assert pushed(reader) is None
    assert pushed(listener) is None


def test_keys_of_lost_slots_are_invalidated(new_cluster) -> None:
    """Of all their keys that were read, and of those that were not there when they were."""
    cluster = new_cluster(1)
    one, other = cluster.nodes[0], cluster.join(cluster.start_node())
    orders, taker = raw_client(one), raw_client(other)
    taker_id = taker.call("CLUSTER", "MYID")
    reader = tracker(one)

    slot = key_slot(b"nothing")
    reader.call("GET", "nothing")
    # An import raises the taker's epoch, so that the owner's next heartbeat does not take the slot back.
    assert taker.call("CLUSTER", "SETSLOT", slot, "IMPORTING", one.node_id) == b"OK"
    for each in (taker, orders):
        assert each.call("CLUSTER", "SETSLOT", slot, "NODE", taker_id) == b"OK"
    assert pushed(reader) == [b"nothing"]

    slot = key_slot(b"{moves}")
    orders.call("SET", "{moves}:1", 1)
    orders.call("SET", "stays", 1)
    reader.call("MGET", "{moves}:1", "{moves}:2")
    reader.call("GET", "stays")
    assert orders.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", taker_id) == b"OK"
    assert sorted(pushed(reader) + pushed(reader)) == [b"{moves}:1", b"{moves}:2"]
    orders.call("SET", "stays", 2)
    assert pushed(reader) == [b"stays"], "and nothing else"
