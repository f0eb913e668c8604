"""Runs a `Plan`. The steps of a stage run concurrently, but steps for the same node run in order."""

import math
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import gather_only, pause_after, refused
from ctl.core.plan.bus_contact import BusWatch
from ctl.core.plan.steps import (
    Await,
    AwaitEach,
    OnEvent,
    Plan,
    Send,
    StageDone,
    StageStarted,
    Step,
    UnmetCondition,
    Waiting,
)
from ctl.errors import CtlError, SilentBusError, UnreachableError
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot, NodeView
from node.resp.client import LinkError, ReplyError

SAMPLE_NODES = 4
SAMPLE_EVERY_S = 0.2
SAMPLE_PATIENCE_S = 1.0
SLOW_SHARE = 0.9
"""Gossip is slow if more than this share of the facts missing at one poll is missing at the next."""


class PlanStoppedError(CtlError):
    """The plan was not finished; `stage` is the title of the stage that was running."""

    def __init__(self, stage: str, text: str, hint: str = "", *, status: int = 1) -> None:
        super().__init__(text, hint, status=status)
        self.stage = stage


@contextmanager
def timed_stage(title: str, on_event: OnEvent) -> Iterator[None]:
    """Reports the start of a block, and its end unless it fails."""
    on_event(StageStarted(title))
    started = trio.current_time()
    yield
    on_event(StageDone(title, round((trio.current_time() - started) * 1000)))


async def run(
    plan: Plan, fleet: Fleet, on_event: OnEvent, *, timeout_s: float, stall_s: float = math.inf
) -> dict[Address, NodeView]:
    """Runs the stages in order and reports each to `on_event`. Returns each node's view from the last
    `AwaitEach` that asked it.

    Raises PlanStoppedError if a node refuses a command or does not answer, if the whole plan takes longer
    than `timeout_s`, or if it makes no progress for `stall_s`. Raises SilentBusError if nodes that the plan
    introduces get no answer from each other.
    """
    deadline = trio.current_time() + timeout_s
    views: dict[Address, NodeView] = {}
    for stage in plan.stages:
        on_event(StageStarted(stage.title))
        started = trio.current_time()
        running = _RunningStage(fleet, on_event, deadline, stall_s, plan.bus)
        try:
            with running.scope:
                await concurrently(partial(running.run_in_order, steps) for steps in _by_node(stage.steps))
        except SilentBusError:
            raise
        except CtlError as error:
            raise PlanStoppedError(stage.title, error.text, error.hint, status=error.status) from error
        if running.scope.cancelled_caught:
            if plan.bus:
                plan.bus.require_answers()
            why = "timed out" if running.scope.deadline == deadline else f"no progress for {stall_s:g} s"
            text = f"{why} at: {stage.title}" + (f" ({running.missing})" if running.missing else "")
            raise PlanStoppedError(stage.title, text, "Allow more time with --timeout.")
        on_event(StageDone(stage.title, round((trio.current_time() - started) * 1000)))
        views |= running.views
    return views


def _by_node(steps: Iterable[Step]) -> list[list[Step]]:
    groups: dict[Address | None, list[Step]] = {}
    for step in steps:
        groups.setdefault(step.node if isinstance(step, Send) else None, []).append(step)
    return list(groups.values())


