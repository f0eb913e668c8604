"""Polls a cluster for the dashboard: one series of polls, however many people watch.

A poll (`PollResult`) costs each node as much as `ctl cluster watch` does. A detailed inspection, with
configuration, users, keys per slot and sampled keys, runs periodically and soon after an event.
"""

import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import trio

from ctl.changes.execute.journal.journal import at_work, journals_of, unfinished
from ctl.changes.plan.autopilot_status import AutopilotStatus
from ctl.dashboard.execute.details import ClusterDetails
from ctl.dashboard.execute.log_events import LogEventReader
from ctl.dashboard.plan.change_progress import ChangeProgress, ProgressTracker
from ctl.dashboard.plan.failovers import FailoverTimeline, takeovers
from ctl.drill.plan.timeline import mark_of
from ctl.errors import CtlError
from ctl.health.plan.findings.unfinished import begun
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import ClusterSnapshot
from ctl.watch.execute import every
from ctl.watch.plan.events import ClusterEvent, Sample, events
from ctl.watch.plan.metrics import NodeMetrics, figures

EVENTS_KEPT = 200
FIGURES_KEPT = 300
CLOSER_EVERY_S = 30.0
CLOSER_AFTER_S = 5.0
TAKEOVERS_KEPT = 5
FAILOVER_EVENTS = ("role", "state", "failed", "recovered")
"""Event kinds that may mean a new failover to report."""

type TakeSample = Callable[[], Awaitable[Sample]]
type LookCloser = Callable[[ClusterSnapshot], Awaitable[ClusterDetails | None]]
type ReadAutopilot = Callable[[ClusterSnapshot], Awaitable[AutopilotStatus]]


@dataclass(frozen=True)
class PollResult:
    """One poll of the cluster, with the previous sample and the events in between. `answered_s` is when the
    last poll that any node answered ended, by the monotonic clock.
    """

    number: int
    before: Sample | None
    now: Sample
    happened: Sequence[ClusterEvent]
    figures: Mapping[str, NodeMetrics]
    under_way: Sequence[ChangeProgress]
    trouble: str
    answered_s: float


class ClusterObserver:
    """Polls the cluster for all viewers.

    Call `first` before `run` or anything else. On an update, `closer` and `takeovers` are replaced, never
    modified in place.
    """

    def __init__(
        self,
        sample: TakeSample,
        look_closer: LookCloser,
        read_autopilot: ReadAutopilot,
        local: LocalCluster | None,
        interval_s: float,
    ) -> None:
        """`local` is set if ctl started the cluster on this machine, so that its logs can be read."""
        self._sample = sample
        self._look_closer = look_closer
        self._read_autopilot = read_autopilot
        self._local = local
        self._logs = LogEventReader(local) if local else None
        self._interval_s = interval_s
        self._progress = ProgressTracker()
        self._looked = trio.Event()
        self._stirred = trio.Event()
        self.events: deque[tuple[float, ClusterEvent]] = deque(maxlen=EVENTS_KEPT)
        self.figures: deque[tuple[float, Mapping[str, NodeMetrics]]] = deque(maxlen=FIGURES_KEPT)
        self.closer: ClusterDetails | None = None
        self.takeovers: list[FailoverTimeline] = []
        self.autopilot = AutopilotStatus()

    async def first(self) -> None:
        """Takes the first sample. Raises UnreachableError when no node answers."""
        self.look = self._see(0, None, await self._sample())
        self._read_takeovers()

    async def run(self) -> None:
        """Polls until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_closer)
            nursery.start_soon(self._follow_autopilot)
            started = trio.current_time()
            while True:
                number = self.look.number + 1
                await every(self._interval_s, started, number)
                self.look = self._see(number, self.look.now, await self._sample())
                if any(each.kind in FAILOVER_EVENTS for each in self.look.happened):
                    self._read_takeovers()
                if self.look.happened:
                    self.inspect_soon()
                self._looked.set()
                self._looked = trio.Event()

    async def after(self, number: int) -> PollResult:
        """The latest poll, as soon as there is one newer than `number`."""
        while self.look.number <= number:
            await self._looked.wait()
        return self.look

    def inspect_soon(self) -> None:
        self._stirred.set()

    def _is_moving(self) -> bool:
        return any(each.working for each in self.look.under_way)

    async def _run_closer(self) -> None:
        while True:
            self._stirred = trio.Event()
            moving = self._is_moving()
            if found := await self._look_closer(self.look.now.snapshot):
                self.closer = replace(found, moving=moving or self._is_moving())
            await trio.sleep(CLOSER_AFTER_S)
            with trio.move_on_after(CLOSER_EVERY_S - CLOSER_AFTER_S):
                await self._stirred.wait()

    async def _follow_autopilot(self) -> None:
        """Reads its status after each poll. While there is none, reads it only now and then, or when the
        number of channels changes: a starting autopilot subscribes to some.
        """
        while True:
            channels = self._channel_counts()
            self.autopilot = await self._read_autopilot(self.look.now.snapshot)
            with trio.move_on_after(CLOSER_EVERY_S):
                await self.after(self.look.number)
                while not self.autopilot and self._channel_counts() == channels:
                    await self.after(self.look.number)

    def _channel_counts(self) -> dict[str, str | None]:
        return {
            view.myself.node_id: view.info.get("pubsub_channels") for view in self.look.now.snapshot.views
        }

    def _see(self, number: int, before: Sample | None, now: Sample) -> PollResult:
        happened = events(before, now) if before else []
        self.events.extend((now.at_s, each) for each in happened)
        members = now.snapshot.members
        found = {member.node_id: figures(before, now, member) for member in members}
        self.figures.append((now.at_s, found))
        under_way, trouble = self._under_way(now)
        now = replace(
            now,
            known=tuple(
                begun(each.change, now.snapshot.program, under_way=each.working) for each in under_way
            ),
        )
        answered_s = self.look.answered_s if now.silent else time.monotonic()
        return PollResult(number, before, now, happened, found, under_way, trouble, answered_s=answered_s)

    def _under_way(self, now: Sample) -> tuple[list[ChangeProgress], str]:
        """The unfinished changes in this machine's journals, and an error text if they cannot be read."""
        try:
            found = unfinished(journals_of(self._local), now.snapshot)
        except CtlError as error:
            return [], error.text
        return [
            self._progress.of(
                each.path.name if each.path else "",
                each.change,
                now.snapshot,
                now.clock_s,
                working=at_work(each),
                back=each.rolling_back,
            )
            for each in found
        ], ""

    def _read_takeovers(self) -> None:
        """Finds failovers in the logs of a local cluster, or else in the observed events."""
        names = {member.node_id: member.name for member in self.look.now.snapshot.members}
        if self._logs is not None:
            marks = self._logs.read(names)
        else:
            marks = [mark_of(each, names, at_s * 1000) for at_s, each in self.events]
        self.takeovers = takeovers(marks, 0.0)[:TAKEOVERS_KEPT]
