"""Every node that may take over knows which slots are open."""

import pytest

from durable_moves import SLOT, eventually, follow, move_key, open_slot, own_line, set_voters
from seeded import slow_after
from shoal.testing import Cluster, Error
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection


@pytest.mark.slow
def test_replicas_that_join_during_a_move_by_keys_continue_it(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    open_slot(source, target)
    source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    successors = [cluster.join(cluster.start_node(), replica_of=node) for node in (source, target)]
    for node in successors:
        eventually(lambda node=node: b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO"))
        cluster.failover(node)
    assert b"[%d-<-" % SLOT in successors[1].call("CLUSTER", "NODES")
    with pytest.raises(Error, match=f"ASK {SLOT} "):
        successors[0].call("INCR", "b")


def test_ask_waits_until_every_successor_knows_that_the_slot_is_open(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 1_000)
    replica.pause()
    with pytest.raises(Error, match="TRYAGAIN"):
        open_slot(source, target)
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("GET", "{b}new")
    replica.resume()
    assert eventually(lambda: follow(source, target, "INCR", "{b}new")) == 1


def test_a_snapshot_tells_a_replica_that_a_slot_was_closed(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    open_slot(source, target)
    source.call("INCR", "b")
    replica.kill()
    for node in (source, target):
        node.call("CLUSTER", "SETSLOT", SLOT, "STABLE")
    replica.restart()
    eventually(lambda: source.call("INCR", "b"))
    cluster.failover(replica)
    assert eventually(lambda: [replica.call("GET", "{b}missing")]) == [None]


def test_a_replica_that_does_not_know_the_target_confirms_no_move(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    others = [source, target, *cluster.replicas_of("a")]
    set_voters(cluster, [source, replica, others[-1]])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *(node.node_id for node in others))  # only its bus
    replica.call("CLUSTER", "FORGET", target.node_id)
    with pytest.raises(Error, match="TRYAGAIN"):
        open_slot(source, target)
    wait_until(lambda: "SETSLOT in the snapshot" in replica.log)
    with pytest.raises(Error, match=r"TRYAGAIN|UNCONFIRMED|NOREPLICAS"):
        source.call("MIGRATE", target.host, target.port, "b", 0, 60_000)
    assert target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0


@pytest.mark.slow
def test_a_replica_that_has_missed_the_targets_failover_opens_the_slot(cluster: Cluster) -> None:
    source, old = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,), (target,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source, old, target])
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, old.node_id, target.node_id)
    target.call("CLUSTER", "FAILOVER")
    eventually(lambda: target.call("SET", "a", 1))
    eventually(lambda: source.call("CLUSTER", "REPLICAS", target.node_id))
    move_key(source, target)
    replica.call("DEBUG", "FAULT", "HEAL")
    cluster.failover(replica)
    assert eventually(lambda: [follow(replica, target, "GET", "b")]) == [b"2"]


@pytest.mark.slow
def test_a_demoted_source_that_wins_again_still_redirects(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [source, target, *cluster.replicas_of("a")])
    move_key(source, target)
    source.call("DEBUG", "FAULT", "CUT-OFF", 600_000, replica.address)  # it gets no stream
    replica.call("CLUSTER", "FAILOVER")
    wait_until(lambda: source.call("ROLE")[0] == b"slave")
    replica.kill()
    wait_until(lambda: source.call("ROLE")[0] == b"master")
    replica.restart()
    assert eventually(lambda: [follow(source, target, "GET", "b")]) == [b"2"]


def test_a_target_without_slots_fails_over_with_its_first_keys(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.join(cluster.start_node())
    replica = cluster.join(cluster.start_node(), replica_of=target)
    eventually(lambda: b"shard_is_in_sync:1" in replica.call("CLUSTER", "INFO"))
    move_key(source, target)
    target.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    for node in (source, *cluster.replicas_of("b")):
        wait_until(lambda node=node: replica.node_id.encode() in own_line(node))
        node.call("CLUSTER", "FORGET", target.node_id)
    assert eventually(lambda: [follow(source, replica, "GET", "b")]) == [b"2"]


@pytest.mark.parametrize(
    "way", slow_after(1, ["in a transaction", "beside an old server", "closed too late"])
)
def test_a_successor_knows_each_slot_for_which_ask_was_sent(cluster: Cluster, way: str) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    with Connection(source.port, None, {}, TIMEOUT_S) as connection:
        if way == "in a transaction":
            target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
            connection.exchange(
                ("MULTI",), ("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id), ("EXEC",)
            )
        elif way == "beside an old server":
            connection.send(("SYNC",))
            wait_until(lambda: source.call("INFO", "replication").count(b"state=online") == 2)
            open_slot(source, target)
        else:
            open_slot(source, target)
            replica.pause()
            with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
                source.call("CLUSTER", "SETSLOT", SLOT, "STABLE", "TIMEOUT", 1)
            replica.resume()
    eventually(lambda: follow(source, target, "SET", "{b}new", 1))
    source.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    source.restart()
    assert eventually(lambda: [follow(replica, target, "GET", "{b}new")]) == [b"1"]


@pytest.mark.slow
def test_a_slot_stays_open_when_its_target_is_forgotten_before_a_failover(cluster: Cluster) -> None:
    source, old = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,), (target,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source, replica, target])
    move_key(source, old)
    target.pause()
    old.kill()
    source.call("CLUSTER", "FORGET", old.node_id)
    target.resume()
    assert eventually(lambda: [follow(source, target, "GET", "b")]) == [b"2"]


def test_a_slot_is_reported_open_only_once_every_successor_knows(cluster: Cluster) -> None:
    """Otherwise a tool would go on to move the keys of a slot that a successor serves as usual."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    source.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    cluster.partition(source)
    for _ in ("opened", "unchanged"):
        with pytest.raises(Error, match="TRYAGAIN"):
            open_slot(source, target)
    cluster.replicas_of("b")[0].pause()
    source.kill()
    source.restart()
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("CLUSTER", "SETSLOT", SLOT + 1, "MIGRATING", target.node_id)
