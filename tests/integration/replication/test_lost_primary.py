"""A primary that is restarted without its data: its replica does not copy that."""

from typing import Any

import pytest

from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # a durable primary finds its data in its AOF

# {a} is slot 15495, of the third primary
FILL = [arg for n in range(300) for arg in (f"{{a}}{n}", "x")]


def test_in_a_cluster_the_replica_takes_over() -> None:
    """The primary comes back sooner than anybody misses it; it gets its data from who was its replica."""
    with Cluster(replicas=0, config={"cluster-node-timeout": 15_000}) as cluster:
        *others, owner = cluster.nodes
        replica = cluster.join(cluster.start_node(), replica_of=owner)
        owner.call("MSET", *FILL)
        digest = owner.call("DEBUG", "DIGEST")
        wait_until(lambda: replica.call("DEBUG", "DIGEST") == digest, "the replica has the data")
        for other in others:
            other.pause()  # or a refused connection is evidence enough for a failover
        owner.kill()
        owner.restart()
        for other in others:
            other.resume()
        wait_until(lambda: replica.call("ROLE")[0] == b"master", "the replica has taken over")
        wait_until(
            lambda: owner.call("ROLE")[3:] == [b"connected", replica.call("ROLE")[1]],
            "the old primary follows",
        )
        assert owner.call("DEBUG", "DIGEST") == replica.call("DEBUG", "DIGEST") == digest
        assert "was restarted without its data" in replica.log


@pytest.mark.slow
def test_a_lone_replica_keeps_its_data_if_configured_to(lab: Any) -> None:
    """Nobody can elect it: it serves its data, and says why it does not follow, until told otherwise."""
    primary, replica, _ = lab.pair("shoal→shoal")
    replica.call("CONFIG", "SET", "replica-refuse-empty-primary", "yes")
    primary.call("MSET", *FILL)
    lab.in_step(primary, replica)
    primary.end()
    primary.begin()
    lab.wait_until(lambda: "was restarted without its data" in replica.logged(), "it is told")
    assert replica.call("DBSIZE") == 300
    replica.call("CONFIG", "SET", "replica-refuse-empty-primary", "no")
    lab.in_step(primary, replica)
    assert replica.call("DBSIZE") == 0
