"""Runs the autopilot's changes with the core's lock, journal and runner.

Nobody is there to choose a timeout or press Ctrl-C. So steps have no timeout, and a watchdog stops the change
when it stalls or its reasons no longer hold. The next round plans from whatever state that leaves.
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import trio

from ctl.autopilot.plan.discovery import known_cluster
from ctl.autopilot.plan.health import is_down
from ctl.changes.execute.change import (
    ChangeRunner,
    ChangeTarget,
    adds_replica,
    locked_context,
    require_finished,
)
from ctl.changes.execute.journal.context import ChangeContext, addresses
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.execute.journal.journal import (
    Journal,
    RunIds,
    UnfinishedChange,
    at_work,
    remove_stale,
    unfinished,
)
from ctl.changes.execute.journal.lock import LockedError, claimed
from ctl.changes.plan.change import Attach, Change, Leave, Move, Restart, Start, Step, Stop
from ctl.core.execute.connect.fleet import Fleet, LiveFleet, as_ctl_errors
from ctl.core.plan.clusters import REPLACED, clusters_in
from ctl.core.plan.steps import Note, StageStarted, Waiting
from ctl.errors import CtlError, UnreachableError
from ctl.repair.plan.repairs import Rejoin
from ctl.slots.plan.progress import ChangeEvent
from ctl.snapshot import Address, ClusterSnapshot, poll_period_s
from ctl.text import listed

WATCH_EVERY_S = 1.0
MOVING_VERBS = ("reshard", "rebalance")
REPLICA_MARK = "shoal-ctl-new-replica"


class OvertakenError(CtlError):
    """A change was stopped because the situation has changed, and not because it failed."""


class _Members(Deployment):
    """A cluster whose snapshots leave out other nodes that answer at its members' addresses."""

    def __init__(self, fleet: Fleet, known: frozenset[str]) -> None:
        super().__init__(fleet)
        self._known = known

    async def look(self, seeds: Iterable[Address], *, patience_s: float | None = None) -> ClusterSnapshot:
        cluster = known_cluster(clusters_in(await super().look(seeds, patience_s=patience_s)), self._known)
        if cluster is None:
            raise UnreachableError("no member answers")
        return cluster


