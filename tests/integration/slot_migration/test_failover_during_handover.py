"""A planned failover and the hand-over of a slot exclude each other. Else two nodes would serve it,
or the target's shard would split.
"""

import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster
from waiting import wait_until


@pytest.mark.parametrize("side", ["source", "target"])
def test_a_hand_over_waits_for_the_end_of_a_planned_failover(side: str) -> None:
    config = {"cluster-node-timeout": 60_000, "cluster-manual-failover-timeout": 2000}
    with Cluster(replicas=0, config=config) as cluster:
        source, target, third = cluster.nodes
        primary, other = (source, target) if side == "source" else (target, source)
        replica, log = cluster.join(cluster.start_node(), replica_of=primary), primary.directory / "node.log"
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *[key_slot(b"b")] * 2, "NODE", target.node_id)
        wait_until(lambda: b"waiting-to-pause" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        replica.call("DEBUG", "FAULT", "CUT-OFF", 60_000, other.node_id, third.node_id)  # it gets no majority
        replica.call("CLUSTER", "FAILOVER")
        wait_until(lambda: "Manual failover requested" in log.read_text())
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        wait_until(lambda: "State: success" in log.read_text())
        assert "Manual failover timed out" in log.read_text().partition("State: success")[0]
