"""Waits until servers and sentinels know each other and agree, and reports what is still missing."""

import trio

from ctl.core.execute.connect.polling import Polling
from ctl.core.plan.steps import OnEvent, Waiting
from ctl.errors import CtlError, UnreachableError
from ctl.sentinel.execute.gather import SentinelConnections
from ctl.sentinel.plan.convergence import unmet_condition
from ctl.sentinel.snapshot import SentinelSnapshot


async def wait_for_convergence(
    party: SentinelConnections, on_event: OnEvent, *, servers: int, sentinels: int, timeout_s: float
) -> SentinelSnapshot:
    """Waits until `servers` servers replicate, and `sentinels` sentinels know each other, the servers and
    which one is the primary.

    On a timeout, raises a CtlError that says what is missing.
    """
    said = "no sentinel answers"
    with trio.move_on_after(timeout_s):
        async for _ in Polling():
            try:
                snapshot = await party.look()
                missing = unmet_condition(snapshot, servers, sentinels)
            except UnreachableError as error:
                missing = error.text
            if missing is None:
                return snapshot
            if missing != said:
                said = missing
                on_event(Waiting(missing))
    raise CtlError(f"after {timeout_s:g} s {said}", "`ctl sentinel check` says what is wrong.")
