"""The end of an injected cut (DEBUG FAULT CUT-OFF) leaves no link that has skipped frames."""

from shoal.testing import Cluster
from waiting import wait_until


def test_a_link_that_was_opened_during_a_one_sided_cut_is_replaced() -> None:
    with Cluster(shards=1, config={"cluster-node-timeout": 3000}) as cluster:
        primary, replica = cluster.nodes

        def link_created_ms() -> int:
            links = (
                dict(zip(each[::2], each[1::2], strict=True)) for each in replica.call("CLUSTER", "LINKS")
            )
            return next((link[b"create-time"] for link in links if link[b"direction"] == b"to"), 0)

        primary.call("DEBUG", "FAULT", "CUT-OFF", 600_000, replica.node_id)
        wait_until(lambda: b"fail?" in replica.call("CLUSTER", "NODES"), "it suspects the primary")
        before_ms = wait_until(link_created_ms)
        wait_until(lambda: link_created_ms() > before_ms + 100, "it has opened another link")
        primary.call("DEBUG", "FAULT", "HEAL")
        cluster.settle(timeout_s=20)
