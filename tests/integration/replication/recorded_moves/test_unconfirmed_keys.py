"""A source gives a slot away only once the target's shard has confirmed its keys."""

from connections import redis_client
from durable_moves import eventually, export, set_voters
from shoal.testing import Cluster
from waiting import TIMEOUT_S, wait_until

FAULT_MS = 600_000


def test_a_source_keeps_a_slot_whose_keys_only_the_targets_primary_has(cluster: Cluster) -> None:
    """The target's replica has staged the key, but misses the end of the import."""
    source, target = cluster.primary_of("b"), cluster.primary_of("a")
    (source_replica,), (target_replica,) = cluster.replicas_of("b"), cluster.replicas_of("a")
    set_voters(cluster, [source_replica, target_replica, target])
    # Without the voters, the target cannot record the move, and so cannot end the import.
    target.call("DEBUG", "FAULT", "CUT-OFF", FAULT_MS, source_replica.node_id, target_replica.node_id)
    export(source, target)
    wait_until(lambda: any(b"failover-granted" in job for job in target.call("CLUSTER", "GETSLOTMIGRATIONS")))
    target_replica.call("DEBUG", "FAULT", "CUT-OFF", FAULT_MS, target.address)
    target.call("DEBUG", "FAULT", "HEAL")
    wait_until(lambda: b"db0:keys=1" in target.call("INFO", "keyspace"), "the target has the key")

    with redis_client(source) as client, client.pubsub() as subscriber:
        subscriber.subscribe("marker")
        assert subscriber.get_message(timeout=TIMEOUT_S)
        target.call("PUBLISH", "marker", "follows all that the target has sent on the bus")
        assert subscriber.get_message(timeout=TIMEOUT_S)
    assert "Giving slots" not in source.log
    target.kill()
    assert eventually(lambda: source.call("GET", "b")) == b"1"
