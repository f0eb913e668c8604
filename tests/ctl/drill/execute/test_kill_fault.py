"""ctl.drill.execute.faults.KillFault"""

import signal
from typing import Any

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather
from ctl.drill.execute import faults
from ctl.local.execute.processes import send_signal
from small_clusters import Create, send


def test_a_node_that_is_slow_to_die_is_started_again(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def kill_and_heal() -> None:
        async with Fleet(Credentials()) as fleet:
            [member] = (await gather(fleet, ctl.cluster.addresses)).members
            fault = faults.KillFault(ctl.cluster, member, fleet)
            await fault.check()
            await fault.inject()
            await fault.heal()

    port = create(1, 0)
    before = ctl.cluster.nodes[0].process
    monkeypatch.setattr(faults, "send_signal", lambda process, _: send_signal(process, signal.SIGSTOP))
    trio.run(kill_and_heal)
    assert ctl.cluster.nodes[0].process != before
    assert send(port, "PING")
