"""Uses the users and directives that a cluster of Shoal nodes shares, and saves apart from their files."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.settings import current_settings
from ctl.core.execute.read.users import reported_users
from ctl.health.plan.findings.drift import is_shareable
from ctl.inspection import SharedState, parse_shared, user_digest
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import LinkError, Reply, ReplyError

CHANGE_TIMEOUT_S = 15.0  # the node waits for members that hang
_IN_PART = "ERR The cluster has the change"
SHARED_COMMANDS = (("ACL", "SETUSER"), ("ACL", "DELUSER"), ("CONFIG", "SET"))


async def shared_states(fleet: Fleet, nodes: Sequence[Address]) -> dict[Address, SharedState | None]:
    return {
        each.node: parse_shared(each.reply) for each in await call_each(fleet, nodes, ("CLUSTER", "SHARED"))
    }


async def can_share(fleet: Fleet, snapshot: ClusterSnapshot) -> bool:
    """Whether all members support it, as far as those that answer know, and let this user do it."""
    members = {member.node_id for member in snapshot.members}
    if not all(view.info.get("shoal_version") and members <= view.by_id.keys() for view in snapshot.views):
        return False
    states = (await shared_states(fleet, [view.address for view in snapshot.views])).values()
    silent = {member.node_id for member in snapshot.members if not member.reachable}
    return all(state is not None and silent.isdisjoint(state.unsupported) for state in states)


def messenger(snapshot: ClusterSnapshot) -> Address:
    """The node to send a change to: one that has lost the fewest members."""
    return min(snapshot.views, key=lambda view: sum(not line.link_up for line in view.others)).address


async def change(fleet: Fleet, snapshot: ClusterSnapshot, *args: str) -> Reply:
    """Sends CLUSTER with these arguments. Raises ReplyError, LinkError."""
    encoded = [arg.encode(errors="surrogateescape") for arg in args]
    return await fleet.call(messenger(snapshot), "CLUSTER", *encoded, timeout_s=CHANGE_TIMEOUT_S)


async def call_shared(
    fleet: Fleet, snapshot: ClusterSnapshot, args: Sequence[str]
) -> dict[str, Reply] | None:
    """Runs a command for the whole cluster; None if each node must get it by itself.

    Returns the reply for each node that has the change, by address. An error is given for all.
    """
    if tuple(map(str.upper, args[:2])) not in SHARED_COMMANDS or len(args) < 3:
        return None
    is_local = args[0].upper() == "CONFIG" and not all(is_shareable(name.lower()) for name in args[2::2])
    if is_local or not await can_share(fleet, snapshot):
        return None
    nodes = [view.address for view in snapshot.views]
    try:
        reply = await change(fleet, snapshot, "SHARE", *args)
    except LinkError as error:
        return {str(node): ReplyError(error.reason) for node in nodes}
    except ReplyError as error:
        if not error.text.startswith(_IN_PART):
            return None if "'cluster|share'" in error.text else dict.fromkeys(map(str, nodes), error)
        reply = error
    digests = {node: state and state.digest for node, state in (await shared_states(fleet, nodes)).items()}
    behind = [node for node in nodes if digests[node] != digests[messenger(snapshot)]]
    if not (isinstance(reply, ReplyError) and behind):
        return {str(node): reply for node in nodes if node not in behind}
    # These nodes have no secret in common with the messenger, or it cannot reach their client ports.
    direct = {each.node: each.reply for each in await call_each(fleet, behind, args)}
    return {str(node): direct.get(node, direct[behind[0]]) for node in nodes}


async def publish(
    fleet: Fleet,
    snapshot: ClusterSnapshot,
    directives: Iterable[str] = (),
    users: Iterable[str] = (),
    texts: dict[str, str] | None = None,
) -> list[str]:
    """Makes what ctl has set on each node the cluster's value, also for the nodes that are down or join.

    The cluster forgets a name on which the nodes differ. `texts` are values as the operator gave them, such
    as a percentage. Call it only if the cluster `can_share`. Returns notes on those names, and on the nodes
    that have failed to take or save the values. Raises CtlError.
    """
    requests: list[tuple[str, ...]] = []
    same: list[str] = []
    names = list(filter(is_shareable, directives))
    current = (await current_settings(fleet, snapshot, names)).values()
    for name in names:
        values = {texts[name]} if texts else {each.get(name, "") for each in current}
        if len(values) == 1:
            same += [name, *values]
        else:
            requests.append(("UNSHARE", "DIRECTIVE", name))
    if same:
        requests.insert(0, ("SHARE", "CONFIG", "SET", *same))
    users = list(users)
    reported = await reported_users(fleet, [view.address for view in snapshot.views]) if users else []
    for name in users:
        digests = {user_digest(each[name]) if name in each else None for each in reported}
        if len(digests) != 1:
            requests.append(("UNSHARE", "USER", name))
        else:  # without rules, the node shares those that it has
            requests.append(("SHARE", "ACL", "DELUSER" if None in digests else "SETUSER", name))
    notes = {
        f"The nodes differ in {request[1].lower()} {request[2]}, so the cluster no longer saves it. "
        "Put it into the files of nodes that cannot write them."
        for request in requests
        if request[0] == "UNSHARE"
    }
    with as_ctl_errors():
        for request in requests:
            try:
                await change(fleet, snapshot, *request)
            except ReplyError as error:
                if not error.text.startswith(_IN_PART):
                    raise refused(messenger(snapshot), "to share the change", error) from error
                notes.add(f"{error.text.removeprefix('ERR ')}.")
    return sorted(notes)
