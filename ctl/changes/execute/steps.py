"""Runs the steps of a change that move no slots. Each first checks whether it is already done."""

from ctl.access.execute.passwords import PasswordRotator
from ctl.access.plan.passwords import AddPassword, AwaitLogins, DropPasswords
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.plan.change import (
    Attach,
    Configure,
    CopyUsers,
    Failover,
    Join,
    Leave,
    Move,
    Pause,
    Restart,
    SetVoters,
    Start,
    Step,
    Stop,
    TrialStart,
)
from ctl.core.execute.read.gather import gather_only
from ctl.core.execute.read.users import take_users
from ctl.errors import PausedError
from ctl.membership.execute import steps as membership
from ctl.repair.execute.repairs import run_repair
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Meet, Rejoin
from ctl.restarts.execute.upgrade import restart
from ctl.restarts.execute.upgrade_trial import run_trial
from ctl.roles.plan.modes import CACHE
from ctl.roles.plan.voters import is_superseded
from ctl.settings import execute as configuration


async def do(context: ChangeContext, step: Step) -> None:
    """Runs one step. Raises CtlError."""
    if isinstance(step, TrialStart | Restart):
        await context.regain()
    context.check_lock()
    match step:
        case Start():
            await membership.start_node(context, step)
        case CopyUsers():
            await membership.copy_users(context, step)
        case Stop():
            await membership.stop_node(context, step)
        case Join():
            await membership.join(context, step)
        case Leave():
            await membership.leave(context, step)
        case Attach():
            await membership.attach(context, step)
        case Failover():
            await membership.fail_over(context, step)
        case SetVoters():
            await membership.change_voters(context, step)
        case Configure():
            await configuration.configure(context, step, backward=False)
            if step.values.get(CACHE, "").lower() == "no":
                await membership.await_missing_records(context, await context.look())
        case TrialStart():
            await run_trial(context, step)
        case Restart():
            await restart(context, step)
        case AssignSlots() | BumpEpoch() | Meet() | Rejoin():
            await run_repair(context, step)
        case AddPassword():
            await PasswordRotator(context, step).add()
        case AwaitLogins():
            await PasswordRotator(context, step).await_logins()
        case DropPasswords():
            await PasswordRotator(context, step).drop()
        case Pause(reached, to_do):
            raise PausedError(reached, to_do)
        case Move():
            raise AssertionError("moves are carried out by ctl.slots.execute.move_step")


async def undo(context: ChangeContext, step: Step, undone: Step) -> None:
    """Runs `undone`, the inverse of `step` from `ctl.changes.plan.change.undo_of`. Raises CtlError."""
    if isinstance(step, CopyUsers | Join) and await membership.is_in_use_elsewhere(context, step.address):
        context.note_once(f"{step.address} is left as it is, because it is in use outside this cluster.")
    elif isinstance(step, Configure):
        await configuration.configure(context, step, backward=True)
    elif isinstance(step, AddPassword):
        await PasswordRotator(context, step).take_back_add()
    elif isinstance(step, DropPasswords):
        await PasswordRotator(context, step).take_back_drop()
    elif isinstance(step, CopyUsers):
        await take_users(context.fleet, step.address, step.added)
    elif isinstance(step, SetVoters) and is_superseded(await context.look(), step):
        context.note("The voters stay as they are: they have been replaced since.")
    elif isinstance(undone, Leave) and not undone.node:
        members = (await context.look()).members
        if undone.address:  # the members may know it by another address, or not at all
            members += (await gather_only(context.fleet, [undone.address])).members
        if found := next((member for member in members if member.address == undone.address), None):
            await membership.leave(context, Leave(found.node_id, undone.address))
    else:
        if isinstance(undone, Attach):
            await membership.restore_roles(context, [undone.primary])
        await do(context, undone)
