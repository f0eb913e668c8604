"""Runs a drill, from the first write to the last record for its report.

    clients write → all shards answer → fault → wait → heal → the cluster recovers → clients stop
    → every key is read → keys are deleted

Once the fault has started, it is always healed first, under a shield, whatever happens (an error, Ctrl-C, a
signal that ends ctl). The first Ctrl-C ends the fault early and still produces a report; a second ends ctl.

An autopilot would repair the fault, so it is held off, except by the drill that tests it.
"""

import signal
import time
from collections.abc import Awaitable, Sequence
from contextlib import AbstractAsyncContextManager, closing, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

import trio

from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.autopilot_status import holding_autopilot
from ctl.changes.execute.journal.drill_lock import DrillLock, drill_lock
from ctl.core.execute.connect.fleet import Credentials, Fleet, primary_exception
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.aof import await_aof
from ctl.core.execute.read.full_disks import require_surviving_copies
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.settings import readable_settings
from ctl.core.plan.steps import Event, Note, OnEvent, StageDone, StageStarted, Waiting
from ctl.drill.execute.clients import ClientGroup, ShardSlots, Workload, now_ms
from ctl.drill.execute.discovery import Discovery, nodes_guide, sentinels_guide
from ctl.drill.execute.faults import Fault, fault_for
from ctl.drill.execute.history_file import HistoryFile
from ctl.drill.execute.logs import LogCollector
from ctl.drill.execute.replacement import Destroyer, NodeReplacement, running_autopilot
from ctl.drill.execute.snapshots import DrillSnapshots
from ctl.drill.plan.drill import Drill
from ctl.drill.plan.records import DrillRecords, DrillSetup, Stage, StageReached, VerdictNote, Writer
from ctl.drill.plan.report import DrillLimits
from ctl.drill.plan.timeline import TimelineEvent, mark_of, sentinel_marks
from ctl.errors import CtlError, StoppedByUserError
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.node_files import DATA_NAMES, loaded_file, loaded_path, require_loaded
from ctl.local.execute.save_state import keeping_edits_in_failover, save_state
from ctl.restarts.execute.former_state import StateKeeper, require_latest_file, shortfall_of
from ctl.restarts.execute.restart import LocalRestarter, Restarter, StopStartCommands, run_id_of
from ctl.restarts.execute.rolling import RollingRestart, until_well
from ctl.restarts.plan.rolling import without_replica
from ctl.roles.execute.successors import CompareReplica, SuccessorCheck
from ctl.sentinel.execute.convergence import wait_for_convergence
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.snapshot import SentinelSnapshot
from ctl.snapshot import ClusterSnapshot, Member
from ctl.watch.execute import Sampler
from ctl.watch.plan.events import Sample, events
from gossip.slots import SlotSet

WARM_UP_TIMEOUT_S = 20.0
FINAL_READ_TIMEOUT_S = 20.0
CLEAN_UP_TIMEOUT_S = 10.0
HEAL_TIMEOUT_S = 90.0
SILENT_FOR_S = 0.5
POLL_EVERY_S = 0.1
READ_LOGS_EVERY_S = 0.25
FINISH_REPAIR = "Unless an autopilot is running, finish the repair with `ctl cluster autopilot --once`."

T = TypeVar("T")


@dataclass(frozen=True)
class DrillOptions:
    """The settings that apply to every kind of drill."""

    credentials: Credentials
    cluster: LocalCluster | None
    sentinels: tuple[MonitoredPrimary, SentinelSnapshot] | None  # for a primary outside cluster mode
    commands: tuple[str | None, str | None]
    limits: DrillLimits
    node_timeout_ms: int
    compare: CompareReplica
    warm_up_s: float = 2.0
    recover_timeout_s: float = 60.0
    client_timeout_ms: int = 500
    rate: float = 100.0
    keys: int = 128
    history: Path | None = None  # the file for the records


