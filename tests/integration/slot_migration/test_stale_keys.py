"""Keys that were deleted after their slot moved stay deleted, whichever node had an old copy."""

from collections.abc import Callable

import pytest

from gossip.slots import key_slot
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import wait_until

KEY = "{b}"
SLOT = key_slot(KEY.encode())
CATCH_UP = "cluster-slot-migration-sync-buffer-drain-timeout"
CONFIG = {
    "cluster-databases": 2,
    "cluster-allow-replica-migration": "no",
    "cluster-node-timeout": 15_000,
}


def write_in_both_databases(primary: Server, replica: Server) -> None:
    primary.call("SET", KEY, "old")
    primary.call("COPY", KEY, KEY, "DB", 1)
    wait_until(lambda: b"db1:" in replica.call("INFO", "keyspace"), "the replica has the keys")


def is_empty(node: Server) -> bool:
    return b"keys=" not in node.call("INFO", "keyspace")


@pytest.mark.parametrize("moves_all", slow_after(1, [False, True]))
def test_a_replaced_primary_returns_after_its_slots_have_moved(
    ctl: Callable[..., str], moves_all: bool
) -> None:
    with Cluster(shards=4, replicas=0, joined=False, config=CONFIG) as cluster:
        other, old, third, successor = cluster.nodes
        cluster.form(other, old, third, slots=[(0, SLOT - 2), (SLOT - 1, SLOT), (SLOT + 1, 16383)])
        cluster.join(successor, replica_of=old)
        write_in_both_databases(old, successor)
        old.kill()
        cluster.settle()
        successor.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT - moves_all, SLOT, "NODE", other.node_id)
        wait_until(lambda: is_empty(successor), "the slot has moved")
        other.call("FLUSHALL")

        cluster.heal()
        wait_until(lambda: old.call("ROLE")[0] == b"slave" and is_empty(old), "it follows its successor")
        cluster.settle()
        ctl("fix", "--addr", other.address, "--yes")
        assert is_empty(other)


@pytest.mark.cache_mode  # a replica that has missed writes takes over
def test_the_source_dies_before_its_replica_has_deleted_the_keys(ctl: Callable[..., str]) -> None:
    with Cluster(shards=3, replicas=0, config=CONFIG | {"appendonly": "yes"}) as cluster:
        source, target, _ = cluster.primaries
        replica = cluster.join(cluster.start_node(), replica_of=source)
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
        write_in_both_databases(source, replica)
        replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
        replica.call("CLIENT", "KILL", "TYPE", "master")
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        wait_until(lambda: is_empty(source), "the slot has moved")
        source.kill()
        replica.call("DEBUG", "FAULT", "HEAL")
        target.call("FLUSHALL")
        cluster.settle()

        cluster.heal()
        ctl("fix", "--addr", target.address, "--yes")
        assert is_empty(target)
        cluster.reshard([SLOT], to=replica)
        assert replica.call("GET", KEY) is None


def test_a_promoted_replica_keeps_the_only_copy_after_a_cancelled_export(ctl: Callable[..., str]) -> None:
    with Cluster(shards=3, replicas=0, config=CONFIG) as cluster:
        source, target, _ = cluster.primaries
        replica = cluster.join(cluster.start_node(), replica_of=source)
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
        wait_until(lambda: b"waiting-to-pause" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        source.call("CLUSTER", "CANCELSLOTMIGRATIONS")
        wait_until(lambda: b"failed" in target.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        write_in_both_databases(source, replica)
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id)
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.node_id)
        cluster.settle()
        cluster.failover(replica)

        ctl("fix", "--addr", target.address, "--yes")
        assert target.call("GET", KEY) == b"old"
        assert b"db1:" in target.call("INFO", "keyspace")


def test_a_durable_source_hands_over_only_when_its_replica_knows() -> None:
    with Cluster(shards=3, replicas=0, config=CONFIG) as cluster:
        source, target, _ = cluster.primaries
        replica = cluster.join(cluster.start_node(), replica_of=source)
        write_in_both_databases(source, replica)
        source.call("CONFIG", "SET", "min-replicas-to-acknowledge", 1, CATCH_UP, 1000)
        replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.address)
        replica.call("CLIENT", "KILL", "TYPE", "master")
        order = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
        source.call(*order)
        for node in (source, target):
            wait_until(
                lambda node=node: any(b"failed" in job for job in node.call("CLUSTER", "GETSLOTMIGRATIONS"))
            )
        assert source.call("GET", KEY) == b"old"

        source.call("CONFIG", "SET", CATCH_UP, 60_000)
        source.call(*order)
        replica.call("DEBUG", "FAULT", "HEAL")
        wait_until(lambda: is_empty(source) and is_empty(replica), "the slot has moved")
        assert target.call("GET", KEY) == b"old"
