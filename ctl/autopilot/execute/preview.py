"""What an autopilot would do now. Nothing here changes the cluster."""

from dataclasses import replace

import trio

from ctl.autopilot.execute.changes import yield_to_others
from ctl.autopilot.execute.load_sampler import FIRST_RATE_S, LoadSampler
from ctl.autopilot.execute.local_nodes import stopped_by_operator
from ctl.autopilot.execute.observer import Observer, snapshot_of
from ctl.autopilot.plan.decision import Act, Blocked, Decision, Settled, Wait
from ctl.autopilot.plan.forecast import forecast
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.startup import start_up
from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.autopilot_status import read_status
from ctl.changes.execute.only_copy import require_other_copies
from ctl.changes.plan.change import Change
from ctl.core.execute.connect.fleet import DEFAULT_TIMEOUT_S, Fleet
from ctl.errors import CtlError
from ctl.pin import Pin
from ctl.slots.execute.capacity import find_shortages
from ctl.slots.execute.receivers import require_working_aofs
from ctl.slots.plan.capacity import require_no_shortages
from ctl.snapshot import ClusterSnapshot


async def preview(where: ChangeTarget, spec: Spec, pin: Pin) -> list[Decision]:
    """The decisions that would follow if every action succeeded. Raises CtlError."""
    sampler = LoadSampler()
    async with Fleet(where.credentials) as fleet:
        observer = Observer(where.seeds, DEFAULT_TIMEOUT_S, pin)
        observation = await observer.observe(fleet, spec, where.local, facts_age_s=0)
        snapshot = snapshot_of(observation)
        if stopped := stopped_by_operator(where.local, snapshot):
            return [Blocked(stopped, "")]
        pause = (await read_status(fleet, snapshot)).pause
        first: list[Decision] = [Wait(f"{pause}; nothing is done before --resume")] if pause else []
        if observation.inspection is None:
            return [*first, start_up(spec, observation, History().observed(observation))]
        await sampler.sample(fleet, snapshot, spec)
        if spec.rebalance == "load":
            await trio.sleep(FIRST_RATE_S)
            await sampler.sample(fleet, snapshot, spec)
        nodes = replace(snapshot, views=(*snapshot.views, *observation.outsiders))
        decisions = first
        try:
            for decision in forecast(spec, replace(observation, loads=sampler.loads)):
                if isinstance(decision, Act):
                    yield_to_others(where, snapshot, decision.change)
                    await _require_movable(fleet, nodes, decision.change)
                    steps = decision.change.steps
                    await where.require_successors(snapshot, steps, lambda _: None, dry_run=True)
                elif isinstance(decision, Settled) and sampler.error:
                    raise sampler.error
                decisions.append(decision)
        except CtlError as error:
            decisions.append(Blocked(error.text, error.hint))
    return decisions


async def _require_movable(fleet: Fleet, nodes: ClusterSnapshot, change: Change) -> None:
    """Asks the nodes what a run asks before it moves slots. Raises CtlError.

    They cannot answer for slots that an earlier action has yet to give to their source.
    """
    require_working_aofs(nodes, change.moves)
    owned = {member.node_id: member.line.slots for member in nodes.slot_owners if member.reachable}
    moves = [move for move in change.moves if move.source in owned and not move.slots - owned[move.source]]
    if moves:
        await require_other_copies(fleet, nodes, moves)
        require_no_shortages(nodes, await find_shortages(fleet, nodes, moves))
