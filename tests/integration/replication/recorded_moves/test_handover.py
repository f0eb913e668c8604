"""A slot changes its owner, also when either end fails in the last step."""

import pytest

from durable_moves import SLOT, eventually, export, move_key, open_slot, own_line, set_voters
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection


def record_of(node: Server) -> str:
    lines = (node.directory / "nodes.conf").read_text().splitlines()
    return next(line for line in lines if line.startswith("vars shoal-record "))


def wait_for_sole_copy(cluster: Cluster, shard: list[Server], value: int) -> None:
    def holders() -> set[Server]:
        return {node for node in cluster.nodes if node.call("CLUSTER", "COUNTKEYSINSLOT", SLOT)}

    eventually(lambda: holders() == set(shard), "only this shard has the key")
    assert eventually(lambda: cluster.primary_of("b").call("GET", "b")) == b"%d" % value


def test_a_slot_moves_back_and_forth_in_all_three_ways(cluster: Cluster) -> None:
    one, other = cluster.primary_of("b"), cluster.primary_of("a")
    replicas = cluster.replicas_of("a")
    export(one, other)
    wait_for_sole_copy(cluster, [other, *replicas], 1)
    assert f";{SLOT}" in record_of(one)
    one.call("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
    eventually(lambda: one.call("GET", "b") and not other.call("DBSIZE"))
    assert f";{SLOT}" in record_of(other)
    assert one.call("INCR", "b") == 2
    other.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", one.node_id)
    one.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", other.node_id)
    one.call("MIGRATE", other.host, other.port, "b", 0, 60_000)
    for node in (other, one):
        node.call("CLUSTER", "SETSLOT", SLOT, "NODE", other.node_id)
    wait_for_sole_copy(cluster, [other, *replicas], 2)
    assert ";" not in record_of(other)


@pytest.mark.parametrize("state", ["expected", "given"])
def test_successors_finish_or_abandon_a_move(cluster: Cluster, state: str) -> None:
    """Both primaries die. The source cannot record GIVEN for as long as it is cut off from the voters."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (source_replica,), (target_replica,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source_replica, target_replica, source])
    source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    export(source, target)
    wait_until(lambda: b"waiting-to-pause" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
    source.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source_replica.node_id, target_replica.node_id)
    source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
    wait_until(lambda: target_replica.call("DBSIZE") and ":expected:" in record_of(target))
    if state == "given":
        wait_until(lambda: "Giving slots" in source.log)
        target.pause()
        source.call("DEBUG", "FAULT", "HEAL")
        wait_until(lambda: ":given:" in record_of(source))
    for node in (source, target):
        node.kill()
    shard = [target_replica, target] if state == "given" else [source_replica, source]
    assert eventually(lambda: shard[0].call("GET", "b")) == b"1"
    for node in (source, target):
        node.restart()
    wait_for_sole_copy(cluster, shard, 1)


@pytest.mark.slow
def test_a_replaced_primary_follows_a_successor_that_has_given_all_slots_away(cluster: Cluster) -> None:
    old, target = cluster.primary_of("b"), cluster.primary_of("a")
    others = [*cluster.replicas_of("b"), cluster.join(cluster.start_node(), replica_of=old)]
    set_voters(cluster, [others[0], target, *cluster.replicas_of("a")])
    eventually(lambda: b"shard_is_in_sync:1" in others[1].call("CLUSTER", "INFO"))
    old.kill()
    eventually(lambda: cluster.primary_of("b").call("INCR", "b"))
    cluster.primary_of("b").call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 8191, "NODE", target.node_id)
    follower = [b"slave", target.host.encode(), target.port]
    eventually(lambda: all(node.call("ROLE")[:3] == follower for node in others))
    old.restart()
    eventually(lambda: old.call("ROLE")[:3] == follower)


def test_a_replaced_source_does_not_report_its_slot_empty(cluster: Cluster) -> None:
    """A tool would give the slot to the target, while the successor has its last key."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("b")
    set_voters(cluster, [replica, target, *cluster.replicas_of("a")])
    open_slot(source, target)
    source.call("EXPIRE", "b", 100)
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    source.call("DEBUG", "CLOCK-OFFSET", 200_000)
    wait_until(lambda: not source.call("CLUSTER", "COUNTKEYSINSLOT", SLOT))
    source.kill()
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    for node in (replica, target, *cluster.replicas_of("a")):
        node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.node_id)
    source.restart()
    with pytest.raises(Error, match="TRYAGAIN"):
        source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1)
    assert replica.call("CLUSTER", "GETKEYSINSLOT", SLOT, 1) == [b"b"]


def test_a_target_that_may_be_replaced_does_not_report_the_slot_taken(cluster: Cluster) -> None:
    """A tool would tell the source to give the slot to a node that is out of the cluster."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    move_key(source, target)
    target.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    cluster.partition(target)
    with pytest.raises(Error, match="TRYAGAIN"):
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id)


@pytest.mark.slow
def test_a_replica_that_comes_online_during_the_last_step_reopens_no_slot(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    move_key(source, target)
    replica.pause()
    with (
        Connection(target.port, None, {}, TIMEOUT_S) as tool,
        Connection(target.port, None, {}, TIMEOUT_S) as newcomer,
    ):
        tool.send(("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id, "TIMEOUT", 60_000))
        wait_until(lambda: b"blocked_clients:1" in target.call("INFO", "clients"))
        newcomer.send(("SYNC",))
        wait_until(lambda: target.call("INFO", "replication").count(b"state=online") == 2)
        replica.resume()
        assert tool.replies() == [b"+OK\r\n"]
    eventually(lambda: target.call("SET", "a", 1))
    assert b"[" not in own_line(replica)


@pytest.mark.slow
def test_a_target_and_its_replica_agree_after_the_last_step_has_timed_out(cluster: Cluster) -> None:
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (replica,) = cluster.replicas_of("a")
    move_key(source, target)
    replica.pause()
    with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id, "TIMEOUT", 1)
    replica.resume()
    eventually(lambda: target.call("SET", "a", 1))
    assert (b"[" in own_line(replica)) == (b"[" in own_line(target))
