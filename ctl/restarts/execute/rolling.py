"""A rolling restart: one node at a time, replicas first, each primary after its replica has taken over.

This is routine work during upgrades, not a fault, so clients must not notice it. Before the next node is
touched, the previous one must be replicating again and all nodes must agree.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather, pause_after
from ctl.errors import CtlError
from ctl.restarts.execute.former_state import StateKeeper
from ctl.restarts.execute.restart import Restarter
from ctl.restarts.plan.rolling import require_no_skips
from ctl.roles.execute.durable import replica_away
from ctl.roles.execute.failover import UNDONE, FailoverReport, Interruption, run_failover
from ctl.roles.plan.failover import best_replica, plan_failover, require_complete
from ctl.snapshot import Address, ClusterSnapshot, Member
from ctl.text import count, listed

STEP_TIMEOUT_S = 60.0


class RollingRestart:
    """Restarts `members` in order. `everybody` has the addresses of all nodes of the cluster.

    `on_step` is called with the node's name as each step starts. A drill uses this class as a `Fault` whose
    injection is the whole restart.
    """

    def __init__(
        self,
        members: Sequence[Member],
        *,
        everybody: Sequence[Address],
        restarter: Restarter,
        keeper: StateKeeper,
        fleet: Fleet,
        on_step: Callable[[str, str], None],
        interrupted: trio.Event,
    ) -> None:
        self._members = members
        self._everybody = list(everybody)
        self._restarter = restarter
        self._keeper = keeper
        self._fleet = fleet
        self._on_step = on_step
        self._interrupted = interrupted
        self._down: Member | None = None
        self.done: list[Member] = []

    @property
    def is_down(self) -> bool:
        """Whether a node was stopped and not started."""
        return self._down is not None

    async def check(self) -> None:
        """Raises CtlError for a node that cannot be restarted."""
        for member in self._members:
            self._restarter.check(member)

    async def inject(self) -> None:
        """Restarts all members; stops between two of them if the user interrupts."""
        for member in self._members:
            if self._interrupted.is_set():
                return
            snapshot = await gather(self._fleet, self._everybody)
            require_no_skips(snapshot)
            record = partial(self._on_step, member.name)
            seen = Interruption()  # not reported: a drill has writers of its own
            async with out_of_service(self._fleet, snapshot, member.node_id, record, seen, STEP_TIMEOUT_S):
                await self._restart(member)
            self.done.append(member)

    async def heal(self) -> None:
        """Starts the node that was left stopped, if any."""
        if self._down is not None:
            await self._start(self._down)

    async def _restart(self, member: Member) -> None:
        await self._keeper.record(member)
        self._on_step(member.name, f"stop {member.name}")
        self._down = member
        await self._restarter.stop(member)
        await self._keeper.follow_stop()
        await self._start(member)
        await self._keeper.restore(STEP_TIMEOUT_S)
        self._on_step(member.name, f"{member.name} answers again")
        await until_well(self._fleet, self._everybody, len(self._everybody), STEP_TIMEOUT_S)

    async def _start(self, member: Member) -> None:
        await self._restarter.start(member)
        self._down = None


@asynccontextmanager
async def out_of_service(
    fleet: Fleet,
    snapshot: ClusterSnapshot,
    node: str,
    on_step: Callable[[str], None],
    seen: Interruption,
    timeout_s: float,
) -> AsyncIterator[None]:
    """Prepares the shard for the restart of `node` in the block, and records in `seen` what writers saw.

    Raises CtlError.
    """
    if report := await _hand_over(fleet, snapshot, node, on_step, timeout_s):
        seen.add(report.writes_refused_ms or 0, report.write_errors)
        snapshot = await gather(fleet, [view.address for view in snapshot.views])
    async with replica_away(fleet, snapshot, node, seen):
        yield


async def _hand_over(
    fleet: Fleet, snapshot: ClusterSnapshot, node: str, on_step: Callable[[str], None], timeout_s: float
) -> FailoverReport | None:
    """Fails a running primary over, if it has slots and a replica. Raises CtlError."""
    now = snapshot.member(node)
    if not (now and now.reachable and now.is_primary and now.line.slots and snapshot.replicas_of(node)):
        return None
    return await promote(fleet, snapshot, best_replica(snapshot, now).node_id, on_step, timeout_s)


async def promote(
    fleet: Fleet, snapshot: ClusterSnapshot, replica: str, on_step: Callable[[str], None], timeout_s: float
) -> FailoverReport:
    """Runs a planned failover to the replica with this id. Raises CtlError."""
    require_complete(snapshot, replica)
    failover = plan_failover(snapshot, replica, "graceful")
    on_step(f"{failover.replica.name} takes over from {failover.primary.name}")
    observers = [view.address for view in snapshot.views]

    def progress(step: str) -> None:
        if step.startswith(UNDONE):  # reported because the retry takes long
            on_step(step)

    return await run_failover(failover, fleet, observers, progress, timeout_s=timeout_s)


async def until_well(fleet: Fleet, seeds: list[Address], count: int, timeout_s: float) -> None:
    """Returns once `count` nodes answer, none is considered failed, all agree on the slot owners, and every
    replica's link is up. On a timeout, raises a CtlError that says what is missing.
    """
    missing = "no node answers"
    with trio.move_on_after(timeout_s):
        while True:
            try:
                snapshot = await gather(fleet, seeds)
                missing = unwell(snapshot, count)
            except CtlError as error:
                snapshot, missing = ClusterSnapshot(()), error.text
            if not missing:
                return
            await pause_after(snapshot.views)
    raise CtlError(f"after {timeout_s:g} s the cluster is not healthy again: {missing}")


def unwell(snapshot: ClusterSnapshot, nodes: int) -> str:
    """The first reason why the cluster is not healthy; empty if it is."""
    if len(snapshot.views) < nodes:
        if silent := [member.name for member in snapshot.members if not member.reachable]:
            return f"{listed(silent, 'does')} not answer"
        return f"{count(nodes - len(snapshot.views), 'node', 'does')} not answer"
    for member in snapshot.members:
        if member.failed_by or member.suspected_by:
            return f"{member.name} is considered failed"
        if not member.is_primary and member.link_state != "up":
            return f"{member.name} does not follow its primary"
        if member.view and member.view.is_in_sync is False:
            return f"{member.name} is not in sync yet"
    if snapshot.uncovered:
        return f"{count(len(snapshot.uncovered), 'slot', 'has')} no owner"
    if not all(view.state_ok for view in snapshot.views):
        return "a node says cluster_state:fail"
    owners = snapshot.views[0].owners()
    if any(view.owners() != owners for view in snapshot.views):
        return "nodes disagree on the slot map"
    return ""