class WatchedChange:
    """One run of `change`, which was planned for `snapshot`. It may stall for `where.timeout_s`."""

    def __init__(
        self, where: ChangeTarget, snapshot: ClusterSnapshot, change: Change, on_note: Callable[[str], None]
    ) -> None:
        self._change = change
        self._snapshot = snapshot
        self._on_note = on_note
        self._stall_s = where.timeout_s
        seeds = tuple(addresses(snapshot))
        self._where = replace(where, seeds=seeds, timeout_s=math.inf, connect=self._connect)
        self._stage = self._missing = ""
        self._progressed_at_s = math.inf
        self.abandoned: dict[str, RunIds] = {}  # the targets of a run that has stopped

    def _connect(self) -> Deployment:
        silent = [m for m in self._snapshot.members if not m.reachable and m.reason != REPLACED]
        failed = {m.address for m in silent if m.failed_by or is_down(self._snapshot, m)}
        started = {step.address for step in self._change.steps if isinstance(step, Start)}
        fleet = LiveFleet(self._where.credentials, failed - started - {*self._where.seeds})
        return _Members(fleet, self._snapshot.identities)

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[ChangeContext]:
        """Takes the cluster's lock. While a shard is down or members have moved, nobody may be able to read
        the lock's key; repairs are then made under claims. A new replica is added even while a move of slots
        holds the lock, so a claim at its primary keeps other autopilots away. Raises LockedError, CtlError.
        """
        where, snapshot = self._where, self._snapshot
        ids = _short_primaries(self._change)
        primaries = [view.address for view in snapshot.views if view.myself.node_id in ids]
        async with AsyncExitStack() as held:
            await held.enter_async_context(
                claimed(where.credentials, primaries, self._change.verb, REPLICA_MARK)
            )
            try:
                with as_ctl_errors():
                    locking = locked_context(where, self._change, self._on_event)
                    context = await held.enter_async_context(locking)
            except CtlError as error:
                is_served = not snapshot.uncovered and all(each.healthy for each in snapshot.slot_owners)
                is_served &= not any(isinstance(step, Rejoin) for step in self._change.steps)
                if isinstance(error, LockedError):
                    if not _may_run_beside(self._change, error.verb):
                        raise
                elif is_served or self._change.moves:
                    raise
                else:
                    await held.enter_async_context(claimed(where.credentials, where.seeds, self._change.verb))
                context = ChangeContext(
                    deployment=await held.enter_async_context(where.deployment()),
                    seeds=where.seeds,
                    roster=self._change.roster,
                    local=where.local,
                    timeout_s=where.timeout_s,
                    check_lock=lambda: None,  # a claim that cannot be renewed cancels the block
                    say=lambda missing: self._on_event(Waiting(missing)),
                    note=self._on_note,
                )
            context.joins_replica = any(isinstance(step, Attach) for step in self._change.steps)
            yield context

    async def run(
        self, context: ChangeContext, objection: Callable[[ClusterSnapshot], Awaitable[str]]
    ) -> None:
        """Runs the steps. Raises OvertakenError if `objection` gives a reason to stop, CtlError."""
        context.renew_ids = True  # a removed node is a spare, which may be needed at once
        context.delete_first = True  # once forgotten, its files would look like those that an operator keeps
        impatient = replace(self._where, timeout_s=self._stall_s)
        directory = self._where.journals[0]
        remove_stale(directory)
        journal = Journal.create(directory, self._change)
        # A killed autopilot may have left a migration running, so moves always start as a resume does.
        found = UnfinishedChange(None, self._change, frozenset(), frozenset(), rolling_back=False)
        runner = ChangeRunner(context, journal, self._change, self._on_event, found)
        try:
            with as_ctl_errors():
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._watch, runner, objection)
                    await impatient.require_successors(self._snapshot, self._change.steps, self._on_event)
                    await runner.complete(runner.forward)
                    nursery.cancel_scope.cancel()
        except BaseException:
            self.abandoned = runner.losses.unsaved
            raise
        finally:
            journal.finish()

    def _on_event(self, event: ChangeEvent) -> None:
        if isinstance(event, Note):
            self._on_note(event.text)
        elif isinstance(event, Waiting):
            self._missing = f" ({event.missing})"
        elif isinstance(event, StageStarted):
            self._stage, self._missing, self._progressed_at_s = event.title, "", trio.current_time()

    async def _watch(
        self, runner: ChangeRunner, objection: Callable[[ClusterSnapshot], Awaitable[str]]
    ) -> None:
        expected = {member.node_id for member in self._snapshot.members if not member.healthy}
        expected |= {step.node for step in self._change.steps if isinstance(step, Leave)}
        async with self._connect() as deployment:
            while True:
                await trio.sleep(WATCH_EVERY_S + poll_period_s(self._snapshot.views))
                now = await deployment.look(self._where.seeds, patience_s=WATCH_EVERY_S)
                if failed := [member.name for member in now.failed if member.node_id not in expected]:
                    raise OvertakenError(f"{listed(failed, 'has')} failed")
                if reason := await objection(now):
                    raise OvertakenError(reason)
                if isinstance(runner.step, Move) or is_syncing(now):
                    self._progressed_at_s = trio.current_time()
                elif trio.current_time() - self._progressed_at_s > self._stall_s:
                    raise CtlError(f"no progress for {self._stall_s:g} s at: {self._stage}{self._missing}")


def yield_to_others(where: ChangeTarget, snapshot: ClusterSnapshot, change: Change) -> None:
    """Raises LockedError if a ctl on this machine is making a change, CtlError if one has left a change that
    must be finished before this one.

    Any change may be waiting for a crashed node. So its restart yields only to those that start or stop it.
    """
    others = unfinished(where.journals, snapshot)
    started = {step.address for step in change.steps if isinstance(step, Start)}
    if len(started) == len(change.steps):
        others = [o for o in others if any(_controls(step, started, snapshot) for step in o.change.steps)]
    for other in others:
        if at_work(other) and not (other.rests or _may_run_beside(change, other.change.verb)):
            raise LockedError(f"another ctl is running here: {other.change.verb} ({other.change.title})")
    require_finished(change, others, snapshot.program)


def _short_primaries(change: Change) -> set[str]:
    """The primaries to which the change gives a spare node, if it does nothing else."""
    steps = change.steps if adds_replica(change) else ()
    return {step.primary for step in steps if isinstance(step, Attach) and step.former is None}


def _may_run_beside(change: Change, verb: str) -> bool:
    """Whether the change need not wait for `verb`. A move from a durable shard waits for its replicas."""
    return verb in MOVING_VERBS and bool(_short_primaries(change))


def _controls(step: Step, nodes: Collection[Address], snapshot: ClusterSnapshot) -> bool:
    """Whether the step may start or stop the process of one of `nodes`."""
    if isinstance(step, Restart):
        member = snapshot.member(step.node)
        return member is None or member.address in nodes
    return isinstance(step, Start | Stop | Leave) and step.address in nodes


def is_syncing(snapshot: ClusterSnapshot) -> bool:
    """Whether a node is sending, receiving or loading a full copy of the data."""
    return any(reason.startswith("LOADING") for reason in snapshot.unreachable.values()) or any(
        "1" in (view.info.get("master_sync_in_progress"), view.info.get("loading"))
        or any("state=wait_bgsave" in value or "state=send_bulk" in value for value in view.info.values())
        for view in snapshot.views
    )
