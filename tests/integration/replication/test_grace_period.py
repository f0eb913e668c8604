"""During planned work, writes wait for missing replicas: but not for ever, and never unconfirmed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import redis

from gossip.messages import MessageType
from shoal.testing import Cluster, Node, Server
from waiting import TIMEOUT_S, wait_until

DURABLE = {"min-replicas-to-acknowledge": 1, "min-replicas-acknowledge-timeout": 60_000}


@contextmanager
def sent(server: Server, *args: object) -> Iterator[redis.Connection]:
    connection = redis.Connection(host=server.host, port=server.port, socket_timeout=TIMEOUT_S)
    try:
        connection.send_command(*args)
        yield connection
    finally:
        connection.disconnect()


def call(server: Server, *args: object) -> Any:
    with redis.Redis.from_url(server.url, socket_timeout=TIMEOUT_S) as client:
        return client.execute_command(*args)


def await_info(server: Server, name: str, value: object) -> None:
    wait_until(lambda: call(server, "INFO").get(name) == value, f"{name} is {value}")


@pytest.fixture
def pair() -> Iterator[tuple[Node, Node]]:
    with Node(config=DURABLE) as primary, Node(config=DURABLE) as replica:
        call(replica, "REPLICAOF", primary.host, primary.port)
        await_info(primary, "confirmation_state", "ok")
        yield primary, replica


def test_writes_fail_only_when_the_period_expires(pair: tuple[Node, Node]) -> None:
    primary, replica = pair
    call(primary, "CONFIG", "SET", "min-replicas-acknowledge-timeout", 1)
    call(primary, "REPLCONF", "GRACE-PERIOD", 600_000)
    replica.pause()
    with sent(primary, "SET", "early", 1) as early:
        wait_until(lambda: call(primary, "GET", "early"))
        replica.kill()
        await_info(primary, "confirmation_state", "waiting")
        with sent(primary, "SET", "late", 1) as late:
            await_info(primary, "blocked_clients", 1)
            assert not early.can_read(0.05)
            call(primary, "REPLCONF", "GRACE-PERIOD", 1)
            with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
                late.read_response()
        with pytest.raises(redis.ResponseError, match="UNCONFIRMED"):
            early.read_response()
    assert call(primary, "GET", "late") is None


def test_a_primary_promoted_by_failover_waits_for_its_replica(pair: tuple[Node, Node]) -> None:
    """The test sends FAILOVER's request itself, so that the old primary follows late."""
    old, new = pair
    info = call(new, "INFO")
    with sent(new, "PSYNC", info["master_replid"], info["master_repl_offset"] + 1, "FAILOVER"):
        await_info(new, "role", "master")
    with sent(new, "SET", "k", "v") as writer:
        wait_until(lambda: writer.can_read() or call(new, "INFO")["blocked_clients"])
        call(old, "REPLICAOF", new.host, new.port)
        assert writer.read_response() == b"OK"
    assert call(old, "GET", "k") == b"v"
    assert call(new, "INFO")["grace_period_active"] == 0


def test_a_primary_steps_down_only_when_its_writes_are_confirmed() -> None:
    config = DURABLE | {"min-replicas-to-acknowledge": 2, "cluster-manual-failover-timeout": 60_000}
    with Cluster(shards=1, replicas=2, config=config | {"cluster-node-timeout": 60_000}) as cluster:
        primary, (candidate, slow) = cluster.primary_of("k"), cluster.replicas_of("k")
        await_info(primary, "confirmation_state", "ok")
        slow.pause()
        with sent(primary, "SET", "k", "v") as writer:
            wait_until(lambda: call(candidate, "DBSIZE"))
            call(candidate, "CLUSTER", "FAILOVER")
            wait_until(lambda: "Manual failover requested" in primary.log)
            assert not writer.can_read(0.3)
            slow.resume()
            assert writer.read_response() == b"OK"
        await_info(candidate, "role", "master")
        assert call(candidate, "SET", "k", "w")


def test_a_primary_gives_away_its_last_slots_only_when_its_writes_are_confirmed() -> None:
    with Cluster(shards=2, config=DURABLE | {"cluster-node-timeout": 60_000}) as cluster:
        (source, target), [slow] = cluster.primaries, cluster.replicas_of("k")
        assert call(source, "SET", "k", "old"), "a new cluster accepts writes at once"
        slow.pause()
        with sent(source, "SET", "k", "new") as writer:
            wait_until(lambda: call(source, "GET", "k") == b"new")
            target_id = call(target, "CLUSTER", "MYID")
            call(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8191, "NODE", target_id)
            assert not writer.can_read(1)
            slow.resume()
            assert writer.read_response() == b"OK"
        await_info(source, "role", "slave")
        assert call(target, "GET", "k") == b"new"


def test_writes_wait_until_a_primary_hears_that_its_replica_has_taken_over() -> None:
    config = DURABLE | {"cluster-manual-failover-timeout": 60_000, "cluster-node-timeout": 60_000}
    with Cluster(shards=1, config=config) as cluster:
        primary, replica = cluster.nodes
        call(primary, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", int(MessageType.FAILOVER_AUTH_REQUEST))
        call(replica, "CLUSTER", "FAILOVER")
        wait_until(lambda: "Manual failover requested" in primary.log)
        call(primary, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", -2)
        call(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
        await_info(primary, "connected_slaves", 0)
        with sent(primary, "SET", "k", "v") as writer:
            wait_until(lambda: writer.can_read() or call(primary, "INFO")["blocked_clients"])
            call(primary, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
            call(primary, "CLUSTER", "MEET", replica.host, replica.port)  # a PING may have been dropped
            with pytest.raises(redis.ResponseError, match=f":{replica.port}"):
                writer.read_response()