class DrillRunner:
    """One drill."""

    def __init__(
        self,
        drill: Drill,
        opts: DrillOptions,
        records: DrillRecords,
        fleet: Fleet,
        on_event: OnEvent,
        *,
        lock: DrillLock,
    ) -> None:
        self._drill, self._opts, self._fleet, self._on_event = drill, opts, fleet, on_event
        self._records, self._lock = records, lock
        self._doubts: list[str] = []
        self._interrupted = trio.Event()
        self._fault_at_s = 0.0  # Unix time, as in logs
        members = [member for side in drill.sides for member in side]
        self._addresses = [member.address for member in members if member.address]
        self._names = {member.node_id: member.name for member in members}
        if opts.sentinels is not None:
            self._names |= {view.sentinel_id: str(view.address) for view in opts.sentinels[1].sentinels}
        self._shards = [ShardSlots(m.name, m.line.slots) for m in members if m.line.slots]
        timeout_s = opts.client_timeout_ms / 1000
        self._groups = [
            ClientGroup(name, self._guide(), opts.credentials, timeout_s) for name in _groups(drill)
        ]
        self._workload = Workload(self._groups, self._shards, records, rate=opts.rate, keys=opts.keys)
        self._replacement = self._make_replacement() if drill.kind == "replace-nodes" else None
        is_local = opts.cluster and all(each.address in opts.cluster.addresses for each in drill.victims)
        is_unsaved = opts.commands[0] and not (is_local or self._replacement)
        self._keeper = StateKeeper(
            fleet, self._addresses, self._note, opts.cluster, restores=bool(is_unsaved)
        )
        self._snapshots = DrillSnapshots(fleet, opts.cluster)
        self._fault = self._replacement or self._make_fault()
        # A destroyed node takes its log with it.
        self._logs = LogCollector(opts.cluster) if opts.cluster and not self._replacement else None
        # Redis logs a suspicion only at the level debug. A raised level could be saved, or outlast ctl.
        self._logs_suspicions = bool(opts.sentinels) or all(m.server.startswith("shoal") for m in members)

    def _guide(self) -> Discovery:
        if self._opts.sentinels is None:
            return nodes_guide(self._addresses, self._opts.credentials)
        return sentinels_guide(*self._opts.sentinels)

    async def check(self) -> None:
        """Raises CtlError if the fault cannot be injected, or may promote a replica that lacks data."""
        await self._take_lock()
        await self._fault.check()
        opts, snapshot = self._opts, self._drill.snapshot
        shards = {member.node_id for member in self._drill.victims}
        check = SuccessorCheck(opts.compare, opts.credentials, opts.recover_timeout_s, self._keep_notes)
        await check.require(snapshot, [each for each in snapshot.replicas if each.line.primary_id in shards])

    async def _take_lock(self) -> None:
        if self._drill.kind != "slow-disk":  # that one only delays writes
            await self._lock.take(self._drill.snapshot)

    def _keep_notes(self, event: Event) -> None:
        if isinstance(event, Note):
            self._doubts.append(event.text)
        self._on_event(event)

    async def run(self) -> None:
        """Runs the drill.

        Raises CtlError, and KeyboardInterrupt when the user interrupts it before the fault or twice.
        """
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._heed_signals, nursery.cancel_scope)
                await self._all()
                nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise primary_exception(group) from None
        if "end" not in self._records.reached_ms:
            if self._replacement and (member := self._replacement.unreplaced):
                raise StoppedByUserError(f"interrupted before {member.name} was replaced", FINISH_REPAIR)
            raise KeyboardInterrupt

    async def _all(self) -> None:
        try:
            async with trio.open_nursery() as clients:
                clients.start_soon(self._workload.run)
                if self._logs is None or not self._logs_suspicions:
                    clients.start_soon(self._poll, clients.cancel_scope)
                if self._logs is not None:
                    clients.start_soon(self._follow_logs)
                try:
                    await self._stages()
                finally:
                    self._workload.stop()
            await self._stage("read every key", self._workload.read_all(FINAL_READ_TIMEOUT_S))
        finally:
            reached = self._records.reached_ms
            for note in self._snapshots.clean_up(
                may_be_needed="fault" in reached and "recovered" not in reached
            ):
                self._note(note)
            with trio.CancelScope(shield=True), trio.move_on_after(CLEAN_UP_TIMEOUT_S + 5):
                await self._workload.remove_all(CLEAN_UP_TIMEOUT_S)
        self._read_logs()
        self._reach("end")

    async def _require_same_files(self, cluster: LocalCluster) -> None:
        """Raises CtlError if an edit of its node.conf would restart a primary without its data."""
        drill = self._drill
        for member in (
            drill.victims if drill.kind == "kill" else without_replica(drill.snapshot, drill.victims)
        ):
            for node in (
                n for n in cluster.nodes if member.is_primary and cluster.address(n) == member.address
            ):
                settings = await readable_settings(
                    self._fleet, cluster.address(node), "appendonly", *DATA_NAMES
                )
                conf = cluster.conf_path(node)
                # Shoal makes a new AOF from its snapshot.
                converts = member.server.startswith("shoal") and settings.get("appendonly") == "no"
                if settings and not (converts and loaded_path(conf)[0] == "AOF"):
                    require_loaded(conf, loaded_file([*settings.items()]), member.name)

    async def _stages(self) -> None:
        opts, restarts = self._opts, self._drill.kind in ("kill", "restart-rolling")
        if (cluster := opts.cluster) and restarts:
            victims = {member.address for member in self._drill.victims}
            nodes = [node for node in cluster.nodes if cluster.address(node) in victims]
            for note in await save_state(cluster, nodes, self._fleet):
                self._records.add(VerdictNote(note))
            await self._require_same_files(cluster)
        for risk in (*self._doubts, *(self._drill.risks if self._drill.kind == "slow-disk" else ())):
            self._records.add(VerdictNote(risk))
        primaries = await self._secure_data() if restarts else []
        await self._stage("clients write to all shards", self._warm_up())
        if not (self._replacement or self._interrupted.is_set()):  # that one looks before each node
            await self._require_health()
            if restarts:
                await self._require_same_slots(primaries)
        await self._take_lock()  # an upgrade is without its own while it restarts the key's node
        if self._interrupted.is_set():
            raise KeyboardInterrupt
        if not self._drill.outline.is_rolling:
            for victim in self._drill.victims:
                await self._keeper.record(victim)
        self._fault_at_s = time.time()
        self._reach("fault")
        try:
            await self._stage(self._drill.title, self._break_it())
        finally:
            with trio.CancelScope(shield=True), trio.move_on_after(HEAL_TIMEOUT_S):
                await self._heal()
            is_restored = await self._restore()
        try:
            if is_restored:
                await self._stage("all is well again", self._recover(opts.recover_timeout_s))
                await self._require_keys(primaries)
                self._reach("recovered")
        except CtlError as error:
            self._records.add(VerdictNote(error.text))
            if self._replacement and self._replacement.unreplaced:
                self._records.add(VerdictNote(FINISH_REPAIR))
        with trio.move_on_after(min(1.0, opts.warm_up_s)):
            await self._interrupted.wait()
        self._reach("stopped")

    async def _look(self) -> ClusterSnapshot:
        if self._opts.sentinels is None:
            return await gather(self._fleet, self._addresses)
        async with self._opts.sentinels[0].party() as party:
            return (await party.look()).servers

    async def _secure_data(self) -> list[Member]:
        """Has the primaries that will restart write their files, and returns them. Raises CtlError.

        It precedes the warm-up, so the drill's own keys do not count.
        """
        await self._require_health()
        now = await self._look()
        primaries = self._drill.restarted_primaries(now)
        for view in (member.view for member in primaries if member.view):
            await await_aof(
                self._fleet, view.address, lambda text: self._on_event(Waiting(text, may_last=True))
            )
        saved = self._drill.saved_first(now)
        for member in primaries:
            if member in saved or (member.view and member.view.info.get("aof_enabled") == "1"):
                self._keeper.persisted.add(member.node_id)
        for view in (member.view for member in saved if member.view):
            await self._stage(f"save {view.address}", self._snapshots.save(view.address))
        self._keeper.only_copies = {m.node_id: m.view for m in without_replica(now, primaries) if m.view}
        return primaries

    async def _require_same_slots(self, primaries: Sequence[Member]) -> None:
        """A snapshot lacks the keys that have moved in since. Raises CtlError."""
        saved = {each.node_id: each.line.slots for each in primaries}
        for member in self._drill.saved_first(await self._look()):
            if member.line.importing or member.line.slots - saved.get(member.node_id, SlotSet()):
                raise CtlError(f"{member.name} is receiving slots, and has no AOF", "No fault was injected.")

    async def _require_keys(self, primaries: Sequence[Member]) -> None:
        """Replicas may have copied a primary that returned without its files. Raises CtlError."""
        for before in (each for each in primaries if each.node_id not in self._keeper.only_copies):
            now = next((each for each in (await self._look()).members if each.name == before.name), None)
            if now is None or now.view is None or before.view is None:
                continue
            if left := shortfall_of(now.view, before.view.info):
                raise CtlError(f"the shard of {before.name} has only {left}")
            if now.is_primary and before.node_id in self._keeper.persisted:
                require_latest_file(now.view, before.view.info, "try again")

    async def _stage(self, title: str, work: Awaitable[T]) -> T:
        began_s = trio.current_time()
        self._on_event(StageStarted(title))
        result = await work
        self._on_event(StageDone(title, round((trio.current_time() - began_s) * 1000)))
        return result

    async def _warm_up(self) -> None:
        """Returns when all writers have had successes for a while. Raises CtlError."""
        wanted = len(self._groups) * len(self._shards)
        polling = Polling(WARM_UP_TIMEOUT_S)
        if not await polling.until(
            lambda: len(self._workload.acked()) >= wanted or self._interrupted.is_set()
        ):
            errors = self._records.errors
            why = f": {errors[-1].text}" if errors else ""
            raise CtlError(f"the clients could not write to all shards{why}", "No fault was injected.")
        with trio.move_on_after(self._opts.warm_up_s):
            await self._interrupted.wait()

    async def _require_health(self) -> None:
        """A node may have failed since the plan was made. Raises CtlError."""
        try:
            await self._until_well(self._opts.recover_timeout_s)
        except CtlError as error:
            raise CtlError(error.text, "No fault was injected.") from None

    async def _require_stopped(self, victim: Member) -> None:
        """Raises CtlError if the victim's process still answers after the operator's command."""
        assert victim.view is not None, "it answered"
        with trio.move_on_after(max(SILENT_FOR_S, self._opts.client_timeout_ms / 1000)):
            if await run_id_of(self._fleet, victim) == victim.view.info.get("run_id"):
                raise CtlError(f"--fault-command did not stop {victim.name}", "It must stop $DRILL_NODE.")

    async def _break_it(self) -> None:
        """Injects the fault and waits for its duration."""
        drill = self._drill
        await self._fault.inject()
        if drill.kind == "partition":
            for group, side in zip(self._groups, drill.sides, strict=True):
                near = {member.address for member in side}
                group.cut = frozenset(address for address in self._addresses if address not in near)
        end_s = self._records.reached_ms["fault"] / 1000 + drill.duration_s
        if self._opts.commands[0] and not self._replacement:
            # Asking a paused node takes time, which should not prolong the fault.
            with trio.move_on_at(end_s - (SILENT_FOR_S if drill.kind == "pause" else 0)):
                await self._interrupted.wait()
            for victim in () if self._interrupted.is_set() else drill.victims:
                await self._require_stopped(victim)
        with trio.move_on_at(end_s):
            await self._interrupted.wait()

    async def _heal(self) -> None:
        if not self._drill.outline.is_rolling:
            self._records.add(TimelineEvent(now_ms(), "", "step", "healing starts", "ctl"))
        for group in self._groups:
            group.cut = frozenset()
        if self._drill.kind == "kill":
            await self._keeper.follow_stop()
        try:
            await self._stage("heal", self._fault.heal())
        except CtlError as error:
            self._records.add(VerdictNote(f"healing failed: {error.text}"))
        self._reach("healed")

    async def _restore(self) -> bool:
        """Whether the nodes that have restarted have their data, users and settings again."""
        try:
            await self._keeper.restore(self._opts.recover_timeout_s)
        except CtlError as error:
            self._note(f"{error.text}. {error.hint}".strip())
            return False
        return True

    def _note(self, text: str) -> None:
        """Also shows it at once, since a drill that fails has no report."""
        self._records.add(VerdictNote(text))
        self._on_event(Note(text))

    async def _recover(self, timeout_s: float) -> None:
        """Waits until the cluster is healthy and every writer has had a success. Raises CtlError."""
        since_s = trio.current_time()
        await self._until_well(timeout_s)
        wanted = len(self._groups) * len(self._shards)
        if not await Polling(timeout_s).until(lambda: len(self._workload.acked(since_s)) >= wanted):
            raise CtlError("some clients still cannot write")

    async def _until_well(self, timeout_s: float) -> None:
        if self._replacement:
            await self._replacement.until_settled()
            return
        if self._opts.sentinels is None:
            await until_well(self._fleet, self._addresses, len(self._addresses), timeout_s)
            return
        watch, before = self._opts.sentinels
        servers, sentinels = len(self._addresses), len(before.sentinels)
        async with watch.party() as party:
            await wait_for_convergence(
                party, self._on_event, servers=servers, sentinels=sentinels, timeout_s=timeout_s
            )

    async def _heed_signals(self, everything: trio.CancelScope) -> None:
        """The first signal ends the drill early; the second cancels everything that is not shielded."""
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async for _ in signals:
                if self._interrupted.is_set():
                    everything.cancel()
                self._interrupted.set()
                self._reach("interrupted")
                if not self._replacement:
                    self._on_event(Waiting("interrupted: healing first, then the report"))
                elif not everything.cancel_called:
                    self._on_event(Note("interrupted: no more nodes are destroyed; waiting for the repair"))

    async def _follow_logs(self) -> None:
        """Reads the logs as they grow, so that a history that is cut short has its timeline."""
        while not self._workload.stopped:
            await trio.sleep(READ_LOGS_EVERY_S)
            self._read_logs()

    def _read_logs(self) -> None:
        fault_ms = self._records.reached_ms.get("fault")
        if self._logs is not None and fault_ms is not None:
            for mark in self._logs.marks(self._names, self._fault_at_s):
                logged = replace(mark, at_ms=fault_ms + mark.at_ms)
                if mark.kind == "fail" and not self._logs_suspicions:  # the polls may have missed it
                    text = mark.text.replace("as failing (quorum reached)", "as suspected, at the latest")
                    self._records.add(replace(logged, kind="pfail", text=text))
                self._records.add(logged)

    async def _poll(self, clients: trio.CancelScope) -> None:
        """Polls the nodes until the clients stop; for what their logs do not have."""
        if self._opts.sentinels is not None:
            await self._poll_sentinels(*self._opts.sentinels, clients)
            return
        sampler = Sampler(self._opts.credentials, self._addresses, interval_s=POLL_EVERY_S)
        before: Sample | None = None
        try:
            while not self._workload.stopped and not clients.cancel_called:
                now = await sampler.sample()
                for each in events(before, now) if before is not None else ():
                    mark = mark_of(each, self._names, now_ms())
                    if self._logs is None or mark.kind == "pfail":
                        self._records.add(mark)
                before = now
                await trio.sleep(POLL_EVERY_S)
        finally:
            await sampler.aclose()

    async def _poll_sentinels(
        self, watch: MonitoredPrimary, before: SentinelSnapshot, clients: trio.CancelScope
    ) -> None:
        async with watch.party() as party:
            known = before.sentinels
            while not self._workload.stopped and not clients.cancel_called:
                try:
                    seen, _ = await party.look_at_sentinels()
                except CtlError:
                    seen = known  # nobody answered this time
                at_ms = now_ms()
                for mark in sentinel_marks(known, seen):
                    self._records.add(replace(mark, at_ms=at_ms))
                known = seen
                await trio.sleep(POLL_EVERY_S)

    def _make_fault(self) -> Fault:
        opts = self._opts
        stop, start = opts.commands
        if self._drill.kind != "restart-rolling":
            return fault_for(self._drill, opts.cluster, self._fleet, stop, start)
        restarter: Restarter
        if stop is not None and start is not None:
            restarter = StopStartCommands(stop, start)
        elif opts.cluster is not None:
            restarter = LocalRestarter(opts.cluster, self._fleet)
        else:
            # Raises the UsageError that says which options are missing.
            return fault_for(self._drill, None, self._fleet, stop, start)
        return RollingRestart(
            self._drill.victims,
            everybody=self._addresses,
            restarter=restarter,
            keeper=self._keeper,
            fleet=self._fleet,
            on_step=self._record_step,
            interrupted=self._interrupted,
        )

    def _make_replacement(self) -> NodeReplacement:
        fault_command, heal_command = self._opts.commands
        return NodeReplacement(
            self._drill,
            destroyer=Destroyer(self._opts.cluster, fault_command, self._on_event),
            heal_command=heal_command,
            fleet=self._fleet,
            records=self._records,
            timeout_s=self._opts.recover_timeout_s,
            on_event=self._on_event,
            on_members=self._follow_members,
            interrupted=self._interrupted,
        )

    def _follow_members(self, members: Sequence[Member]) -> None:
        self._names |= {member.node_id: member.name for member in members}
        self._lock.follow([member.address for member in members if member.address])
        for group in self._groups:
            group.use_seeds(member.address for member in members if member.address)

    def _record_step(self, node: str, text: str) -> None:
        self._records.add(TimelineEvent(now_ms(), node, "step", text, "ctl"))
        self._on_event(Waiting(text))

    def _reach(self, stage: Stage) -> None:
        self._records.add(StageReached(stage, now_ms()))


