"""A replica is started again while its primary is dead. It takes over if it has all that was confirmed."""

from collections.abc import Callable
from functools import partial

import pytest
import redis

from connections import redis_client, wait_for_log
from shoal.testing import Cluster
from waiting import wait_until

KEYS = [f"{{06S}}{number}" for number in range(300)]  # the first node's
IMPATIENT = {"cluster-node-timeout": 1500}
"""Only for the replica. With this timeout the primaries would replace one that merely stalls."""
eventually = partial(wait_until, not_yet=redis.RedisError)


class Shards:
    """Three primaries. The first has a replica and KEYS, which are confirmed."""

    def __init__(self, cluster: Cluster) -> None:
        self.first = cluster.nodes[0]
        self.replica = cluster.join(cluster.start_node(config=IMPATIENT), replica_of=self.first)
        wait_until(lambda: b"shard_is_in_sync:1" in self.replica.call("CLUSTER", "INFO"), "it is recorded")
        with redis_client(self.first) as node:
            for key in KEYS:
                eventually(partial(node.set, key, "confirmed"), "writes are confirmed")

    def restart_replica_alone(self) -> redis.Redis:
        self.replica.kill()
        self.first.kill()
        self.replica.restart()
        return redis_client(self.replica)


@pytest.fixture
def shards(request: pytest.FixtureRequest, new_cluster: Callable[..., Cluster]) -> Shards:
    """Their files are kept as the test's parameter says."""
    config = {"min-replicas-to-acknowledge": 1, "min-replicas-acknowledge-timeout": 60_000}
    return Shards(new_cluster(3, config | request.param))


@pytest.mark.parametrize("shards", [{}], indirect=True, ids=["AOF"])
def test_with_all_that_was_confirmed_it_takes_over(shards: Shards) -> None:
    """Once its first append-only file is written, which the copy of all data begins anew."""
    nodes_conf = shards.replica.directory / "nodes.conf"
    wait_until(lambda: "shoal-whole" in nodes_conf.read_text(), "its file has all")
    with shards.restart_replica_alone() as node:
        eventually(lambda: node.execute_command("ROLE")[0] == "master", "it takes over")
        eventually(lambda: node.mget(KEYS) == ["confirmed"] * len(KEYS), "it serves what was confirmed")


@pytest.mark.cache_mode  # its only files are snapshots
@pytest.mark.parametrize("shards", [{"save": "60 1"}], indirect=True)
def test_with_an_older_file_it_does_not(shards: Shards) -> None:
    with redis_client(shards.replica) as node:
        node.save()
    with redis_client(shards.first) as node:
        node.set(KEYS[0], "newer")
    with shards.restart_replica_alone() as node:
        wait_for_log(shards.replica, "Currently unable to failover: This node has restarted")
        assert node.execute_command("ROLE")[0] == "slave"


def test_it_expires_no_key_while_it_starts(new_cluster: Callable[..., Cluster]) -> None:
    """Its primary may have extended the key's life, and a partial resync would not bring it back."""
    primary, replica = new_cluster(1, replicas=1).nodes
    primary.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    primary.call("SET", "k", "v", "PX", 1)
    wait_until(lambda: replica.call("DBSIZE"))
    replica.call("SAVE")
    replica.kill()
    replica.restart()
    wait_until(lambda: replica.call("ROLE")[3:] == [b"connected", primary.call("ROLE")[1]])
    assert replica.call("DBSIZE") == 1
