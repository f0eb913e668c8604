"""CLUSTER SETSLOT is propagated to the replicas first, by real processes."""

import time
from collections.abc import Callable
from itertools import count

import pytest

from connections import raw_client
from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster, Server
from waiting import wait_until

SLOT = 77


class Shard:
    """A primary with all slots, an empty one, and replicas of the first."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        [self.node] = cluster.nodes
        self.primary = raw_client(self.node)
        self.other_id = self._start(2).node_id

    def _start(self, epoch: int, server: str | None = None, primary: Server | None = None) -> Server:
        """Equal epochs would be resolved at some later time, with a write to disk."""
        node = self._cluster.start_node(server=server)
        node.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        return self._cluster.join(node, replica_of=primary)

    def map(self) -> str:
        return str(self.primary.call("CLUSTER", "NODES"), "ascii")

    def setslot(self, *args: str | int) -> str:
        reply = self.primary.call("CLUSTER", "SETSLOT", SLOT, *args)
        return reply.decode() if isinstance(reply, bytes) else str(reply)

    def add_replica(self, server: str | None = None) -> Server:
        return self._start(3, server, self.node)


@pytest.fixture
def shard(new_cluster: Callable[..., Cluster]) -> Shard:
    return Shard(new_cluster(1, {"cluster-node-timeout": 30_000}))


def test_the_replica_has_it_first(shard: Shard) -> None:
    node = shard.add_replica()
    replica = raw_client(node)
    is_open = f"[{SLOT}->-{shard.other_id}]"
    assert shard.setslot("MIGRATING", shard.other_id, "TIMEOUT", 15_000) == "OK"
    assert is_open in str(replica.call("CLUSTER", "NODES"))
    refused = replica.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    assert str(refused) == "ERR Please use SETSLOT only with masters."

    node.pause()
    try:
        refused = shard.setslot("STABLE", "TIMEOUT", 100)
        assert refused == "NOREPLICAS Not enough good replicas to write."
        assert is_open in shard.map(), "nothing was done"
    finally:
        node.resume()
    assert shard.setslot("STABLE", "TIMEOUT", 15_000) == "OK"
    assert is_open not in shard.map()
    assert is_open not in str(replica.call("CLUSTER", "NODES"))
    assert "sending an error to its primary" not in node.log


@pytest.mark.cache_mode  # the default mode syncs each change
def test_without_a_timeout_nobody_waits(shard: Shard) -> None:
    """Who moves slot by slot pays neither for a slow replica nor for a slow disk; the replica hears it first
    of all that comes after.
    """
    node = shard.add_replica()
    replica = raw_client(node)
    assert shard.primary.call("DEBUG", "FAULT", "SLOW-SYNC", 5_000, 60_000) == b"OK"
    node.pause()
    try:
        started_s = time.monotonic()
        for order in (("MIGRATING", shard.other_id), ("STABLE",), ("MIGRATING", shard.other_id)):
            assert shard.setslot(*order) == "OK"
        assert time.monotonic() - started_s < 5
        assert f"[{SLOT}->-{shard.other_id}]" in shard.map()
    finally:
        node.resume()
        shard.primary.call("DEBUG", "FAULT", "HEAL")
    is_open = f"[{SLOT}->-{shard.other_id}]"
    wait_until(lambda: is_open in str(replica.call("CLUSTER", "NODES")), "the replica has it")


@pytest.mark.cache_mode  # a shard without a record replicates asynchronously
def test_the_successor_of_a_killed_primary_has_all_acknowledged_writes(shard: Shard) -> None:
    node = shard.add_replica()
    replica = raw_client(node)
    assert shard.primary.call("WAIT", 1, 0) == 1, "the replica gets the stream"
    for slot in range(100, 120):
        assert shard.primary.call("CLUSTER", "SETSLOT", slot, "MIGRATING", shard.other_id) == b"OK"
    shard.node.kill()
    last = f"[119->-{shard.other_id}]"
    wait_until(lambda: last in str(replica.call("CLUSTER", "NODES")), "all of it arrived")
    assert str(replica.call("CLUSTER", "NODES")).count("->-") == 20


@pytest.mark.parametrize("sync", ["partial", "full"])
@pytest.mark.parametrize("action", ["STABLE", "NODE"])
def test_a_replica_that_was_offline_learns_that_a_move_has_ended(
    shard: Shard, action: str, sync: str
) -> None:
    node = shard.add_replica()
    replica = raw_client(node)
    replica.call("READONLY")
    key = next(key for n in count() if key_slot(key := b"%d" % n) == SLOT)
    assert shard.setslot("MIGRATING", shard.other_id, "TIMEOUT", 15_000) == "OK"
    assert str(replica.call("GET", key)).startswith("ASK")
    node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, shard.node.address)
    wait_until(lambda: b"connected_slaves:0" in shard.primary.call("INFO", "replication"))
    assert shard.setslot(action, *[shard.node.node_id] * (action == "NODE")) == "OK"
    if sync == "full":
        shard.primary.call("DEBUG", "CHANGE-REPL-ID")
    shard.primary.call("SET", "later", 1)
    node.call("DEBUG", "FAULT", "HEAL")
    wait_until(lambda: replica.call("GET", "later") == b"1", "the replica has caught up")
    assert replica.call("GET", key) is None


def test_what_is_no_order(shard: Shard) -> None:
    for args, error in (
        (("STABLE", "TIMEOUT", "x"), "ERR timeout is not an integer or out of range"),
        (("STABLE", "TIMEOUT", -1), "ERR timeout is negative"),
        (("STABLE", "TIMEOUT"), "ERR Invalid CLUSTER SETSLOT action"),
        (("STABLE", "NOW", 1), "ERR Invalid CLUSTER SETSLOT action"),
        (("NODE",), "ERR Invalid CLUSTER SETSLOT action"),
        (("NODE", "f" * 40, "TIMEOUT", 100), "ERR Unknown node"),
    ):
        assert shard.setslot(*args).startswith(error), args


@pytest.mark.cache_mode
def test_setslot_is_not_propagated_to_redis_server(shard: Shard) -> None:
    """It would refuse the order in its primary's stream; it hears of it by gossip, as from redis-server."""
    replica = raw_client(shard.add_replica(program("redis-server")))
    assert shard.setslot("MIGRATING", shard.other_id) == "OK"
    assert f"[{SLOT}->-{shard.other_id}]" in shard.map()
    before = replica.call("INFO", "errorstats")
    shard.primary.call("SET", "{06S}", "v")
    wait_until(lambda: shard.primary.call("WAIT", 1, 1000) == 1, "the stream goes on")
    assert replica.call("INFO", "errorstats") == before
