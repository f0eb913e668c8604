"""What a slot leaves behind on a node must not count when it returns."""

from collections.abc import Callable
from functools import partial

import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection

SLOT = key_slot(b"b")
NewCluster = Callable[..., Cluster]
eventually = partial(wait_until, not_yet=Error)


def connect(node: Server) -> Connection:
    return Connection(node.port, None, {}, TIMEOUT_S)


def begin_move(source: Server, target: Server) -> None:
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)


def await_move(source: Server, target: Server) -> None:
    eventually(lambda: target.call("TYPE", "b"))
    with connect(source) as client:
        wait_until(lambda: client.exchange(("TYPE", "b"))[0].startswith(b"-MOVED"))


@pytest.mark.parametrize("way", ["atomic", "by keys", "claimed"])
def test_a_watch_ends_when_its_slot_leaves(new_cluster: NewCluster, way: str) -> None:
    source, target = new_cluster(2).nodes
    with connect(source) as watcher, connect(source) as bystander, connect(target) as writer:
        watcher.call("WATCH", "b")
        bystander.call("WATCH", "c")
        if way == "atomic":
            begin_move(source, target)
        else:
            target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
            node, action = (source, "MIGRATING") if way == "by keys" else (target, "NODE")
            node.call("CLUSTER", "SETSLOT", SLOT, action, target.node_id)
        if way != "by keys":
            await_move(source, target)
        writer.ask([("ASKING",), ("SET", "b", 1)])
        if way != "by keys":
            begin_move(target, source)
            await_move(target, source)
        transaction = [("MULTI",), ("GET", "c"), ("EXEC",)]
        assert [each.ask(transaction)[2] for each in (watcher, bystander)] == [None, [None]]


@pytest.mark.cache_mode  # it restarts from a snapshot
def test_a_source_restarts_before_its_replica_has_all_deletions(new_cluster: NewCluster) -> None:
    cluster = new_cluster(2, {"cluster-replica-no-failover": "yes"})
    source, target = cluster.nodes
    source.call("SET", "c", 1)
    source.call("DEBUG", "POPULATE", 50_000, "{b}")
    source.call("DEBUG", "POPULATE", 1000, "{c}")
    replica = cluster.join(cluster.start_node(), replica_of=source)
    wait_until(lambda: source.call("WAIT", 1, 0))
    with connect(source) as client:
        client.send(("BLPOP", "b", 0), ("SHUTDOWN", "SAVE", "NOW"))
        wait_until(lambda: b"blocked_clients:1" in source.call("INFO", "clients"))
        begin_move(source, target)
        wait_until(lambda: "bye bye" in source.log)
        source.kill()
    source.restart()
    eventually(lambda: source.call("DEL", "c") >= 0)
    eventually(lambda: not replica.call("KEYS", "c"))
    assert replica.call("DBSIZE") == 1000


def test_keys_of_an_interrupted_import_replace_no_later_ones(new_cluster: NewCluster) -> None:
    """The restarted target keeps them until every primary has answered."""
    source, target, third = new_cluster(3, {"cluster-node-timeout": 60_000}).nodes
    source.call("SET", "b", "old")
    source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    begin_move(source, target)
    wait_until(lambda: any(b"old" in each.read_bytes() for each in target.directory.glob("*/*.incr.aof")))
    third.pause()
    target.kill()
    target.restart()
    open_slot = partial(target.call, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
    with pytest.raises(Error, match="TRYAGAIN"):
        open_slot()
    third.resume()
    eventually(open_slot)


def test_a_cached_key_is_invalidated_when_its_slot_arrives(new_cluster: NewCluster) -> None:
    cluster = new_cluster(2)
    source, target = cluster.nodes
    replica = cluster.join(cluster.start_node(), replica_of=target)
    source.call("SET", "b", 1)
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, target.address)
    begin_move(source, target)
    with connect(replica) as client:
        client.ask([("HELLO", 3), ("READONLY",), ("CLIENT", "TRACKING", "ON")])
        wait_until(lambda: client.exchange(("GET", "b")) == [b"_\r\n"])
        replica.call("DEBUG", "FAULT", "HEAL")
        assert client.next_message()[0] == b"invalidate"


@pytest.mark.parametrize("sync", ["partial", "full"])
def test_a_lagging_replica_signals_the_keys_that_arrive(new_cluster: NewCluster, sync: str) -> None:
    cluster = new_cluster(2)
    source, target = cluster.nodes
    replica = cluster.join(cluster.start_node(), replica_of=target)
    source.call("XADD", "b", "1-1", "f", "v")
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, target.address)
    if sync == "full":
        wait_until(lambda: b"connected_slaves:0" in target.call("INFO", "replication"))
        target.call("CONFIG", "SET", "repl-backlog-size", 16384)
        for _ in range(8):
            target.call("SET", "a", bytes(1 << 18))
    begin_move(source, target)
    with connect(replica) as watcher, connect(replica) as reader:
        for client in (watcher, reader):
            client.call("READONLY")
        wait_until(lambda: watcher.exchange(("WATCH", "b")) == [b"+OK\r\n"])
        reader.send(("XREAD", "BLOCK", 0, "STREAMS", "b", 0))
        wait_until(lambda: b"blocked_clients:1" in replica.call("INFO", "clients"))
        replica.call("DEBUG", "FAULT", "HEAL")
        eventually(lambda: replica.call("KEYS", "b"))
        assert watcher.ask([("MULTI",), ("XLEN", "b"), ("EXEC",)])[2] is None
        assert b"1-1" in reader.replies()[0]


def test_a_key_that_returns_at_once_is_not_deleted_as_a_leftover(new_cluster: NewCluster) -> None:
    cluster = new_cluster(2)
    source, target = cluster.nodes
    source.call("DEBUG", "POPULATE", 50_000, "{b}")
    replica = cluster.join(cluster.start_node(), replica_of=source)
    wait_until(lambda: source.call("WAIT", 1, 0))
    writes = [each for number in range(20) for each in [("ASKING",), ("SET", f"{{b}}:{number}", "new")]]
    with connect(source) as client:
        client.send(("BLPOP", "b", 0), ("CLUSTER", "SETSLOT", SLOT, "IMPORTING", target.node_id), *writes)
        wait_until(lambda: b"blocked_clients:1" in source.call("INFO", "clients"))
        begin_move(source, target)
        assert set(client.replies()[1:]) == {b"+OK\r\n"}
    wait_until(lambda: replica.call("DBSIZE") <= 20)
    with connect(source) as client:
        client.ask([("SET", "c", 1), ("WAIT", 1, 0)])
    assert replica.call("DBSIZE") == 21
