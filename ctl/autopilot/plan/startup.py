"""Decisions while no cluster answers: restarting local nodes, and finishing an interrupted creation."""

from dataclasses import replace

from ctl.autopilot.plan.decision import Act, Blocked, Decision, Form, Observation, Wait
from ctl.autopilot.plan.history import History, subject_of
from ctl.autopilot.plan.reconcile import reconcile
from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.change import Change, Roster, Start
from ctl.membership.plan.create import Layout, in_cluster
from ctl.snapshot import NodeView
from ctl.text import count, listed
from gossip.slots import SlotSet


def start_up(spec: Spec, observation: Observation, history: History) -> Decision:
    """Like `reconcile`, for an observation without an inspection.

    The same pool gives the same layout. So a half-formed cluster is planned as if its nodes were empty, and
    finished if they fit that plan.
    """
    if observation.stopped:
        return _restart(spec, observation, history)
    views = {view.address: view for view in observation.outsiders}
    ids = {view.myself.node_id for view in views.values()}
    begun = [
        view
        for view in views.values()
        if in_cluster(view) and all(line.node_id in ids or line.in_handshake for line in view.others)
    ]
    emptied = tuple((views | {view.address: _as_empty(view) for view in begun}).values())
    pool = observation.pool or observation.own
    decision = reconcile(spec, replace(observation, outsiders=emptied, pool=pool), history)
    if not (begun and isinstance(decision, Form)):
        return decision
    layout = decision.layout
    if misfits := [str(view.address) for view in begun if not _fits(view, layout)]:
        return Blocked(
            f"{listed(misfits, 'is')} part of an incomplete or another cluster",
            "CLUSTER RESET HARD empties a node; `ctl cluster fix` repairs a cluster.",
        )
    return Form(layout.with_views(begun), "its creation was interrupted")


def _restart(spec: Spec, observation: Observation, history: History) -> Decision:
    steps = tuple(Start(address) for address in observation.stopped)
    change = Change("autopilot", f"start {count(len(steps), 'node')}", Roster(()), steps)
    reason = "no member of the local cluster is running"
    # No node can tell of a drill or an upgrade that has stopped them all.
    if history.shape.size and observation.now_s - history.since_s["unformed", ""] < spec.grace_period_s:
        return Wait(f"{reason}; they have a grace period of {spec.grace_period_s:g} s to come back")
    if (failures := history.failures.get(subject_of(change))) and observation.now_s < failures.retry_s:
        return Blocked(f"{reason}, and starting them has failed", "`ctl cluster logs` shows why.")
    return Act(change, reason)


def _as_empty(view: NodeView) -> NodeView:
    flags = frozenset(("myself", "master"))
    return replace(view, lines=(replace(view.myself, slots=SlotSet(), flags=flags, primary_id=None),))


def _fits(view: NodeView, layout: Layout) -> bool:
    """Whether the node is in the layout, and has no slots or exactly its planned ones."""
    planned = {node.address: SlotSet() for node in layout.nodes}
    planned |= {each.primary.address: slots for each, slots in zip(layout.shards, layout.slots, strict=True)}
    return view.address in planned and view.myself.slots in (SlotSet(), planned[view.address])
