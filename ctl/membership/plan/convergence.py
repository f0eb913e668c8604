"""The plan that waits for an existing cluster to become healthy. It changes nothing.

Restarted nodes find each other within seconds, and the cluster refuses commands until then. If the cluster
has more nodes than were named, waiting cannot help, so the plan fails at once.
"""

from collections.abc import Sequence

from ctl.core.plan.steps import Await, Plan, PlanError, Stage, first_unmet
from ctl.membership.plan.create import in_cluster
from ctl.roles.plan.durable import unacknowledged
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from ctl.text import count, listed


def plan_convergence(addresses: Sequence[Address]) -> Plan:
    """Waits for a healthy cluster of exactly these nodes."""
    wait = Await("the existing cluster is healthy", tuple(addresses), unmet_condition)
    return Plan(f"find a cluster of {count(len(addresses), 'node')}", (Stage("find the cluster", (wait,)),))


def unmet_condition(snapshot: ClusterSnapshot) -> str | None:
    """What keeps these nodes from being one cluster that serves all slots; None when nothing does.

    Raises PlanError when they are in a cluster with others.
    """
    if snapshot.unreachable:
        return first_unmet([f"{where} does not answer: {why}" for where, why in snapshot.unreachable.items()])
    _reject_unnamed_nodes(snapshot)
    ids = {view.myself.node_id for view in snapshot.views}
    return first_unmet(
        [_unmet_of(view, ids) for view in snapshot.views]
        + [
            f"{view.address} and {snapshot.views[0].address} disagree on the slot map"
            for view in snapshot.views
            if view.owners() != snapshot.views[0].owners()
        ]
        + [f"{member.name} is considered failed by others" for member in snapshot.failed]
        + [f"{count(len(snapshot.uncovered), 'slot', 'has')} no owner" if snapshot.uncovered else None]
        + [unacknowledged(snapshot, view) for view in snapshot.views]
    )


def _reject_unnamed_nodes(snapshot: ClusterSnapshot) -> None:
    named = {view.myself.node_id for view in snapshot.views}
    lines = [
        line
        for view in snapshot.views
        for line in view.others
        if line.node_id not in named and not line.in_handshake
    ]
    if not lines:
        return
    empty = [str(view.address) for view in snapshot.views if not in_cluster(view)]
    if empty and not any(line.link_up for line in lines):
        member = next(view.address for view in snapshot.views if view.others)
        lost = sorted({line.node_id[:8] for line in lines})
        commands = [f"add-node {each} --replica" for each in empty]
        commands += [f"fix --forget {each}" for each in lost]
        raise PlanError(
            f"the cluster misses {listed(lost)}, and {listed(empty, 'is')} empty",
            "Mount the old volume if it still exists. Otherwise do the failover that "
            f"`ctl cluster check --addr {member}` asks for, if any. Then run "
            + ", ".join(f"`ctl cluster {each} --addr {member}`" for each in commands)
            + ".",
        )
    others = {line.node_id: str(line.address or line.node_id) for line in lines}
    raise PlanError(
        f"these nodes are in a cluster with others: {', '.join(sorted(others.values()))}",
        "Name all of its nodes, or empty ones.",
    )


def _unmet_of(view: NodeView, ids: set[str]) -> str | None:
    missing = len(ids - {line.node_id for line in view.lines if not line.in_handshake})
    if missing:
        return f"{view.address} does not know {missing} of the others"
    if not all(line.link_up for line in view.others):
        return f"{view.address} is still connecting to others"
    if not view.state_ok:
        return f"{view.address} says cluster_state:fail"
    if not view.myself.is_primary and view.info.get("master_link_status") != "up":
        return f"{view.address} is still synchronising"
    return None
