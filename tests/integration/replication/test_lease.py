"""The lease for reads comes from the replica's acknowledgements, or else from the voters."""

from collections.abc import Iterator

import pytest

from gossip.messages import MessageType
from shoal.testing import Cluster, Error
from waiting import wait_until

CONFIG = {"enable-debug-command": "yes", "cluster-node-timeout": 60_000}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(shards=1, replicas=1, witness=True, config=CONFIG) as cluster:
        cluster.nodes[0].call("SET", "k", "v")
        yield cluster


def refuses_reads(primary) -> bool:
    try:
        return primary.call("GET", "k") != b"v"
    except Error as refused:
        return "TRYAGAIN" in str(refused)


def test_reads_need_either_the_replica_or_the_voters(cluster: Cluster) -> None:
    primary, replica, _ = cluster.nodes
    primary.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", int(MessageType.MODULE))
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 100)
    replica.pause()
    wait_until(lambda: refuses_reads(primary), "the last lease has ended")
    replica.resume()
    wait_until(lambda: not refuses_reads(primary), "the replica grants one")
    replica.pause()
    wait_until(lambda: refuses_reads(primary), "that has ended too")
    primary.call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
    wait_until(lambda: not refuses_reads(primary), "the voters grant one")
