"""Runs a whole change, forward or back: lock, journal, steps, and a final check of the slot map.

    lock → check that the plan is current → journal → check capacity → steps in order
    → verify the map → remove the journal

Consecutive moves run together. If an error, Ctrl-C or a kill stops the run, the journal stays and records
which steps had started. `resume` runs the unfinished steps; `rollback` undoes the started ones in reverse
order. Both ask the cluster how far a step got.

A half-moved slot is not rolled back directly: its source would have to own the slot again before it has its
keys back, and would deny those keys to clients meanwhile. So the move is completed first and then reversed.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import trio

from ctl.access.execute.default_user import password_rules
from ctl.changes.execute import steps
from ctl.changes.execute.journal.context import ChangeContext, addresses
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.execute.journal.drill_lock import require_no_drill
from ctl.changes.execute.journal.journal import (
    AUTOPILOT,
    Journal,
    UnfinishedChange,
    journals_of,
    read,
    unfinished,
)
from ctl.changes.execute.journal.leftovers import Leftovers
from ctl.changes.execute.journal.lock import locked, require_unlocked
from ctl.changes.execute.only_copy import require_other_copies, require_other_libraries
from ctl.changes.plan.change import (
    Attach,
    Change,
    Configure,
    CopyUsers,
    Join,
    Leave,
    Move,
    Pause,
    Restart,
    SetVoters,
    Start,
    Step,
    check_current,
    is_lasting,
    undo_of,
    with_successors,
)
from ctl.changes.plan.step_titles import step_title
from ctl.core.execute.connect.fleet import Credentials, Fleet, as_ctl_errors
from ctl.core.execute.read.full_disks import changes_topology, require_surviving_copies
from ctl.core.execute.read.settings import current_settings
from ctl.core.plan.steps import Note, OnEvent, PlanError, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, RevertedError, SilentBusError, StoppedByUserError
from ctl.health.plan.findings.finding import a_change
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.kept_files import keep_removed
from ctl.machines.execute.record import DeployedCluster
from ctl.membership.execute import steps as membership
from ctl.restarts.execute.upgrade import revive
from ctl.roles.execute.successors import CompareReplica, SuccessorCheck, successors
from ctl.slots.execute.capacity import find_shortages
from ctl.slots.execute.loss_watch import LossWatch, LostKeysError
from ctl.slots.execute.move_step import MoveMeter, MoverSelector, NumberedMove, open_slots
from ctl.slots.execute.receivers import require_working_aof
from ctl.slots.execute.slot_move import KeysInDoubtError, MoveRoute, agreed
from ctl.slots.execute.targets import require_begun
from ctl.slots.plan.capacity import EVICTS, require_no_shortages, shortage_risks
from ctl.slots.plan.open_moves import plan_leftover
from ctl.slots.plan.progress import OnChangeEvent
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count


def _go_on_hint(program: str) -> str:
    return f"`{program} resume` continues, `{program} rollback` undoes what was done."


@dataclass(frozen=True, slots=True)
class ChangeTarget:
    """The cluster that a change applies to. Without `atomic`, keys move by MIGRATE even if the nodes support
    atomic migration. `secrets` are passwords that a change may need; plans never contain them. `connect`
    is for a target other than a cluster: a primary monitored by sentinels. With `ignore_maxmemory`, nodes are
    given data even if they have no capacity for it. Restarts and failovers need `compare`.
    """

    seeds: tuple[Address, ...]
    credentials: Credentials
    local: LocalCluster | None
    timeout_s: float
    atomic: bool = True
    secrets: tuple[str, ...] = ()
    connect: Callable[[], Deployment] | None = None
    ignore_maxmemory: bool = False
    compare: CompareReplica | None = None
    accept_data: bool = False
    deployed: DeployedCluster | None = None

    def deployment(self) -> Deployment:
        """The connections to the cluster, for use in `async with`."""
        return self.connect() if self.connect else Deployment(Fleet(self.credentials))

    async def look(self) -> ClusterSnapshot:
        """A current snapshot of the whole cluster. Raises UnreachableError."""
        async with self.deployment() as deployment:
            return await deployment.look(self.seeds)

    async def require_successors(
        self, snapshot: ClusterSnapshot, left: Sequence[Step], on_event: OnEvent, *, dry_run: bool = False
    ) -> None:
        """Raises CtlError if these steps may promote a replica that lacks data."""
        if replicas := successors(snapshot, left):
            assert self.compare is not None, "the verb provides it"
            check = SuccessorCheck(self.compare, self.credentials, self.timeout_s, on_event, not dry_run)
            await check.require(snapshot, replicas)

    @property
    def journals(self) -> list[Path]:
        return journals_of(self.local)


@dataclass(frozen=True, slots=True)
class ChangeResult:
    """The result of a run. This run moved `slots` slots, `atomic_slots` of them by atomic migration.
    `writes_refused_ms` is the longest time without a successful write to a shard, or None if no step
    affected writes. `write_errors` are the errors that a writer got meanwhile.
    `former` maps node ids to the server that they ran before their restart.
    """

    change: Change
    direction: str
    slots: int
    keys: int
    size_bytes: int
    atomic_slots: int
    longest_pause_ms: float | None
    took_ms: int
    snapshot: ClusterSnapshot
    writes_refused_ms: int | None = None
    former: Mapping[str, str] = field(default_factory=dict)
    write_errors: tuple[str, ...] = ()


def check_may_begin(change: Change, snapshot: ClusterSnapshot, others: list[UnfinishedChange]) -> None:
    """Raises PlanError if the cluster has changed since `change` was planned, CtlError if one of `others`
    must be finished first.
    """
    check_current(change, snapshot)
    require_finished(change, others, snapshot.program)


def require_finished(change: Change, others: list[UnfinishedChange], program: str) -> None:
    """Raises CtlError if one of `others` must be finished before `change`. An unfinished move of slots allows
    a new or restarted replica, or another maxmemory, which it may be waiting for. Changes of the voters and
    of settings allow the replica too. A node that is to leave may first have to give up a vote that an
    override has given it.
    """
    every_step = range(len(change.steps))
    for other in others:
        left = [step for number, step in enumerate(other.change.steps) if number not in other.done]
        is_moving = all(isinstance(step, Move) for step in other.change.steps) or any(
            isinstance(step, Move) for step in left
        )
        is_voting = all(isinstance(step, SetVoters) for step in other.change.steps)
        if (is_moving or is_voting or other.change.verb == "set-config") and adds_replica(change):
            continue
        if is_moving and _sets_memory_limit(change):
            continue
        if change.verb == "voters" and other.change.verb in ("add-node", "remove-node"):
            continue
        if not other.rests or change.waits_at(every_step):
            raise CtlError(
                f"{a_change(other.change.verb)} was not finished: {other.change.title}", _go_on_hint(program)
            )


def _sets_memory_limit(change: Change) -> bool:
    return change.verb == "set-config" and all(
        isinstance(step, Configure) and step.values.keys() <= {"maxmemory", "maxmemory-policy"}
        for step in change.steps
    )


def adds_replica(change: Change) -> bool:
    """Whether the change only adds or restarts a replica."""
    kinds = {type(step) for step in change.steps}
    if change.verb != AUTOPILOT:
        return change.verb == "add-node" and Attach in kinds
    return kinds == {Start} or (Attach in kinds and kinds <= {Start, CopyUsers, Join, Attach})


async def run_change(where: ChangeTarget, change: Change, on_event: OnChangeEvent) -> ChangeResult:
    """Runs `change`. Raises as `check_may_begin`, and CtlError if the lock is taken or a step fails."""
    where = replace(where, atomic=where.atomic and change.atomic)
    async with locked_context(where, change, on_event) as context:
        snapshot = await context.look()
        check_may_begin(change, snapshot, unfinished(where.journals, snapshot))
        await _require_planned_settings(context.fleet, snapshot, change)
        await where.require_successors(snapshot, change.steps, on_event)
        undoable = [await _with_passwords(context.fleet, snapshot, step) for step in change.steps]
        change = replace(change, steps=tuple(undoable))
        journal = Journal.create(where.journals[0], change, atomic=where.atomic)
        run = ChangeRunner(context, journal, change, on_event)
        return await run.execute(run.forward)


async def _with_passwords(fleet: Fleet, snapshot: ClusterSnapshot, step: Step) -> Step:
    if not (isinstance(step, Configure) and "requirepass" in step.values):
        return step
    found = {view.myself.node_id: await password_rules(fleet, view.address) for view in snapshot.views}
    return replace(step, passwords=found)


async def _require_planned_settings(fleet: Fleet, snapshot: ClusterSnapshot, change: Change) -> None:
    """Raises PlanError if a setting has changed since the plan, whose values a rollback would restore."""
    servers, seen = snapshot.without_sentinels, set[str]()
    for step in change.steps if change.verb in ("set-config", "rotate-certificates") else ():
        if isinstance(step, Configure) and seen.isdisjoint(step.values):
            seen.update(step.values)
            for node, now in (await current_settings(fleet, servers, list(step.values))).items():
                if now != step.before.get(node, now):  # that node may have been down
                    raise PlanError(
                        f"a setting of {change.roster.name(node)} has changed since the plan was made",
                        "Nothing was done. Make a new plan.",
                    )


async def resume(where: ChangeTarget, found: UnfinishedChange, on_event: OnChangeEvent) -> ChangeResult:
    """Finishes an unfinished change. Raises as `run_change`."""
    return await _go_on(where, found, on_event, "resume")


async def rollback(where: ChangeTarget, found: UnfinishedChange, on_event: OnChangeEvent) -> ChangeResult:
    """Undoes the started steps of a change. Raises PlanError if one of them cannot be undone."""
    for number in found.begun:
        undo_of(found.change.steps[number])
    return await _go_on(where, found, on_event, "rollback")


def leftover(snapshot: ClusterSnapshot) -> UnfinishedChange | None:
    """The change that finishes the open slots when there is no journal, or None. Raises PlanError."""
    change = plan_leftover(snapshot)
    if change is None:
        return None
    return UnfinishedChange(
        None, change, frozenset(range(len(change.steps))), frozenset(), rolling_back=False
    )


async def _go_on(
    where: ChangeTarget, found: UnfinishedChange, on_event: OnChangeEvent, direction: str
) -> ChangeResult:
    where = replace(where, atomic=where.atomic and found.atomic)
    journal = Journal.reopen(found) if found.path else None
    try:
        if found.path and (now := read(found.path)) and (now.begun, now.done) != (found.begun, found.done):
            raise CtlError("another ctl has continued this change meanwhile", "Run the command again.")
        if where.local is not None:
            await revive(where.local, found.change, found.begun - found.done, where.credentials, on_event)
        async with locked_context(where, found.change, on_event) as context:
            if journal is None:
                await require_begun(context.fleet, await context.look(), found.change.moves)
                journal = Journal.create(where.journals[0], found.change, atomic=where.atomic)
                for number in sorted(found.begun):  # the slots are open, even if this run is refused
                    journal.begin(number)
            if found.change.restarts:
                await where.require_successors(await context.look(), _left(found, direction), on_event)
            run = ChangeRunner(context, journal, found.change, on_event, found)
            journal.direction(direction)
            return await run.execute(run.forward if direction == "resume" else run.backward)
    finally:
        if journal is not None:
            journal.close()


def _left(found: UnfinishedChange, direction: str) -> list[Step]:
    numbers = {*range(len(found.change.steps))} - found.done if direction == "resume" else found.begun
    return [found.change.steps[number] for number in numbers]


async def require_lockable(where: ChangeTarget, change: Change | None = None) -> None:
    """Raises what `locked_context` would raise, but writes nothing."""
    async with where.deployment() as deployment:
        snapshot = await deployment.look(where.seeds)
        await require_unlocked(deployment.fleet, deployment.lockable(snapshot), len(snapshot.views))
        if change is not None:
            await require_no_drill(deployment.fleet, snapshot, change)


@asynccontextmanager
async def locked_context(
    where: ChangeTarget, change: Change, on_event: OnChangeEvent
) -> AsyncIterator[ChangeContext]:
    """Takes the cluster's lock and yields a `ChangeContext` for it."""

    def say(missing: str) -> None:
        on_event(Waiting(missing))

    def note(text: str) -> None:
        on_event(Note(text))

    async with where.deployment() as deployment:
        snapshot = await deployment.look(where.seeds)
        seeds = tuple(addresses(snapshot))
        lockable = deployment.lockable(snapshot)
        # After an interrupted restart, a shard's only node counts as failed for twice the node timeout.
        outage_s = where.timeout_s if change.restarts else 0.0
        async with locked(
            where.credentials, lockable, change.verb, say, node_count=len(seeds), outage_s=outage_s
        ) as lock:
            await require_no_drill(deployment.fleet, snapshot, change)
            yield ChangeContext(
                deployment=deployment,
                seeds=seeds,
                roster=with_successors(change, snapshot),
                local=where.local,
                deployed=where.deployed,
                timeout_s=where.timeout_s,
                check_lock=lock.check,
                say=say,
                verb=change.verb,
                atomic=where.atomic,
                note=note,
                regain=lock.regain,
                report=on_event,
                lock=lock,
                secrets=where.secrets,
                ignore_maxmemory=where.ignore_maxmemory,
                accept_data=where.accept_data,
                renew_ids=change.verb == "remove-node",
            )


