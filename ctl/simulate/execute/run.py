"""Runs a scenario in virtual time, and reports what clients would have found.

    start all nodes → wait until they serve → measure idle traffic → fault → [heal] → until nothing is left to
    wait for

That is when all nodes have noticed the faults, and each shard is available or has an obstacle. A run that
does not get there ends after LIMIT_TIMEOUTS node timeouts without a change.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from time import monotonic

from ctl.core.plan.steps import OnEvent, StageDone, StageStarted, Waiting
from ctl.drill.plan.timeline import milestones
from ctl.errors import CtlError
from ctl.simulate.execute.cluster import SimulatedCluster
from ctl.simulate.execute.records import RecordedCluster
from ctl.simulate.plan.report import (
    FULL_COVERAGE,
    BusTraffic,
    RecoveryBlocker,
    ShardReport,
    ShardState,
    SimulationReport,
    WriteGap,
    lacking_majority,
    obstacles,
)
from ctl.simulate.plan.scenario import Scenario
from ctl.text import count
from gossip.elections import replica_migration
from node.base.free_memory import free_bytes

PAIR_BYTES = 3_000
"""The memory for what one simulated node knows of another, and for their link."""
LIMIT_TIMEOUTS = 10
LIMIT_MIN_MS = 30_000
IDLE_MIN_MS = 5_000
LOOK_EVERY_MS = 50
SHOW_EVERY_S = 0.1
LONG_S = 10.0
MIGRATION_MS = replica_migration.DELAY_MS + 3 * replica_migration.CHECK_PERIOD_MS
"""A spare replica needs this long to move to a primary that lacks one."""


def simulate(scenario: Scenario, on_event: OnEvent) -> SimulationReport:
    """The same scenario always gives the same report. Raises CtlError if memory is short."""
    needed, free = PAIR_BYTES * len(scenario.members) ** 2, free_bytes()
    if free is not None and needed > free:
        raise CtlError(
            f"simulating {count(len(scenario.members), 'node')} takes {needed / 1e6:,.0f} MB of memory, and"
            f" {free / 1e6:,.0f} MB are available",
            "Simulate fewer nodes: memory grows with the square of their number.",
        )
    return _ScenarioRunner(scenario, on_event).report()


class _ScenarioRunner:
    def __init__(self, scenario: Scenario, on_event: OnEvent) -> None:
        self._scenario = scenario
        self._on_event = on_event
        self._cluster = (RecordedCluster if scenario.keeps_records else SimulatedCluster)(scenario)
        self._shards = scenario.inspection.snapshot.slot_owners
        self._limit_ms = max(LIMIT_TIMEOUTS * scenario.node_timeout_ms, LIMIT_MIN_MS)
        self._started_s = self._shown_s = monotonic()
        self._standings: list[ShardState] = []
        self._gaps: list[list[WriteGap]] = [[] for _ in self._shards]
        self._changed_ms = 0
        self._writing = [member for member in self._shards if member in scenario.out_of_reach]
        self._wrote_until_ms: dict[str, int] = {}
        self._traffic: list[BusTraffic] = []

    def report(self) -> SimulationReport:
        scenario, cluster = self._scenario, self._cluster
        with self._stage(f"start {count(len(scenario.members), 'simulated node')}"):
            self._start()
        with self._stage("measure idle traffic"):
            idle = self._idle()
        with self._stage(scenario.title):
            self._fault()
        marks = cluster.timeline()
        reached = milestones(marks, {member.name for member in scenario.out_of_reach})
        return SimulationReport(
            scenario,
            tuple(self._shard_reports()),
            marks,
            tuple(sorted(reached, key=lambda each: each.at_ms)),
            idle,
            tuple(self._traffic),
            cluster.since_fault_ms,
        )

    @contextmanager
    def _stage(self, title: str) -> Iterator[None]:
        self._on_event(StageStarted(title))
        started_s = monotonic()
        yield
        self._on_event(StageDone(title, round((monotonic() - started_s) * 1000)))

    def _show(self, text: str) -> None:
        if monotonic() - self._shown_s >= SHOW_EVERY_S:
            self._shown_s = monotonic()
            self._on_event(Waiting(text, may_last=self._shown_s - self._started_s > LONG_S))

    def _advance(self, for_ms: int, what: str) -> None:
        """Advances virtual time by milliseconds, each of which may take seconds in a large cluster."""
        for _ in range(for_ms):
            self._cluster.advance(1)
            self._show(f"{what}{self._cluster.messages:,} messages")

    def _start(self) -> None:
        cluster = self._cluster
        for running in cluster.start_all():
            self._show(f"{running:,} run")
        for _ in range(0, self._limit_ms, 10 * LOOK_EVERY_MS):
            self._advance(10 * LOOK_EVERY_MS, "they connect, ")
            if cluster.is_ready():
                return
        raise CtlError(
            "the cluster is not stable even without a fault: its nodes answer each other too late",
            "Give a longer --node-timeout, or a shorter --latency.",
        )

    def _idle(self) -> BusTraffic:
        """Measures whole heartbeat periods. The seed decides where in a period the fault comes."""
        cluster = self._cluster
        period_ms = max(each.heartbeat_ms for each in self._scenario.settings.values())
        self._advance(period_ms + cluster.rng.randrange(period_ms), "")
        self._count(1)
        for_ms = period_ms * -(-IDLE_MIN_MS // period_ms)
        self._advance(for_ms, "")
        return self._count(for_ms)

    def _count(self, for_ms: int) -> BusTraffic:
        """The traffic since the last count, which was `for_ms` ago."""
        cluster = self._cluster
        traffic = BusTraffic(cluster.messages * 1000 / for_ms, cluster.sent_bytes * 1000 / for_ms)
        cluster.messages = cluster.sent_bytes = 0
        return traffic

    def _fault(self) -> None:
        cluster, duration_s = self._cluster, self._scenario.question.duration_s
        cluster.inject()
        self._look()
        if duration_s is not None:
            while cluster.since_fault_ms < duration_s * 1000:
                self._step()
            cluster.repair()
            self._changed_ms = cluster.since_fault_ms
            self._look()
        # Comparing all views takes N * N steps, so a large cluster does it less often.
        every_ms = max(LOOK_EVERY_MS, len(self._scenario.members))
        while cluster.since_fault_ms - self._changed_ms < self._limit_ms:
            for _ in range(every_ms):
                self._step()
            if self._is_over():
                break
        if not any(each.cause for each in self._standings):
            cluster.mark("", "well", "all slots are served, and all nodes agree")
        while cluster.since_fault_ms % 1000:
            self._step()

    def _step(self) -> None:
        cluster = self._cluster
        cluster.advance(1)
        now_ms = cluster.since_fault_ms
        if cluster.changed or now_ms % LOOK_EVERY_MS == 0:  # a replica's sync changes no route
            self._look()
            down = sum(bool(each.cause) for each in self._standings)
            self._show(f"{now_ms / 1000:.1f} s after the fault, {count(down, 'shard', 'is')} unavailable")
        if now_ms % 1000 == 0:
            self._traffic.append(self._count(1000))

    def _look(self) -> None:
        """Opens and closes the shards' gaps."""
        cluster = self._cluster
        now_ms, cluster.changed = cluster.since_fault_ms, False
        standings = cluster.standings()
        if standings != self._standings:
            self._standings, self._changed_ms = standings, now_ms
        for first, standing, gaps in zip(self._shards, standings, self._gaps, strict=True):
            is_open = bool(gaps) and gaps[-1].end_ms is None
            if standing.cause and not is_open:
                begin_ms = now_ms if standing.since_ms is None else standing.since_ms
                free_ms = (gaps[-1].end_ms or 0) if gaps else 0
                gaps.append(WriteGap(max(begin_ms, free_ms), None, standing.cause))
            elif is_open and not standing.cause:
                gaps[-1] = replace(gaps[-1], end_ms=now_ms)
                if gaps[-1].cause == "no-primary":
                    cluster.mark(standing.primary, "write", f"{first.name} accepts writes again")
        for member in self._writing:
            self._wrote_until_ms[member.name] = now_ms
        self._writing = [member for member in self._writing if cluster.accepts_writes(member)]

    def _obstacles(self) -> list[RecoveryBlocker | None]:
        snapshot, standings = self._scenario.inspection.snapshot, self._standings
        return obstacles(standings, lacking_majority(snapshot, standings, self._cluster.away))

    def _is_over(self) -> bool:
        found = self._obstacles()
        if any(each.cause and not obstacle for each, obstacle in zip(self._standings, found, strict=True)):
            return False
        if any(found) and self._cluster.since_fault_ms <= self._scenario.node_timeout_ms:
            return False  # the other shards may stop then
        may_migrate = any(each.cause == "unconfirmed" and not each.has_record for each in self._standings)
        if may_migrate and self._cluster.since_fault_ms - self._changed_ms < MIGRATION_MS:
            return False
        return self._cluster.all_have_noticed()

    def _shard_reports(self) -> Iterator[ShardReport]:
        found = self._obstacles()
        for first, standing, gaps, obstacle in zip(
            self._shards, self._standings, self._gaps, found, strict=True
        ):
            is_replaced = standing.primary not in ("", first.name)
            yield ShardReport(
                first.name,
                first.line.slots,
                standing.primary,
                tuple(gaps),
                obstacle or (self._stalled(first.node_id, standing) if standing.cause else None),
                self._wrote_until_ms.get(first.name, 0) if is_replaced else 0,
            )

    def _stalled(self, first_id: str, standing: ShardState) -> RecoveryBlocker:
        """The obstacle of a shard that was still down at the limit, with the reason that a replica logs."""
        if standing.cause == "coverage":
            return FULL_COVERAGE
        if standing.wait is not None:
            return standing.wait
        replicas = self._scenario.inspection.snapshot.replicas_of(first_id)
        said = [text for each in replicas if (text := self._cluster.election_blockers.get(each.name))]
        text = f"nothing changed for {self._limit_ms / 1000:g} s"
        return RecoveryBlocker("stalled", f"{text}; a replica logs: {said[0]}" if said else text)
