"""Changes the voters. The nodes carry out a change by themselves; ctl starts it and waits for its end."""

import math
from collections.abc import Callable, Collection, Sequence

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather_only, pause_after, refused, some_are_silent
from ctl.errors import CtlError, UnreachableError
from ctl.roles.plan.records import awaited_record
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from node.resp.client import LinkError, ReplyError

ASK_AGAIN_S = 1.0
TRANSIENT = ("LOADING", "The version of the voters", "Another change", "reachable", "Unknown node")
"""Parts of the refusals that may end by themselves."""


async def set_voters(
    fleet: Fleet,
    nodes: Sequence[Address],
    voters: Collection[str],
    say: Callable[[str], None],
    *,
    timeout_s: float,
) -> None:
    """Names `voters` (ids), and returns once the live `nodes` all know them. Raises CtlError."""
    wanted, missing, ask_at = frozenset(voters), "no node answers", -math.inf
    with trio.move_on_after(timeout_s):
        while True:
            snapshot = await gather_only(fleet, nodes, "replication")
            now = snapshot.voter_set
            if not snapshot.views:
                missing = "no node answers"
            elif now.next is not None:
                missing = "the nodes have not finished changing the voters"
            elif now.ids == wanted:
                if not (missing := _uninformed(snapshot)):
                    return
            elif trio.current_time() >= ask_at:
                missing = await _propose(fleet, snapshot, wanted)
                ask_at = trio.current_time() + ASK_AGAIN_S
            say(missing)
            await pause_after(snapshot.views)
    raise CtlError(f"not done after {round(timeout_s, 1):g} s: {missing}", "See `ctl cluster check`.")


async def await_records(
    fleet: Fleet, nodes: Sequence[Address], say: Callable[[str], None], *, timeout_s: float
) -> None:
    """Returns once the durable shards that can have a record have one. Raises CtlError."""
    missing: str | None = "no node answers"
    with trio.move_on_after(timeout_s):
        while missing := awaited_record(snapshot := await gather_only(fleet, nodes, "replication")):
            say(missing)
            await pause_after(snapshot.views)
        return
    raise CtlError(f"not done after {round(timeout_s, 1):g} s: {missing}", "See `ctl cluster check`.")


async def force_voters(
    fleet: Fleet,
    nodes: Sequence[Address],
    voters: Collection[str],
    say: Callable[[str], None],
    *,
    timeout_s: float,
) -> None:
    """Like `set_voters`, without the consent of the present voters."""
    snapshot = await gather_only(fleet, nodes, "replication")
    if not snapshot.views:
        raise some_are_silent(snapshot.unreachable)
    node = _best_informed(snapshot).address
    try:
        await fleet.call(node, "CLUSTER", "VOTERS", "FORCE", *sorted(voters))
    except ReplyError as error:
        raise refused(node, "CLUSTER VOTERS FORCE", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    await set_voters(fleet, nodes, voters, say, timeout_s=timeout_s)


def _best_informed(snapshot: ClusterSnapshot) -> NodeView:
    return max(snapshot.views, key=lambda view: (view.voter_set == snapshot.voter_set, view.state_ok))


def _uninformed(snapshot: ClusterSnapshot) -> str:
    """A message about the first live member that knows other voters; empty if there is none."""
    for member in filter(None, map(snapshot.member, _best_informed(snapshot).by_id)):
        if member.view and member.healthy and member.view.voter_set not in (None, snapshot.voter_set):
            return f"{member.name} does not know the new voters yet"
    return ""


async def _propose(fleet: Fleet, snapshot: ClusterSnapshot, voters: Collection[str]) -> str:
    """Asks a node to start the change. Returns what ctl waits for next."""
    now = snapshot.voter_set
    node = _best_informed(snapshot).address
    try:
        await fleet.call(node, "CLUSTER", "VOTERS", "SET", now.version, *sorted(voters))
    except ReplyError as error:
        if not any(part in error.text for part in TRANSIENT):
            raise refused(node, "CLUSTER VOTERS SET", error) from error
        return f"{node} says {error.text}"
    except LinkError as error:
        return str(error)
    return "the voters have not agreed to the change"
