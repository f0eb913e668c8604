"""The work of `ctl cluster fix`: inspects the cluster and carries out the repairs.

Repairs need no journal. Each is derived from the cluster's state, so the next fix finishes an interrupted
one.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import trio

from ctl.changes.execute.change import ChangeResult, ChangeTarget
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.execute.journal.lock import KEY as LOCK_KEY
from ctl.changes.execute.journal.lock import locked
from ctl.changes.execute.only_copy import require_other_libraries
from ctl.changes.execute.steps import do
from ctl.changes.plan.change import Change, Leave, Move, SetVoters, Step, check_current
from ctl.changes.plan.step_titles import step_title
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.full_disks import changes_topology, require_surviving_copies
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.hidden_keys import count_hidden
from ctl.core.execute.read.inspection import inspect
from ctl.core.execute.runner import run
from ctl.core.plan.clocks import require_no_early_expiry
from ctl.core.plan.steps import Note, OnEvent, PlanError, StageDone, StageStarted, Waiting
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.check import check
from ctl.health.plan.findings.slots import open_anywhere, strays
from ctl.inspection import Inspection
from ctl.membership.plan.steps import plan_leave
from ctl.repair.plan.fix import (
    DOWN,
    Diagnosis,
    FixOptions,
    UnfixedProblem,
    dead_member,
    handovers,
    hidden_moves,
    moves_of,
    plan_fix,
    require_same_owners,
)
from ctl.repair.plan.repairs import AssignSlots, Repair
from ctl.roles.plan.voters import lost_majority
from ctl.slots.execute.capacity import find_shortages
from ctl.slots.execute.duplicate_keys import find_collisions
from ctl.slots.execute.estimate import costs_of
from ctl.slots.plan.capacity import limited_nodes, require_no_shortages
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import key_slot
from node.resp.client import LinkError, ReplyError

PASSING = (
    "map-disagreement",
    "epoch-collision",
    "stranger",
    "disputed-slots",
    "bus-link",
    "state-fail",
    "undecided-handover",
)
INSPECT_EVERY_S = 0.2
# After a repair, the change needs a moment to reach all nodes, and the cluster to accept commands again.
AFTERWARDS_S = 5.0


async def stable_inspection(fleet: Fleet, seeds: tuple[Address, ...], *, patience_s: float) -> Inspection:
    """Inspects the cluster, and repeats for up to `patience_s` while a finding may be transient."""
    async for _ in Polling(patience_s, every_s=INSPECT_EVERY_S):
        looked = await inspect(fleet, seeds)
        if not any(finding.code in PASSING for finding in check(looked)):
            break
    return looked


async def diagnose_afterwards(
    fleet: Fleet, where: ChangeTarget, wishes: FixOptions, patience_s: float = 0.0
) -> tuple[Inspection, Diagnosis]:
    """What is still wrong after the repairs. Nodes that have found each other again may need elections before
    they serve, so that gets the time of a step. Raises CtlError.
    """
    wishes = replace(wishes, forget=(), has_run=True)
    async for _ in Polling(where.timeout_s, every_s=INSPECT_EVERY_S):
        looked = await stable_inspection(fleet, where.seeds, patience_s=max(patience_s, AFTERWARDS_S))
        after = await diagnose(fleet, looked, wishes)
        codes = {left.code for left in after.left}
        is_recovering = codes and codes <= {DOWN, "failed"} and not lost_majority(looked.snapshot)
        if not is_recovering:
            break
    return looked, after


async def diagnose(fleet: Fleet, looked: Inspection, wishes: FixOptions) -> Diagnosis:
    """Looks for hidden keys and for keys on several nodes, and plans the repairs. Raises CtlError."""
    slots = open_anywhere(looked.snapshot) | set(looked.snapshot.uncovered)
    for by_slot in strays(looked).values():
        slots |= by_slot.keys()
    try:
        looked = await _with_hidden(fleet, looked)
        collisions = await find_collisions(fleet, looked, sorted(slots), spare_idle=wishes.keep == "newer")
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    except ReplyError as error:
        raise CtlError(f"cannot list keys: {error.text}") from error
    found = plan_fix(looked, collisions, wishes)
    return found.without(await _harmful(fleet, looked, found.change, wishes.ignore_maxmemory))


async def _with_hidden(fleet: Fleet, looked: Inspection) -> Inspection:
    """Adds the number of keys that each primary hides. Raises UnreachableError."""
    facts = dict(looked.facts)
    try:
        for view in looked.snapshot.views:
            if view.myself.is_primary and (hidden := await count_hidden(fleet, view)):
                facts[view.myself.node_id] = replace(looked.facts_of(view), hidden_keys=hidden)
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return replace(looked, facts=facts)


async def _harmful(
    fleet: Fleet, looked: Inspection, change: Change, ignore_maxmemory: bool
) -> dict[Step, UnfixedProblem]:
    """The repairs that would drop a library, or give keys to a node that is full or whose clock is ahead."""
    snapshot, accepted, found = looked.snapshot, list[Move](), dict[Step, UnfixedProblem]()
    safe: list[AssignSlots] = []
    for step in (step for step in change.steps if isinstance(step, AssignSlots)):
        moves = moves_of(looked, step)
        hidden = [_with_size(snapshot, move) for move in hidden_moves(looked, step)]
        try:
            await require_other_libraries(fleet, snapshot, handovers(snapshot, [*safe, step]))
            require_no_early_expiry(snapshot, [*moves, *hidden])
            if limited_nodes(snapshot, step.owner):
                sized = [_with_size(snapshot, m) for m in (await costs_of(fleet, snapshot, moves)).moves]
                sized += [move for move in hidden if move not in accepted]
                shortages = await find_shortages(fleet, snapshot, [*accepted, *sized])
                if not ignore_maxmemory:
                    require_no_shortages(snapshot, shortages)
                accepted += sized
            safe.append(step)
        except PlanError as error:
            code = "foreign-keys" if open_anywhere(snapshot).isdisjoint(step.slots) else "open-slots"
            found[step] = UnfixedProblem(code, error.text, error.hint, step.slots)
    return found


def _with_size(snapshot: ClusterSnapshot, move: Move) -> Move:
    """Adds a size to the move, from the node's average key: it does not measure keys in foreign slots."""
    holder = snapshot.member(move.source)
    if move.size_bytes is not None or holder is None or holder.view is None:
        return move
    mean_bytes = int(holder.view.info.get("used_memory_dataset", 0)) // (holder.view.key_count or 1)
    return replace(move, size_bytes=mean_bytes * (move.keys or 0))


