"""Decides whether to form a new cluster, and its layout. Two autopilots with one pool choose the same."""

from ctl.autopilot.plan.decision import Blocked, Decision, Form, Observation, Wait
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.selection import select_nodes
from ctl.autopilot.plan.spares import ADD_NODES
from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.survey import PATIENCE_S
from ctl.core.plan.engines import check_compatible
from ctl.core.plan.steps import PlanError
from ctl.membership.plan.create import plan_layout, require_empty, why_not_empty, with_voters
from ctl.membership.plan.placement import location_of
from ctl.slots.plan.one_shard import require_one_primary
from ctl.slots.plan.unsharded import require_agreement
from ctl.snapshot import ClusterSnapshot, server_name
from ctl.text import count, listed
from gossip.placement import VOTERS_MIN


def form(spec: Spec, observation: Observation, history: History) -> Decision:
    """The decision while no node that answers is in a cluster."""

    def escalated(reason: str, hint: str) -> Decision:
        waited_s = observation.now_s - history.since_s["unformed", ""]
        return Wait(reason) if waited_s < max(spec.grace_period_s, PATIENCE_S) else Blocked(reason, hint)

    if observation.silent:
        return escalated(
            f"{listed(map(str, observation.silent), 'does')} not answer, and may hold an existing cluster",
            "A cluster is formed only when all nodes answer. Start them, or do not name them.",
        )
    if history.was_formed:
        return escalated(
            "none of the cluster's members can be found",
            "Bring them back. To form a new cluster instead, restart the autopilot.",
        )
    if spec.shards is None or spec.replicas is None:
        return Blocked("there is no cluster yet", "To form one, declare `shards`, `replicas` and `nodes`.")
    views = {view.address: view for view in observation.outsiders}
    witnesses = [views.pop(address) for address in observation.witnesses if address in views]
    pool = [views[address] for address in observation.pool if address in views]
    empty = [view for view in pool if not why_not_empty(view)]
    shape = f"{count(spec.shards, 'shard')} with {count(spec.replicas, 'replica')}"
    if len(empty) < (needed := spec.shards * (spec.replicas + 1)):
        used = "".join(f"; {view.address} {why}" for view in pool if (why := why_not_empty(view)))
        need = f"a cluster of {shape} needs {count(needed, 'empty node')}"
        return escalated(f"{need}, and the pool has {len(empty)}{used}", ADD_NODES)
    voting = tuple(map(location_of, witnesses)) if witnesses or spec.shards < VOTERS_MIN else None
    chosen = select_nodes(tuple(map(location_of, empty)), spec.shards, spec.replicas + 1, voting)
    nodes = [empty[at] for at in chosen]
    try:
        require_empty(witnesses)
        check_compatible((server_name(view.info) for view in nodes), "Use one kind of server, or Shoal.")
        require_agreement(ClusterSnapshot((*nodes, *witnesses)))
        require_one_primary(nodes, spec.shards, "Declare 1 shard, or turn the directive off.")
        layout = with_voters(plan_layout(nodes, spec.replicas), witnesses=witnesses, named=None)
    except PlanError as error:
        return Blocked(error.text, error.hint)
    return Form(layout, f"there is no cluster yet, and the file declares {shape}")
