"""Turns running nodes into a cluster, adds a node to one, and tells whether its nodes agree."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather_only, some_are_silent
from ctl.core.execute.runner import run
from ctl.core.plan.steps import Plan, Send, Stage
from ctl.errors import CtlError
from ctl.membership.execute import create
from ctl.membership.plan.convergence import unmet_condition
from ctl.membership.plan.create import in_cluster, meet_command, plan_layout, with_voters
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from gossip.placement import VOTERS_MIN
from shoal.testing.setups import TIMEOUT_S
from shoal.testing.supervisor.rig import ignore

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.01, 0.2
MEET_AGAIN_S = 2.0
"""A node gives up a handshake after the node timeout, which a busy machine can exceed."""


async def form(
    fleet: Fleet,
    nodes: Sequence[Address],
    replicas: int,
    slots: Sequence[tuple[int, int]] = (),
    *,
    voters: bool = False,
    witness: bool = False,
) -> ClusterSnapshot:
    """Does what `ctl cluster create` does with running nodes. `slots` has a range for each primary.

    With `witness`, the last node is one. Zones do not affect roles, since tests configure nodes by position.
    """
    views = await create.ask_empty(fleet, nodes)
    witnesses = [views.pop()] if witness else []
    voters = voters or (len(views) >= VOTERS_MIN and all(view.is_durable for view in views))
    layout = with_voters(plan_layout(views, replicas, by_zone=False), witnesses, voters)
    if slots:
        if len(slots) != len(layout.shards):
            raise CtlError(f"{len(layout.shards)} primaries need as many slot ranges")
        shards = (replace(shard, slots=own) for shard, own in zip(layout.shards, slots, strict=True))
        layout = replace(layout, shards=tuple(shards))
    snapshot = await create.join(layout, fleet.credentials, ignore, timeout_s=None)
    await wait(fleet, lambda: nodes, lambda now: _handshake(now) or _unknown_role(now))
    return snapshot


async def join(fleet: Fleet, intact: Sequence[Address], node: Address, primary: Address | None) -> None:
    """Adds `node` to the cluster of `primary`, or else to that of the first node which is in one."""
    snapshot = await gather_only(fleet, list({*intact, node, primary or node}), "replication")
    if snapshot.unreachable:
        raise some_are_silent(snapshot.unreachable)
    views = {view.address: view for view in snapshot.views}
    new = views.pop(node)
    contact = views.get(primary) if primary else next(filter(in_cluster, views.values()), None)
    if contact is None:
        raise CtlError(f"there is no cluster for {node} to join")
    members = [view for view in views.values() if view.myself.node_id in contact.by_id]
    everyone = [node, *(view.address for view in members)]
    with trio.move_on_after(TIMEOUT_S):
        while True:
            await _meet(fleet, new, members)
            with trio.move_on_after(MEET_AGAIN_S):
                await wait(fleet, lambda: everyone, _stranger)
                break
    if primary:
        await fleet.call(node, "CLUSTER", "REPLICATE", contact.myself.node_id)
    await _meet(fleet, new, members)  # spreads slots and roles at once: see ctl.membership.plan.create
    await wait(fleet, lambda: everyone, lambda now: _stranger(now) or unsettled(now))


async def wait(
    fleet: Fleet,
    nodes: Callable[[], Sequence[Address]],
    unmet: Callable[[ClusterSnapshot], str | None],
    timeout_s: float = TIMEOUT_S,
) -> None:
    """Polls until `unmet` returns None. Raises CtlError with its last result."""
    reason: str | None = "the nodes do not answer"
    pause_s = FIRST_PAUSE_S
    with trio.move_on_after(timeout_s):
        while reason := unmet(await gather_only(fleet, nodes(), "replication")):
            await trio.sleep(pause_s)
            pause_s = min(pause_s * 1.5, LONGEST_PAUSE_S)
        return
    raise CtlError(f"timed out after {timeout_s:g} s: {reason}")


def unsettled(snapshot: ClusterSnapshot) -> str | None:
    """What keeps the nodes that were asked from being a healthy cluster. Unjoined nodes do not count."""
    known = {line.address for view in snapshot.views for line in view.others}
    joined = [view for view in snapshot.views if in_cluster(view) or view.address in known]
    if not (joined or snapshot.unreachable):
        return None
    ids = {view.myself.node_id for view in joined}
    views = tuple(
        replace(view, lines=tuple(line for line in view.lines if line.node_id in ids)) for view in joined
    )
    among_them = ClusterSnapshot(views, snapshot.unreachable)
    return unmet_condition(among_them) or _unknown_role(among_them)


async def _meet(fleet: Fleet, new: NodeView, members: Sequence[NodeView]) -> None:
    """Sends CLUSTER MEET. A replica refuses MEET while it is loading, and ctl's runner retries it then."""
    pairs = (pair for member in members for pair in ((new, member), (member, new)))
    meets = tuple(Send(one.address, meet_command(other)) for one, other in pairs)
    await run(Plan("join", (Stage("meet", meets),)), fleet, ignore, timeout_s=TIMEOUT_S)


def _handshake(snapshot: ClusterSnapshot) -> str | None:
    busy = (view for view in snapshot.views if any(line.in_handshake for line in view.others))
    return next((f"{view.address} is in a handshake" for view in busy), None)


def _stranger(snapshot: ClusterSnapshot) -> str | None:
    ids = {view.myself.node_id for view in snapshot.views}
    behind = (view for view in snapshot.views if not ids <= view.by_id.keys())
    return next((f"{view.address} does not know all nodes" for view in behind), _handshake(snapshot))


def _unknown_role(snapshot: ClusterSnapshot) -> str | None:
    """Whether all know who replicates whom, and each primary counts its replicas as online."""
    for view in snapshot.views:
        for other in snapshot.views:
            line = view.by_id.get(other.myself.node_id)
            if line is None or line.primary_id != other.myself.primary_id:
                return f"{view.address} does not know the role of {other.address}"
        replicas = sum(other.myself.primary_id == view.myself.node_id for other in snapshot.views)
        if sum("state=online" in value for value in view.info.values()) < replicas:
            return f"a replica of {view.address} is not online"
    return None
