"""The checks that a live import's target gets from its watcher and its verifier at the same time."""

from typing import Any

import pytest
import trio

from ctl.backup.plan.selection import EVERYTHING
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.read.gather import gather
from ctl.importing.execute.target import LiveTarget
from ctl.snapshot import Address
from shoal.testing import Cluster


@pytest.mark.slow
def test_concurrent_pings_do_not_look_like_reset_statistics() -> None:
    async def flushed_node(node: Any) -> Address | None:
        async with Fleet(Credentials()) as fleet:
            snapshot = await gather(fleet, [Address(node.host, node.port)])
            target = LiveTarget(fleet, snapshot, EVERYTHING, trio.lowlevel.checkpoint, may_evict=True)
            try:
                for _ in range(30):
                    await concurrently([target.ping] * 4)
            finally:
                await target.close()
            return target.flushed_node

    with Cluster(shards=3, replicas=0) as cluster:
        assert trio.run(flushed_node, cluster.nodes[0]) is None