class _RunningStage:
    """The state of a running stage.

    `scope` is cancelled at the deadline, or after `stall_s` without progress. `missing` is what a step
    last waited for.
    """

    def __init__(
        self, fleet: Fleet, on_event: OnEvent, deadline: float, stall_s: float, bus: BusWatch | None
    ) -> None:
        self._fleet = fleet
        self._bus = bus
        self._on_event = on_event
        self._deadline = deadline
        self._stall_s = stall_s
        self.scope = trio.CancelScope()
        self.missing = ""
        self.views: dict[Address, NodeView] = {}
        self._fewest = math.inf  # missing facts, in the polls of the current wait
        self._progressed()

    def _progressed(self) -> None:
        self.scope.deadline = min(self._deadline, trio.current_time() + self._stall_s)

    def _waiting(self, missing: str, *, may_last: bool = False) -> None:
        self.missing = missing
        self._on_event(Waiting(missing, may_last))

    async def run_in_order(self, steps: Iterable[Step]) -> None:
        for step in steps:
            if isinstance(step, Send):
                await self._send(step)
            elif isinstance(step, Await):
                await self._await(step)
            else:
                await self._await_each(step)
            self._progressed()

    async def _send(self, step: Send) -> None:
        try:
            async for _ in Polling():
                try:
                    await self._fleet.call(step.node, *step.command)
                    return
                except ReplyError as error:
                    # A loading node accepts the command later. A new replica loads more than once.
                    if not error.text.startswith(("LOADING", step.retry_on or "LOADING")):
                        raise refused(step.node, " ".join(map(str, step.command)), error) from error
                    self._waiting(f"{step.node} says {error.text}")
        except LinkError as error:
            raise UnreachableError(str(error)) from error

    async def _look(self, nodes: Iterable[Address], *info_sections: str) -> ClusterSnapshot:
        snapshot = await gather_only(self._fleet, nodes, *info_sections)
        if self._bus:
            self._bus.observe(snapshot, trio.current_time())
        return snapshot

    async def _await(self, step: Await) -> None:
        met_since = math.inf
        while True:
            snapshot = await self._look(step.nodes, "replication")
            missing = step.unmet(snapshot)
            met_since = math.inf if missing else min(met_since, trio.current_time())
            if trio.current_time() - met_since >= step.steady_s:
                return
            if missing and missing != self.missing:
                self._waiting(missing)
            await pause_after(snapshot.views)

    async def _poll(
        self, step: AwaitEach, nodes: Iterable[Address]
    ) -> tuple[dict[Address, UnmetCondition], int, list[NodeView]]:
        """What these nodes lack, how many facts that is, and the views of those that lack any."""
        snapshot = await self._look(nodes, *step.info_sections)
        self.views |= {view.address: view for view in snapshot.views}
        lacks = {
            at: UnmetCondition(f"{at} does not answer: {why}") for at, why in snapshot.unreachable.items()
        }
        lacks |= {view.address: lack for view in snapshot.views if (lack := step.lack(view))}
        left = sum(lack.count for lack in lacks.values())
        if left < self._fewest and not snapshot.unreachable:
            self._fewest = left
            self._progressed()
        return lacks, left, [view for view in snapshot.views if view.address in lacks]

    async def _await_sample(self, step: AwaitEach) -> None:
        """Watches a few nodes until they are ready or need remedies. Polling all nodes of a large cluster
        would slow their gossip.
        """
        pending = step.nodes[:: -len(step.nodes) // SAMPLE_NODES]
        self._fewest = before = slow_at = math.inf
        most = 1
        while True:
            lacks, left, views = await self._poll(step, pending)
            if not lacks:
                return
            pending = tuple(lacks)
            if left <= before * SLOW_SHARE or not any(lack.remedies for lack in lacks.values()):
                before, slow_at = left, trio.current_time() + SAMPLE_PATIENCE_S
            elif trio.current_time() > slow_at:
                return
            most = max(most, left)
            missing = f"about {100 * (most - left) // most}% done; {lacks[pending[0]].text}"
            if missing != self.missing:
                self._waiting(missing, may_last=True)
            await pause_after(views, SAMPLE_EVERY_S)

    async def _await_each(self, step: AwaitEach) -> None:
        if len(step.nodes) > FEW_NODES:
            await self._await_sample(step)
        pending = step.nodes
        self._fewest = before = math.inf
        while True:
            lacks, left, views = await self._poll(step, pending)
            if not lacks:
                return
            pending = tuple(lacks)
            self._report(lacks, len(step.nodes))
            if left > before * SLOW_SHARE:
                remedies = [remedy for lack in lacks.values() for remedy in lack.remedies]
                await concurrently(partial(self._send, remedy) for remedy in remedies)
            before = left
            await pause_after(views)

    def _report(self, lacks: Mapping[Address, UnmetCondition], node_count: int) -> None:
        missing = next(iter(lacks.values())).text
        is_large = node_count > FEW_NODES
        if is_large:
            missing = f"{node_count - len(lacks):,} of {node_count:,} nodes are ready; {missing}"
        if missing != self.missing:
            self._waiting(missing, may_last=is_large)
