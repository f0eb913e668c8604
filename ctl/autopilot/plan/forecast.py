"""The decisions that would follow an observation if nothing else happened, for --dry-run."""

from ctl.autopilot.plan.decision import Act, Decision, Form, Observation, Wait
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.projection import Projection
from ctl.autopilot.plan.reconcile import reconcile
from ctl.autopilot.plan.spec import Spec

DECISIONS_MAX = 5_000


def forecast(spec: Spec, observation: Observation) -> list[Decision]:
    """The changes in order, with the grace periods between them. The last decision is not a change."""
    projection, history, now_s = Projection(observation), History(), observation.now_s
    decisions: list[Decision] = []
    while len(decisions) < DECISIONS_MAX:
        history = history.observed(observation)
        decision = reconcile(spec, observation, history)
        if isinstance(decision, Form):
            projection.form(decision.layout)
        elif isinstance(decision, Act):
            for step in decision.change.steps:
                projection.apply(step)
            history = history.acted(decision.change, now_s)
        elif isinstance(decision, Wait) and decision.is_timed and decisions[-1:] != [decision]:
            now_s += spec.grace_period_s + 1
        else:
            return decisions if decisions[-1:] == [decision] else [*decisions, decision]
        decisions.append(decision)
        observation = projection.observation(now_s)
    return [*decisions, Wait("more changes follow")]
