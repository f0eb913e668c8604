"""Two shards with records, on real processes. One has the key "b", and the other the slot of "a"."""

from collections.abc import Iterator

import pytest

from durable_moves import eventually
from shoal.testing import Cluster

CONFIG = {
    "min-replicas-to-acknowledge": 1,
    "cluster-node-timeout": 60_000,
    "cluster-databases": 2,
    "enable-debug-command": "yes",
}


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """An indirect parameter adds directives."""
    config = CONFIG | getattr(request, "param", {})
    with Cluster(shards=2, replicas=1, voters=True, config=config) as cluster:
        nodes = cluster.nodes
        eventually(lambda: all(b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO") for node in nodes))
        assert cluster.primary_of("b").call("INCR", "b") == 1
        yield cluster