async def carry_out(where: ChangeTarget, change: Change, fleet: Fleet, on_event: OnEvent) -> None:
    """Runs the repairs in order. Raises CtlError; the repairs completed until then remain valid."""

    def say(missing: str) -> None:
        on_event(Waiting(missing))

    if changes_topology(change.steps):
        await require_surviving_copies(fleet, await gather(fleet, where.seeds, with_outsiders=True))
    if any(isinstance(step, AssignSlots) for step in change.steps):
        looked = await _with_hidden(fleet, await inspect(fleet, where.seeds))
        require_same_owners(change, looked.snapshot)
        for problem in (await _harmful(fleet, looked, change, where.ignore_maxmemory)).values():
            raise PlanError(problem.text, problem.action)
    async with _lock_if_possible(fleet, where.credentials, where.seeds, on_event, say) as check_lock:
        context = ChangeContext(
            Deployment(fleet), where.seeds, change.roster, None, where.timeout_s, check_lock, say
        )
        context.ignore_maxmemory = where.ignore_maxmemory
        context.note = lambda text: on_event(Note(text))
        for step in change.steps:
            await trio.lowlevel.checkpoint()
            title = step_title(step, change.roster)
            on_event(StageStarted(title))
            started = trio.current_time()
            # A step briefly leaves slots in a state that only it understands, so Ctrl-C waits for its end.
            with trio.CancelScope(shield=True):
                await _do(context, step)
            on_event(StageDone(title, round((trio.current_time() - started) * 1000)))


async def apply_repairs(where: ChangeTarget, change: Change, on_event: OnEvent) -> ChangeResult:
    """Like `run_change`, for a plan that `fix` has saved. Raises CtlError."""
    started = trio.current_time()
    check_current(change, await where.look())
    async with Fleet(where.credentials) as fleet:
        await carry_out(where, change, fleet, on_event)
        looked, after = await diagnose_afterwards(fleet, where, FixOptions())
    if after.left or after.change.steps:
        left = after.left[0].text if after.left else "more repairs are needed"
        raise CtlError(f"the plan has run, but {left}", "Run `ctl cluster fix`.")
    return ChangeResult(
        change=change,
        direction="done",
        slots=0,
        keys=0,
        size_bytes=0,
        atomic_slots=0,
        longest_pause_ms=None,
        took_ms=round((trio.current_time() - started) * 1000),
        snapshot=looked.snapshot,
    )


async def _do(context: ChangeContext, step: Step) -> None:
    if isinstance(step, Repair | SetVoters):
        await do(context, step)
        return
    assert isinstance(step, Leave), f"not a repair: {step}"
    snapshot = await context.look()
    if snapshot.member(step.node):
        dead_member(snapshot, step.node)  # it may have returned since the plan was made
    plan = plan_leave(snapshot, step.node)
    await run(plan, context.fleet, lambda _: None, timeout_s=context.timeout_s)


def can_lock(snapshot: ClusterSnapshot) -> bool:
    """Whether the cluster serves the lock's key."""
    return key_slot(LOCK_KEY) not in snapshot.uncovered and all(view.state_ok for view in snapshot.views)


@asynccontextmanager
async def _lock_if_possible(
    fleet: Fleet,
    credentials: Credentials,
    seeds: tuple[Address, ...],
    on_event: OnEvent,
    say: Callable[[str], None],
) -> AsyncIterator[Callable[[], None]]:
    """Takes the cluster's lock. Runs without it if the cluster refuses writes, as a broken one may."""
    snapshot = await gather(fleet, seeds, with_outsiders=True)
    if not can_lock(snapshot):
        on_event(
            Note(
                "The cluster refuses writes, so ctl cannot take its lock. Make sure that no other ctl is "
                "running."
            )
        )
        yield lambda: None
        return
    lockable = Deployment(fleet).lockable(snapshot)
    async with locked(credentials, lockable, "fix", say, node_count=len(snapshot.views)) as lock:
        yield lock.check
