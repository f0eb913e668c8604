"""ctl.drill.execute.faults.partition, and its counterpart in `shoal.testing`"""

import re
from collections.abc import Callable
from datetime import datetime

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather
from ctl.drill.execute import faults
from ctl.drill.plan.drill import plan_drill
from ctl.snapshot import Address
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.slow


def by_a_drill(cluster: Cluster, primary: Server, delay: Callable[[], None]) -> None:
    async def inject() -> None:
        async with Fleet(Credentials()) as fleet:
            snapshot = await gather(fleet, [Address("127.0.0.1", cluster.nodes[0].port)])
            drill = plan_drill(snapshot, "partition", sides=[primary.address], duration_s=60)
            delay()
            await faults.partition(drill, fleet).inject()

    trio.run(inject)


def by_a_test(cluster: Cluster, primary: Server, delay: Callable[[], None]) -> None:
    delay()
    cluster.partition(primary)


def cut_off_at(node: Server) -> datetime:
    [logged] = wait_until(lambda: re.findall(r"(?m)^\S+ (.*) # DEBUG FAULT: .* cut off", node.log))
    return datetime.strptime(logged, "%d %b %Y %H:%M:%S.%f")


@pytest.mark.parametrize("cut_off", [by_a_drill, by_a_test])
def test_the_minority_is_cut_off_first_even_if_it_is_busy(cut_off: Callable[..., None]) -> None:
    with Cluster() as cluster:
        primary, *others = cluster.nodes
        cut_off(cluster, primary, lambda: primary.call("CLIENT", "PAUSE", 300, "ALL"))
        assert cut_off_at(primary) <= min(map(cut_off_at, others))