def _groups(drill: Drill) -> list[str]:
    """The names of the groups of clients: one for each side."""
    return ["clients"] if len(drill.sides) == 1 else [f"side-{at + 1}" for at in range(len(drill.sides))]


def _setup(drill: Drill, opts: DrillOptions) -> DrillSetup:
    members = [member for side in drill.sides for member in side]

    def may_be_served(at: int, primary: Member) -> bool:
        """Whether a side has the majority, and the primary or a replica of it that can take over.

        Without any majority all sides count, or a limit would hold for a cluster that serves nobody.
        """
        has_copy = any(m is primary or m.line.primary_id == primary.node_id for m in drill.sides[at])
        return drill.majority is None or (at == drill.majority and has_copy)

    return DrillSetup(
        drill=drill.outline,
        began_at_s=time.time(),
        servers=tuple(sorted({member.server for member in members if member.server})),
        node_timeout_ms=opts.node_timeout_ms,
        client_timeout_ms=opts.client_timeout_ms,
        writers=tuple(
            Writer(clients, member.name, may_be_served(at, member))
            for at, clients in enumerate(_groups(drill))
            for member in members
            if member.line.slots
        ),
        limits=opts.limits,
        settings=(
            *([("duration", f"{drill.duration_s:g} s")] if drill.duration_s else []),
            *([("grace period", f"{drill.autopilot.grace_period_s:g} s")] if drill.autopilot else []),
            ("writes a second, to each shard", f"{opts.rate:g}"),
            ("keys for each shard", str(opts.keys)),
            ("warm-up", f"{opts.warm_up_s:g} s"),
            ("time allowed for recovery", f"{opts.recover_timeout_s:g} s"),
        ),
    )


