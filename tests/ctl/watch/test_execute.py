"""ctl.watch.execute: polls of a real node."""

from contextlib import aclosing

from ctl.core.execute.connect.fleet import Credentials
from ctl.snapshot import Address
from ctl.watch.execute import Sampler
from shoal.testing import Cluster


async def test_the_first_poll_may_take_longer_than_the_interval() -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        [node] = cluster.nodes
        node.call("CLIENT", "PAUSE", 400, "ALL")
        async with aclosing(Sampler(Credentials(), [Address.parse(node.address)], interval_s=0.1)) as sampler:
            assert len((await sampler.sample()).snapshot.views) == 1
