"""A durable node at its start, in a long script, in the debugger, and without its data."""

import os
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle
from typing import Any

import pytest

from connections import raw_client
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection

CONFIG = {
    "min-replicas-to-acknowledge": 1,
    "min-replicas-acknowledge-timeout": 60_000,
    "cluster-node-timeout": 60_000,
    "enable-debug-command": "yes",
}
NewCluster = Callable[..., Cluster]
eventually = partial(wait_until, not_yet=Error)


def connect(port: int) -> Connection:
    return Connection(port, None, {}, TIMEOUT_S)


@pytest.fixture
def durable(new_cluster: NewCluster) -> NewCluster:
    def start(config: dict[str, Any] | None = None, shards: int = 1) -> Cluster:
        cluster = new_cluster(shards, CONFIG | (config or {}), replicas=1, voters=True, witness=shards == 1)
        for key in "ab":
            for node in (cluster.primary_of(key), *cluster.replicas_of(key)):
                wait_until(lambda node=node: b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO"))
        return cluster

    return start


@pytest.mark.cache_mode  # its only files are snapshots
def test_a_restarted_primary_shows_nothing_of_its_old_files(durable: NewCluster) -> None:
    cluster = durable({"save": "", "key-load-delay": 100_000, "min-replicas-acknowledge-timeout": 100})
    primary = cluster.primary_of("b")
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 60_000)  # until the restart
    primary.call("SET", "b", 1)
    primary.call("SAVE")
    primary.call("DEL", "b")
    cluster.replicas_of("b")[0].kill()
    primary.kill()
    with ThreadPoolExecutor(1) as pool:
        restarted = pool.submit(primary.restart)
        with wait_until(partial(connect, primary.port), not_yet=OSError) as client:
            while (replies := client.exchange(*[("KEYS", "*")] * 5000))[-1].startswith(b"-LOADING"):
                pass
        restarted.result()
    assert {reply.split()[0] for reply in replies} <= {b"-LOADING", b"-TRYAGAIN"}


def test_a_replica_starts_as_one_although_its_primary_has_no_address(durable: NewCluster) -> None:
    config = {"min-replicas-policy": "shrink", "cluster-replica-no-failover": "yes"}
    cluster = durable(config)
    primary, [replica] = cluster.primary_of("b"), cluster.replicas_of("b")
    primary.call("SET", "b", 1)
    assert primary.call("WAITAOF", 1, 1, 0) == [1, 1]
    primary.kill()
    (primary.directory / "nodes.conf").unlink()
    shutil.rmtree(primary.directory / "appendonlydir")
    primary.restart()
    wait_until(lambda: b"noaddr" in replica.call("CLUSTER", "NODES"))
    replica.restart()
    assert replica.call("ROLE")[0] == b"slave"
    replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
    eventually(lambda: replica.call("SET", "c", 1))
    assert replica.call("GET", "b") == b"1"


def test_a_primary_that_changes_its_shard_in_a_script_answers_no_read(durable: NewCluster) -> None:
    cluster = durable({"min-replicas-policy": "shrink", "busy-reply-threshold": 1}, shards=2)
    old, [successor], target = cluster.primary_of("b"), cluster.replicas_of("b"), cluster.primary_of("a")
    for node in set(cluster.nodes) - {old}:
        node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, old.node_id, old.address)
    successor.call("CLUSTER", "FAILOVER", "FORCE")
    eventually(lambda: successor.call("SET", "b", "new"))
    wait_until(lambda: min(target.call("CLUSTER", "SLOTS"))[2][1] == successor.port)
    successor.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8191, "NODE", target.node_id)
    eventually(lambda: target.call("GET", "b"))
    with connect(old.port) as client:
        client.send(("GET", "b"), ("EVAL_RO", "while true do end", 0))
        wait_until(lambda: "Slow script" in old.log)
        target.call("DEBUG", "FAULT", "HEAL")
        wait_until(lambda: f"myself,slave {target.node_id}" in (old.directory / "nodes.conf").read_text())
        old.call("SCRIPT", "KILL")
        assert client.replies()[0].startswith(b"-TRYAGAIN")