class ChangeRunner:
    """One run of a change. `found` is the unfinished journal that it continues."""

    def __init__(
        self,
        context: ChangeContext,
        journal: Journal,
        change: Change,
        on_event: OnChangeEvent,
        found: UnfinishedChange | None = None,
    ) -> None:
        self._context = context
        context.shown_notes.update(change.risks)
        self._journal = journal
        self._change = change
        self._on_event = on_event
        self._done = set(found.done) if found else set()
        self._begun = set(found.begun) if found else set()
        self._settings = found.settings if found else {}
        self._users = found.users if found else {}
        self.losses = LossWatch(context, journal, found.unsaved if found else {})
        self._leftovers = found.leftovers if found else Leftovers()
        journal.follow(self._leftovers)
        self._begun_earlier = frozenset(self._begun)
        self._undone: set[int] = set()
        self._last = -1
        self._resumed = found is not None
        self._meter = MoveMeter(change.slot_count, change.keys, change.size_bytes, on_event)
        self._started = trio.current_time()
        self._hint = _go_on_hint(context.deployment.program)

    async def execute(self, direction: Callable[[], Awaitable[None]]) -> ChangeResult:
        """Runs `direction` and returns the result. If it stops, raises a CtlError that says what to do."""
        try:
            try:
                await self.complete(direction)
            except SilentBusError as error:
                if self._change.verb == "add-node" and direction == self.forward:
                    await self._take_back(error)
                raise
        except trio.Cancelled:
            raise StoppedByUserError(f"stopped{self._progress()}", self._hint) from None
        except CtlError as error:
            if isinstance(error, KeysInDoubtError):  # only here, since another move's error may displace it
                self._leftovers.settle(error.keys)
            if isinstance(error, LostKeysError):  # likewise
                self.losses.forget(error.targets)
            text = error.text.rstrip(".") + self._progress() if self._change.restarts else error.text
            if not self._has_effects(reverted=isinstance(error, RevertedError)):
                self._journal.finish()
                raise CtlError(text, error.hint, status=error.status) from error
            hint = error.hint if "resume" in error.hint else f"{error.hint} {self._hint}".strip()
            raise CtlError(text, hint, status=error.status) from error
        finally:
            self._journal.close()
        self._journal.finish()
        return await self._result(direction)

    async def _take_back(self, error: SilentBusError) -> None:
        """Rolls back a join that cannot finish, so that it can be repeated. Adds the outcome to the hint."""
        self._context.renew_ids = True  # the members refuse a forgotten ID for a minute
        self._journal.direction("rollback")
        try:
            await self.complete(self.backward)
        except CtlError as failure:
            self._context.note(f"The node could not be removed again: {failure.text}.")
        else:
            self._begun, self._begun_earlier = set(), frozenset()
            error.hint += " Then repeat the command; the node was not added."

    async def complete(self, direction: Callable[[], Awaitable[None]]) -> None:
        """Runs `direction` and verifies the slot map, but leaves the journal open. Raises CtlError."""
        with as_ctl_errors():
            await self.losses.check()
            await direction()
            await self._verify(backward=direction == self.backward)

    @property
    def step(self) -> Step | None:
        """The step that was started last."""
        return self._change.steps[self._last] if self._last >= 0 else None

    def _progress(self) -> str:
        """The progress so far, worded as the end of a sentence."""
        change = self._change
        if change.moves:
            return f" after {self._meter.done}"
        if change.restarts:
            done = sum(isinstance(change.steps[number], Restart) for number in self._done - self._undone)
            return f"; {done} of {count(len(change.restarts), 'node', 'is')} upgraded"
        if change.waits_at(self._begun - self._done):
            return ", and both passwords work"
        return ""

    def _has_effects(self, *, reverted: bool) -> bool:
        """Whether there is anything to resume or undo. `reverted`: this run's last step left nothing."""
        begun = self._begun_earlier | (self._begun - ({self._last} if reverted else set()))
        return any(is_lasting(self._change.steps[number]) for number in begun)

    async def forward(self) -> None:
        left = [(number, step) for number, step in enumerate(self._change.steps) if number not in self._done]
        await self._check_disks([step for _, step in left])
        if removals := [step for _, step in left if isinstance(step, Move | Leave)]:
            await require_other_copies(self._context.fleet, await self._context.look(), removals)
            for step in removals:
                if isinstance(step, Leave) and step.stop and self._context.local:
                    await keep_removed(self._context.local, step.address, self._context.fleet, self._on_event)
        await self._check_capacity([step for _, step in left], backward=False)
        await self._expect(left, backward=False)
        for group in _stages(left):
            await self._stage(group, backward=False)

    async def backward(self) -> None:
        begun = [(number, self._change.steps[number]) for number in sorted(self._begun, reverse=True)]
        begun = [(number, step) for number, step in begun if undo_of(step) is not None]
        await self._check_disks([undo for _, step in begun if (undo := undo_of(step))])
        await self._check_capacity([step for _, step in begun if isinstance(step, Move)], backward=True)
        await self._expect(begun, backward=True)
        for group in _stages(begun):
            await self._stage(group, backward=True)
        for target in sorted({step.target for _, step in begun if isinstance(step, Move)}):
            await membership.restore_empty_primary(self._context, target)

    async def _check_disks(self, left: Sequence[Step]) -> None:
        if changes_topology(left):
            await require_surviving_copies(self._context.fleet, await self._context.look(), left)

    async def _check_capacity(self, left: Sequence[Step], *, backward: bool) -> None:
        """Raises PlanError if a node has no capacity now for what these steps would still give it."""
        if not any(isinstance(step, Move | Attach) for step in left):
            return
        snapshot = await self._context.look()
        moves = self._movers(backward=backward).remaining(snapshot, [s for s in left if isinstance(s, Move)])
        steps = [*moves, *(step for step in left if not isinstance(step, Move))]
        shortages = await find_shortages(self._context.fleet, snapshot, steps, backward=backward)
        if not self._context.ignore_maxmemory:
            require_no_shortages(snapshot, shortages)
        if not any(EVICTS in risk for risk in self._change.risks):
            for risk in shortage_risks([each for each in shortages if each.is_accepted]):
                self._context.note_once(risk)

    async def _expect(self, left: Sequence[tuple[int, Step]], *, backward: bool) -> None:
        """Sets the number of slots that a resumed run still has to move; some are already in place."""
        if self._resumed:
            moves = [step for _, step in left if isinstance(step, Move)]
            self._meter.expect(self._movers(backward=backward).left(await self._context.look(), moves))

    def _movers(self, *, backward: bool) -> MoverSelector:
        return MoverSelector(
            self._context, self._meter, self._leftovers, resumed=self._resumed, backward=backward
        )

    async def _stage(self, group: Sequence[tuple[int, Step]], *, backward: bool) -> None:
        """Runs a group of moves, or one other step."""
        moves = [NumberedMove(number, step) for number, step in group if isinstance(step, Move)]
        if moves:
            await self._moves(moves, backward=backward)
            return
        [(number, step)] = group
        title = ("undo: " if backward else "") + step_title(step, self._change.roster)
        if isinstance(step, Pause) and number in self._begun:  # it was resumed
            self._journal.done(number)
            self._done.add(number)
            return
        if self._change.moves and isinstance(undo_of(step) if backward else step, Leave):
            await self._checked_owners(await self._context.look(), backward=backward)
        started = self._begin([number], title)
        self._context.is_step_resumed = number in self._begun_earlier
        self._context.recorded_users = self._users.get(number)
        self._context.record_users = partial(self._journal.users, number)
        self._context.recorded_settings = self._settings.get(number)
        self._context.record_settings = partial(self._journal.settings, number)
        undone = undo_of(step) if backward else None
        if undone is not None:
            await steps.undo(self._context, step, undone)
        elif not backward:
            await steps.do(self._context, step)
        (self._undone if backward else self._done).add(number)
        self._end(number, title, started)

    async def _moves(self, moves: Sequence[NumberedMove], *, backward: bool) -> None:
        movers = self._movers(backward=backward)
        before = await self._context.look()
        moves = [each for each in moves if self._has_both_ends(before, each.move)]
        left = movers.left(before, [each.move for each in moves])
        title = f"move {count(left, 'slot')}" + (" back" if backward else "")
        started = self._begin([each.number for each in moves], title)
        sources = {each.move.source for each in moves} if backward else set()
        restore_roles = partial(membership.restore_roles, self._context, sources)
        if backward:
            await restore_roles()
            snapshot = await self._context.look()
            back = movers.remaining(snapshot, [each.move for each in moves])
            await require_other_libraries(self._context.fleet, snapshot, back)
            # Open slots go to their targets first, which demotes a source that has no others.
            opened = open_slots(snapshot)
            ahead = [Move(each.target, each.source, slots) for each in back if (slots := each.slots & opened)]
            await require_other_libraries(self._context.fleet, snapshot, ahead)

        async def on_group(
            number: int, route: MoveRoute, slots: Sequence[int], counts: Mapping[int, int]
        ) -> None:
            await self.losses.record(before, route, has_keys=any(counts[slot] for slot in slots))
            self._journal.slots(number, slots)

        saved = await movers.run(moves, on_group, self._journal.done, restore_roles)
        await self.losses.check()
        ends = [movers.ends(each.move) for each in moves]
        drained = {source for source, _ in ends} - {target for _, target in ends}  # of what they were sent
        self.losses.forget(saved | drained)
        self._on_event(StageDone(title, _ms_since(started)))

    def _has_both_ends(self, snapshot: ClusterSnapshot, move: Move) -> bool:
        """Whether the source and the target are still members. If not, notes that the move is skipped."""
        gone = [node for node in (move.source, move.target) if self._context.has_left(snapshot, node)]
        for name in map(self._context.roster.name, gone):
            self._context.note_once(f"{name} has left the cluster, so its moves are skipped.")
        return not gone

    def _begin(self, numbers: Sequence[int], title: str) -> float:
        for number in numbers:
            self._journal.begin(number)
            self._begun.add(number)
            self._last = number
        self._on_event(StageStarted(title))
        return trio.current_time()

    def _end(self, number: int, title: str, started: float) -> None:
        self._journal.done(number)
        self._on_event(StageDone(title, _ms_since(started)))

    async def _verify(self, *, backward: bool) -> None:
        """Waits until all reachable nodes report the slot owners that the change should have produced."""
        snapshot = await self._context.look()
        if owners := await self._checked_owners(snapshot, backward=backward):
            await agreed(self._context.fleet, addresses(snapshot), owners, self._context.say)

    async def _checked_owners(self, snapshot: ClusterSnapshot, *, backward: bool) -> dict[int, str]:
        """The targets so far, by slot. Raises CtlError if one is down, or its moved keys are in danger."""
        reached = self._begun | self._done
        moves = [m for n, m in enumerate(self._change.steps) if isinstance(m, Move) and n in reached]
        owners: dict[int, str] = {}
        for move in moves:
            giver, taker = (move.target, move.source) if backward else (move.source, move.target)
            if self._context.has_left(snapshot, taker):
                continue
            owner = self._context.primary(snapshot, taker)
            if owner.view and owner.node_id in self.losses.unsaved:
                require_working_aof(owner.name, owner.view.info)
            slots = move.slots & owner.line.slots if self._context.has_left(snapshot, giver) else move.slots
            owners.update(dict.fromkeys(slots, owner.node_id))
        await self.losses.check()
        return owners

    async def _result(self, direction: Callable[[], Awaitable[None]]) -> ChangeResult:
        meter = self._meter
        return ChangeResult(
            change=self._change,
            direction="rolled back" if direction == self.backward else "done",
            slots=meter.slots,
            keys=meter.keys,
            size_bytes=meter.size_bytes,
            atomic_slots=meter.atomic_slots,
            longest_pause_ms=meter.longest_pause_ms,
            took_ms=_ms_since(self._started),
            snapshot=await self._context.look(),
            writes_refused_ms=self._context.interruption.longest_ms,
            write_errors=tuple(sorted(self._context.interruption.errors)),
            former=self._context.former,
        )


def _ms_since(started_s: float) -> int:
    return round((trio.current_time() - started_s) * 1000)


def _stages(numbered: Sequence[tuple[int, Step]]) -> list[list[tuple[int, Step]]]:
    """Groups consecutive moves into one stage; every other step is a stage of its own."""
    stages: list[list[tuple[int, Step]]] = []
    for number, step in numbered:
        if isinstance(step, Move) and stages and isinstance(stages[-1][-1][1], Move):
            stages[-1].append((number, step))
        else:
            stages.append([(number, step)])
    return stages
