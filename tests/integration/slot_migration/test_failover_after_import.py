"""A promoted replica completes its primary's interrupted take-over, and never repeats a finished one."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from connections import wait_for_log
from gossip.slots import key_slot
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # in the default mode, the records of both shards decide

KEY = "{b}"
SLOT = key_slot(KEY.encode())
CONFIG = {"appendonly": "yes", "cluster-node-timeout": 20_000, "loglevel": "verbose"}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Its nodes are the key's owner, the target, a third primary, and the target's replica."""
    with Cluster(shards=3, replicas=0, config=CONFIG) as cluster:
        cluster.join(cluster.start_node(), replica_of=cluster.nodes[1])
        cluster.nodes[0].call("SET", KEY, "old")
        yield cluster


@contextmanager
def off_the_bus(*nodes: Server) -> Iterator[None]:
    for node in nodes:
        node.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -2)
    yield
    for node in nodes:
        node.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)


def sees_owner(node: Server, owner: Server) -> bool:
    ranges = node.call("CLUSTER", "SLOTS")
    return any(first <= SLOT <= last and primary[1] == owner.port for first, last, primary, *_ in ranges)


def move(source: Server, target: Server) -> None:
    wait_until(lambda: sees_owner(target, source), "the target knows the owner")
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)

    def has_moved() -> bool:
        job = source.call("CLUSTER", "GETSLOTMIGRATIONS")[0]
        assert b"failed" not in job, str(job)
        return sees_owner(source, target)

    wait_until(has_moved, "the slot has moved")
    assert target.call("GET", KEY) == b"old"


def wait_for_import(replica: Server) -> None:
    wait_until(lambda: any(b"success" in job for job in replica.call("CLUSTER", "GETSLOTMIGRATIONS")))


def read_when_up(node: Server) -> object:
    """The cluster is down for a node that has heard of a failure, and not yet of the takeover."""
    return wait_until(lambda: [node.call("GET", KEY)], "it serves the key", not_yet=Error)[0]


def check_stays_with(owner: Server, promoted: Server) -> None:
    wait_until(lambda: "Not claiming" in promoted.log or "Took over slots" in promoted.log, "it has decided")
    assert not sees_owner(promoted, promoted)
    assert read_when_up(owner) == b"old"


@pytest.mark.parametrize("way", slow_after(1, ["directly", "through a third shard", "key by key"]))
def test_slots_that_moved_back_stay_there(cluster: Cluster, way: str) -> None:
    source, target, third, replica = cluster.nodes
    move(source, target)
    if way == "directly":
        move(target, source)
    elif way == "through a third shard":
        move(target, third)
        move(third, source)
    else:
        source.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", target.node_id)
        target.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", source.node_id)
        target.call("MIGRATE", source.host, source.port, KEY, 0, 30_000)
        for node in (source, target):
            node.call("CLUSTER", "SETSLOT", SLOT, "NODE", source.node_id)
    cluster.settle()
    cluster.failover(replica)
    check_stays_with(source, replica)


def test_a_replica_that_replays_an_old_import_from_its_aof(cluster: Cluster) -> None:
    source, target, _, replica = cluster.nodes
    wait_for_log(replica, "AOF rewrite finished successfully")  # a later one would leave the import out
    move(source, target)
    move(target, source)
    wait_for_import(replica)
    replica.restart()
    cluster.settle()
    cluster.failover(replica)
    check_stays_with(source, replica)


@pytest.mark.slow
def test_a_replica_that_reads_the_import_after_both_claims(cluster: Cluster) -> None:
    source, target, _, replica = cluster.nodes
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
    replica.call("CLIENT", "KILL", "TYPE", "master")
    move(source, target)
    move(target, source)
    replica.call("DEBUG", "FAULT", "HEAL")
    cluster.settle()
    cluster.failover(replica)
    check_stays_with(source, replica)


@pytest.mark.parametrize("moves_back", slow_after(1, [True, False]))
def test_a_replica_that_missed_both_claims(cluster: Cluster, moves_back: bool) -> None:
    source, target, third, replica = cluster.nodes
    owner = source if moves_back else third
    # The deaf replica takes over with a stale epoch, so the dead target's other slots may stay uncovered.
    owner.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
    with off_the_bus(replica):
        move(source, target)
        move(target, owner)
        wait_for_import(replica)
        wait_until(lambda: sees_owner(source, owner))
        target.kill()
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        check_stays_with(owner, replica)


@pytest.mark.parametrize("source_has_heard", [True, False])
def test_an_interrupted_take_over_is_completed(cluster: Cluster, source_has_heard: bool) -> None:
    source, target, third, replica = cluster.nodes
    with off_the_bus(replica):  # or it might be elected before it gets the order
        with off_the_bus(*([] if source_has_heard else [source, third])):
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
            wait_for_import(replica)
            wait_until(lambda: sees_owner(source, target) == source_has_heard)
            target.kill()
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_for_log(replica, "Took over slots")
    wait_until(lambda: sees_owner(source, replica), "the replica has claimed the slot")
    assert read_when_up(replica) == b"old"