@pytest.mark.parametrize("has_replica", slow_after(1, [False, True]))
def test_a_debugged_script_waits_for_its_confirmation(durable: NewCluster, has_replica: bool) -> None:
    cluster = durable()
    primary = cluster.primary_of("b")
    client = raw_client(primary)
    client.call("SCRIPT", "DEBUG", "SYNC")
    client.call("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "b")
    if not has_replica:
        primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
        cluster.replicas_of("b")[0].pause()
    client.call("continue")
    assert ("OK" if has_replica else "UNCONFIRMED") in str(client.reply())


@pytest.mark.slow
def test_a_debugged_script_overwrites_no_write_of_another_primary(durable: NewCluster) -> None:
    cluster = durable()
    primary, [replica] = cluster.primary_of("b"), cluster.replicas_of("b")
    client = raw_client(primary)
    client.call("SCRIPT", "DEBUG", "SYNC")
    client.call("EVAL", "return redis.call('GET', KEYS[1]) or redis.call('SET', KEYS[1], 'second')", 1, "b")
    replica.call("CLUSTER", "FAILOVER", "FORCE")
    eventually(lambda: replica.call("SET", "b", "first"))
    eventually(lambda: primary.call("CLUSTER", "FAILOVER", "FORCE"))
    eventually(lambda: primary.call("GET", "b") and primary.call("WAIT", 1, 0))
    client.call("continue")
    assert "were not kept" in str(client.reply())
    assert primary.call("GET", "b") == b"first"


@pytest.mark.cache_mode  # its only files are snapshots
def test_no_save_replaces_the_only_copy_after_a_broken_sync(durable: NewCluster) -> None:
    cluster = durable({"repl-diskless-load": "flushdb", "save": "3600 1", "repl-backlog-size": 16384})
    primary, [replica] = cluster.primary_of("b"), cluster.replicas_of("b")
    primary.call("SET", "b", 1)
    replica.call("SAVE")
    for number in range(20):
        primary.call("SET", number, os.urandom(1_200_000))
    primary.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    replica.kill()
    replica.restart()
    wait_until(lambda: "Flushing old data" in replica.log.rpartition("Server initialized")[2])
    primary.kill()
    eventually(lambda: replica.call("DBSIZE") == 0)
    for command in ("SAVE", "BGSAVE"):
        with pytest.raises(Error, match="only copy"):
            replica.call(command)
    replica.restart()
    assert replica.call("KEYS", "*") == [b"b"]


def test_a_replica_that_wins_during_a_script_serves_only_as_a_primary(durable: NewCluster) -> None:
    [replica] = durable({"min-replicas-policy": "shrink", "busy-reply-threshold": 1}).replicas_of("b")
    with connect(replica.port) as client:
        script = ("EVAL_RO", "while true do end", 0)
        client.send(("CLUSTER", "FAILOVER", "FORCE"), script, ("GET", "b"), ("ROLE",))
        wait_until(lambda: "election won" in replica.log and "Slow script" in replica.log)
        replica.call("SCRIPT", "KILL")
        *_, value, role = client.replies()
    assert (value, role.split()[2]) == (b"$-1\r\n", b"master")


@pytest.mark.parametrize("is_promoted", slow_after(1, [False, True]))
def test_a_primary_whose_save_has_failed_hands_over(new_cluster: NewCluster, is_promoted: bool) -> None:
    """A node that is promoted in this state first needs its replicas to connect."""
    cluster = new_cluster(1, CONFIG, replicas=2, voters=True)
    for node in cluster.nodes:
        wait_until(lambda node=node: b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO"))
    cluster.primary_of("b").call("SET", "b", 1)
    failing = cluster.replicas_of("b")[0] if is_promoted else cluster.primary_of("b")
    failing.call("CONFIG", "SET", "save", "3600 1", "replica-ignore-disk-write-errors", "yes")
    (failing.directory / "dump.rdb").unlink(missing_ok=True)
    (failing.directory / "dump.rdb").mkdir()
    failing.call("BGSAVE", "SCHEDULE")
    wait_until(lambda: b"rdb_last_bgsave_status:err" in failing.call("INFO", "persistence"))
    if is_promoted:
        failing.call("CLUSTER", "FAILOVER", "FORCE")
        wait_until(lambda: "Failover election won" in failing.log)
    nodes = cycle(cluster.nodes)
    assert eventually(lambda: next(nodes).call("SET", "b", 1, "GET") or b"lost") == b"1"


@pytest.fixture
def three_copies(new_cluster: NewCluster) -> NewCluster:
    def start(config: dict[str, Any] | None = None) -> Cluster:
        cluster = new_cluster(1, CONFIG | (config or {}), replicas=2, voters=True)
        for node in cluster.nodes:
            wait_until(lambda node=node: node.call("CLUSTER", "INFO").count(b",") == 2, "all are in sync")
        return cluster

    return start


def figure(node: Server, name: str) -> int:
    return int(node.call("INFO").partition(f"\n{name}:".encode())[2].split()[0])


@pytest.mark.slow
def test_a_successor_has_the_stream_that_its_sibling_lacks(three_copies: NewCluster) -> None:
    """That is more than repl-backlog-size, and than maxmemory has room for."""
    cluster = three_copies({"min-replicas-to-acknowledge": 2, "repl-backlog-size": 5_000_000})
    primary, [ahead, behind] = cluster.primary_of("b"), cluster.replicas_of("b")
    primary.call("SETRANGE", "large", 72_000_000, "x")
    limit_bytes = figure(ahead, "used_memory") + 8_000_000
    ahead.call("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
    writes = [("SET", "b", bytes(50_000))] * 180
    with connect(primary.port) as client, connect(behind.port) as reader:
        behind.call("CONFIG", "SET", "busy-reply-threshold", 1, "cluster-replica-no-failover", "yes")
        reader.send(("EVAL_RO", "while true do end", 0))
        wait_until(lambda: "Slow script" in behind.log)
        client.send(("MULTI",), *writes, ("EXEC",))
        wait_until(lambda: ahead.call("DBSIZE") == 2)
        primary.kill()
        wait_until(lambda: "election won" in ahead.log)
        behind.call("SCRIPT", "KILL")
    ahead.call("CONFIG", "SET", "min-replicas-to-acknowledge", 1)
    eventually(lambda: ahead.call("SET", "b", 1))
    wait_until(lambda: figure(ahead, "repl_backlog_histlen") == figure(ahead, "repl_backlog_size"))
    assert (figure(ahead, "sync_full"), figure(ahead, "evicted_keys")) == (0, 0)


def test_a_successor_has_the_stream_that_its_sibling_was_dropped_for(three_copies: NewCluster) -> None:
    cluster = three_copies({"repl-backlog-size": 1_000_000})
    primary, [ahead, behind] = cluster.primary_of("b"), cluster.replicas_of("b")
    behind.call("DEBUG", "FAULT", "CUT-OFF", 600_000, primary.address)
    eventually(lambda: primary.call("SET", "b", 1))
    wait_until(lambda: behind.node_id.encode() not in ahead.call("CLUSTER", "INFO"))
    primary.call("SET", "b", bytes(1_500_000))
    primary.kill()
    eventually(lambda: ahead.call("SET", "b", 1))
    assert figure(ahead, "sync_full") == 0


@pytest.mark.slow
def test_a_replica_frees_the_stream_that_its_sibling_has(three_copies: NewCluster) -> None:
    cluster = three_copies({"min-replicas-to-acknowledge": 2, "repl-ping-replica-period": 1})
    cluster.primary_of("b").call("SET", "b", bytes(5_000_000))
    replica = cluster.replicas_of("b")[0]
    wait_until(lambda: figure(replica, "repl_backlog_histlen") < 2 * figure(replica, "repl_backlog_size"))