def _autopilot(drill: Drill, opts: DrillOptions, on_event: OnEvent) -> AbstractAsyncContextManager[None]:
    """Runs the drill's own autopilot, leaves a running one to its work, or holds it off."""
    if drill.autopilot is not None:
        seeds = tuple(view.address for view in drill.snapshot.views)
        where = ChangeTarget(
            seeds, opts.credentials, opts.cluster, opts.recover_timeout_s, compare=opts.compare
        )
        return running_autopilot(where, drill.autopilot, on_event)
    if drill.kind == "replace-nodes" or drill.by_sentinels:
        return nullcontext()
    return holding_autopilot(
        opts.credentials, drill.snapshot, "a drill", lambda text: on_event(Waiting(text, may_last=True))
    )


async def run_drill(
    drill: Drill, opts: DrillOptions, on_event: OnEvent
) -> tuple[DrillRecords, CtlError | None]:
    """The drill's records, and the error if their file could not be written to the end.

    Raises CtlError; KeyboardInterrupt when it was interrupted before the fault, or twice.
    """
    records = DrillRecords(_setup(drill, opts))
    async with (
        Fleet(opts.credentials) as fleet,
        drill_lock(fleet) as lock,
        _autopilot(drill, opts, on_event),
        keeping_edits_in_failover(opts.cluster, lambda text: on_event(Note(text))),
    ):
        run = DrillRunner(drill, opts, records, fleet, on_event, lock=lock)
        await require_surviving_copies(fleet, drill.snapshot)
        await run.check()
        if opts.history is None:
            await run.run()
            return records, None
        with closing(HistoryFile(opts.history, records.setup)) as file:
            records.on_add = file.append
            await run.run()
        return records, file.failure
