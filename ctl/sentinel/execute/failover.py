"""Makes sentinels promote a replica, and measures what clients see."""

from dataclasses import dataclass

import trio

from ctl.core.execute.connect.fleet import primary_exception
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused
from ctl.core.plan.steps import OnEvent, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, UnreachableError
from ctl.roles.execute.failover import PROBE_START_S, FailoverReport, WriteProbe
from ctl.sentinel.execute.convergence import wait_for_convergence
from ctl.sentinel.execute.gather import SentinelConnections, info_of
from ctl.sentinel.snapshot import SentinelSnapshot, SentinelView
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

HINTS = {
    "NOGOODSLAVE": "`ctl sentinel check` says which replica is missing or has no link.",
    "INPROG": "Wait until it is finished.",
}


@dataclass(frozen=True, slots=True)
class Promotion:
    """The result of a failover. `is_handed_over` if the old primary is known to have accepted FAILOVER."""

    promoted: Address
    report: FailoverReport
    is_handed_over: bool


def best_leader(snapshot: SentinelSnapshot) -> SentinelView:
    """The sentinel to ask: a Shoal one if possible, since it makes the primary hand over without loss."""
    watching = [view for view in snapshot.sentinels if view.primary]
    return next((view for view in watching if hands_over(view)), watching[0])


def hands_over(view: SentinelView) -> bool:
    """Whether this sentinel asks a running primary to hand over, which loses no writes."""
    return view.info.get("server_name") == "shoal"


async def fail_over(
    party: SentinelConnections, snapshot: SentinelSnapshot, on_event: OnEvent, *, timeout_s: float
) -> Promotion:
    """Returns once all sentinels and servers agree on the new primary and writes succeed.

    Raises CtlError if the sentinel refuses or on a timeout.
    """
    members = (snapshot.primary, *(each for each in snapshot.replicas if each.reachable))
    probe = WriteProbe(party.servers, members)
    promotions: list[Promotion] = []
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(probe.run)
            promotions.append(await _promote(party, snapshot, probe, on_event, timeout_s))
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        cause = primary_exception(group)
        if isinstance(cause, LinkError):  # from the sentinel that was asked
            raise UnreachableError(str(cause), "Try again: another sentinel may lead.") from None
        raise cause from None
    return promotions[0]


async def _promote(
    party: SentinelConnections,
    snapshot: SentinelSnapshot,
    probe: WriteProbe,
    on_event: OnEvent,
    timeout_s: float,
) -> Promotion:
    if snapshot.primary.healthy:
        with trio.move_on_after(PROBE_START_S):
            await probe.wrote_since(0)
    before = await _hand_overs(party, snapshot)
    leader = best_leader(snapshot).address
    title = f"replace {snapshot.primary.name}"
    on_event(StageStarted(title))
    began_s = probe.begin()
    deadline_s = began_s + timeout_s
    try:
        await party.sentinels.call(leader, "SENTINEL", "FAILOVER", snapshot.name)
    except ReplyError as error:
        refusal = refused(leader, "SENTINEL FAILOVER", error)
        raise CtlError(refusal.text, HINTS.get(error.code, refusal.hint)) from error
    promoted = await _until_replaced(party, snapshot, leader, on_event, deadline_s, timeout_s)
    if promoted in snapshot.servers.unreachable:
        raise CtlError(
            f"{promoted} is the primary now, but it did not answer ctl before, and has not been checked",
            "See `ctl sentinel check`.",
        )
    promoted_s = trio.current_time()
    await wait_for_convergence(
        party,
        on_event,
        servers=len(snapshot.servers.views),
        sentinels=snapshot.sentinel_count - len(snapshot.silent),
        timeout_s=deadline_s - promoted_s,
    )
    converged_s = trio.current_time()
    with trio.move_on_at(deadline_s) as waiting:
        await probe.wrote_since(promoted_s)
    if waiting.cancelled_caught:
        errors = f" ({', '.join(sorted(probe.errors))})" if probe.errors else ""
        raise CtlError(
            f"{promoted} is the primary now, but after {timeout_s:g} s it has accepted no write{errors}",
            "See `ctl sentinel check`.",
        )
    on_event(StageDone(title, round((trio.current_time() - began_s) * 1000)))
    after = await _hand_overs(party, snapshot)
    return Promotion(
        promoted,
        FailoverReport(
            promoted_ms=round((promoted_s - began_s) * 1000),
            settled_ms=round((converged_s - began_s) * 1000),
            writes_refused_ms=round(probe.longest_gap_s * 1000),
        ),
        is_handed_over=before is not None and after is not None and after > before,
    )


async def _hand_overs(party: SentinelConnections, snapshot: SentinelSnapshot) -> int | None:
    """How often the snapshot's primary has accepted FAILOVER; None if it does not answer."""
    if snapshot.primary.view is None:
        return None
    try:
        info = await info_of(party.servers, snapshot.primary.view.address, "commandstats")
    except LinkError, ReplyError:
        return None
    counts = dict(each.partition("=")[::2] for each in info.get("cmdstat_failover", "").split(","))
    return int(counts.get("calls", 0)) - int(counts.get("failed_calls", 0))


async def _until_replaced(
    party: SentinelConnections,
    snapshot: SentinelSnapshot,
    leader: Address,
    on_event: OnEvent,
    deadline_s: float,
    timeout_s: float,
) -> Address:
    on_event(Waiting(f"{leader} has not named another primary yet"))
    with trio.move_on_at(deadline_s):
        async for _ in Polling(every_s=0.1):  # the resolution of the reported time
            reply = await party.sentinels.call(leader, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", snapshot.name)
            match reply:
                case [bytes(host), bytes(port)]:
                    named = Address(host.decode(), int(port))
                    if named != snapshot.primary.address:
                        return named
    raise CtlError(
        f"after {timeout_s:g} s {snapshot.primary.name} is still the primary",
        f"The log of the sentinel {leader} says why: look for -failover-abort.",
    )
