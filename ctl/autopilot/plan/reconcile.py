"""Compares a cluster with its declared shape, and decides on one change, or why to make none.

Decisions follow from the cluster's state, so an interrupted change needs no journal. Rules run in order of
urgency, and the first action wins. A repair that must wait or is blocked holds up no other repair. The shape
changes only while no repair is waiting, and all slots are served and closed.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from ctl.autopilot.plan import regroup, repair, slots, voting
from ctl.autopilot.plan.decision import Act, Blocked, Decision, Observation, Proposal, Settled, Wait
from ctl.autopilot.plan.form import form
from ctl.autopilot.plan.health import disagreement
from ctl.autopilot.plan.history import History, subject_of
from ctl.autopilot.plan.spares import spares
from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.survey import Survey
from ctl.changes.plan.change import Change, Failover, Leave, SetVoters
from ctl.core.plan.clocks import require_no_early_expiry
from ctl.core.plan.steps import PlanError
from ctl.roles.plan.durable import confirmation
from ctl.roles.plan.failover import require_complete
from ctl.roles.plan.records import awaited_record
from ctl.roles.plan.voters import voter_noun
from ctl.text import count, listed, slots_named
from gossip.slots import SlotSet

Rule = Callable[[Survey], Iterator[Proposal]]

REPAIRS: tuple[Rule, ...] = (
    repair.report_outages,
    repair.introduce,
    voting.add_witnesses,
    repair.add_replicas,
    voting.choose_voters,
    repair.forget_lost,
    repair.finish_removals,
    repair.report_members,
    slots.finish_moves,
)
IMPROVEMENTS: tuple[Rule, ...] = (
    slots.drain,
    regroup.regroup,
    slots.fill,
    regroup.spread_primaries,
    repair.delete_unused,
    slots.balance,
)
FAILURES_MAX = 3
"""An action that has failed this often is reported as blocked between its attempts."""


def reconcile(spec: Spec, observation: Observation, history: History) -> Decision:
    """The next decision. `history` must have `observed` this observation."""
    if observation.inspection is None:
        return form(spec, observation, history)
    survey = Survey(spec, observation, observation.inspection, history)
    obstacle = _obstacle(survey)
    problems: list[Wait | Blocked] = []
    for decision in _decisions(
        survey, repair.restart_stopped, repair.rejoin_moved, *(() if obstacle else REPAIRS)
    ):
        if isinstance(decision, Act):
            return decision
        problems.append(decision)
    if obstacle:
        problems.append(obstacle)
    if waiting := next((each for each in problems if isinstance(each, Wait)), None):
        return (
            waiting
            if waiting is problems[0]
            else replace(waiting, reason=f"{problems[0].reason}; {waiting.reason}")
        )
    if not obstacle and _is_quiet(survey):
        for decision in _decisions(survey, *IMPROVEMENTS):
            if not isinstance(decision, Blocked):
                return decision
            problems.append(decision)
    return problems[0] if problems else _unready(survey) or Settled(_summary(survey))


def _unready(survey: Survey) -> Wait | None:
    """What a cluster that has its declared shape still lacks."""
    for shard in survey.shards:
        if (view := shard.primary.view) and view.election_wait:
            return Wait(
                f"{shard.name} has not elected a primary. {shard.primary.name} says: {view.election_wait}"
            )
        if (view and view.is_in_sync is False) or confirmation(shard.primary) in ("refusing", "waiting"):
            return Wait(f"{shard.name} accepts no writes")
    return Wait(missing, is_timed=True) if (missing := awaited_record(survey.snapshot)) else None


def _obstacle(survey: Survey) -> Wait | Blocked | None:
    """What forbids any change to the cluster."""
    snapshot = survey.snapshot
    healthy = [member.node_id for member in snapshot.voters if member.healthy]
    opened = SlotSet(slot for m in snapshot.primaries for slot in (*m.line.migrating, *m.line.importing))
    if not survey.shards:
        reason = "the nodes know each other, but none of them owns slots"
    elif not snapshot.is_majority(healthy):
        voters = count(len(snapshot.voters), voter_noun(snapshot))
        reason = f"{len(healthy)} of {voters} can be reached, which is not a majority"
    elif contested := survey.inspection.contested - opened:
        reason = f"{slots_named(contested, 'is')} claimed by more than one node"
    else:
        reason = disagreement(snapshot)
    return survey.escalated(reason, repair.SEE_CHECK, "disputed") if reason else None


def _decisions(survey: Survey, *rules: Rule) -> Iterator[Proposal]:
    """The decisions of the rules, without the actions that must not be tried now."""
    for decision in (each for rule in rules for each in rule(survey)):
        if isinstance(decision, Act):
            yield _refused(survey, decision.change) or _postponed(survey, decision.change) or decision
        else:
            yield decision


def _refused(survey: Survey, change: Change) -> Blocked | None:
    """Why the change would lose keys. Its run would refuse it too, but a dry run must say so."""
    try:
        require_no_early_expiry(survey.snapshot, change.steps)
        for step in change.steps:
            if isinstance(step, Failover):
                require_complete(survey.snapshot, step.node)
    except PlanError as error:
        return Blocked(error.text, error.hint)
    return None


def _postponed(survey: Survey, change: Change) -> Wait | Blocked | None:
    is_changing = survey.snapshot.voter_set.next is not None
    if is_changing and any(isinstance(step, SetVoters | Leave) for step in change.steps):
        return Wait(voting.IN_PROGRESS)
    failures = survey.history.failures.get(subject_of(change))
    if failures is None or survey.observation.now_s >= failures.retry_s:
        return None
    reason = f"{count(failures.times, 'attempt')} to {change.title} failed"
    if failures.times < FAILURES_MAX:
        return Wait(f"{reason}; another one follows")
    return Blocked(reason, "The log has the error. A running autopilot keeps trying.")


def _is_quiet(survey: Survey) -> bool:
    """Whether every slot is closed and has a healthy owner."""
    snapshot = survey.snapshot
    is_open = any(member.line.migrating or member.line.importing for member in snapshot.primaries)
    return not (is_open or snapshot.uncovered) and all(shard.primary.healthy for shard in survey.shards)


def _summary(survey: Survey) -> str:
    sizes = [len(shard.replicas) for shard in survey.shards]
    fewest = f"{min(sizes)} to " if min(sizes) < max(sizes) else ""
    text = f"{count(len(sizes), 'shard')} with {fewest}{count(max(sizes), 'replica')}"
    text += " each" * (len(sizes) > 1)
    if survey.witnesses:
        text += f"; witness: {listed(member.name for member in survey.witnesses)}"
    if unused := [str(each.address) for each in spares(survey) if each.view]:
        text += f"; spare: {listed(unused)}"
    return text
