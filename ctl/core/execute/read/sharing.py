"""Uses the users, directives and key that a cluster of Shoal nodes shares, and saves apart from their files.

The nodes share every change of users by themselves. A directive is the cluster's only through CLUSTER SHARE.
"""

from collections.abc import Collection, Iterable, Sequence

from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.settings import current_settings, readable_settings
from ctl.core.plan.engines import ALLOW_MIXING, BUS_PROTECTION, is_supported_shoal
from ctl.core.plan.steps import PlanError
from ctl.health.plan.findings.drift import is_shareable
from ctl.inspection import SharedState, parse_shared
from ctl.snapshot import Address, ClusterSnapshot, NodeView, server_name
from node.resp.client import LinkError, Reply, ReplyError

CHANGE_TIMEOUT_S = 15.0
IN_PART = "ERR The cluster has the change"


async def shared_states(fleet: Fleet, nodes: Sequence[Address]) -> dict[Address, SharedState | None]:
    return {
        each.node: parse_shared(each.reply) for each in await call_each(fleet, nodes, ("CLUSTER", "SHARED"))
    }


async def shares_users(fleet: Fleet, node: Address) -> bool:
    """Whether the node's cluster saves the users, so that the node's own files need not."""
    state = (await shared_states(fleet, [node]))[node]
    return state is not None and state.is_in_force


async def can_share(fleet: Fleet, snapshot: ClusterSnapshot) -> bool:
    """Whether all members support it, as far as those that answer know, and let this user do it."""
    members = {member.node_id for member in snapshot.members}
    if not all(view.info.get("shoal_version") and members <= view.by_id.keys() for view in snapshot.views):
        return False
    states = (await shared_states(fleet, [view.address for view in snapshot.views])).values()
    silent = {member.node_id for member in snapshot.members if not member.reachable}
    return all(state and silent.isdisjoint(state.unsupported) for state in states)


def messenger(snapshot: ClusterSnapshot) -> Address:
    """The node to send a change to: one that has lost the fewest members."""
    return min(snapshot.views, key=lambda view: sum(not line.link_up for line in view.others)).address


def sharing_prefix(args: Sequence[str]) -> tuple[str, ...] | None:
    """What precedes a command so that one node runs it for the cluster; None if no node can."""
    match [arg.lower() for arg in args]:
        case ["acl", "load"]:
            return ()
        case ["acl", "setuser" | "deluser", _, *_]:
            return ("CLUSTER", "SHARE")
        case ["config", "set", *pairs] if pairs and all(map(is_shareable, pairs[::2])):
            return ("CLUSTER", "SHARE")
    return None


async def change(
    fleet: Fleet, snapshot: ClusterSnapshot, *args: str, prefix: Sequence[str] = ("CLUSTER",)
) -> Reply:
    """Sends a command to the `messenger`. Raises ReplyError, LinkError."""
    encoded = [arg.encode(errors="surrogateescape") for arg in (*prefix, *args)]
    return await fleet.call(messenger(snapshot), *encoded, timeout_s=CHANGE_TIMEOUT_S)


async def call_shared(
    fleet: Fleet, snapshot: ClusterSnapshot, args: Sequence[str]
) -> dict[str, Reply] | None:
    """Runs a command for the whole cluster; None if each node must get it by itself.

    Returns the reply for each node that has the change, by address. An error is given for all.
    """
    if (prefix := sharing_prefix(args)) is None or not await can_share(fleet, snapshot):
        return None
    nodes = [view.address for view in snapshot.views]
    try:
        reply = await change(fleet, snapshot, *args, prefix=prefix)
    except LinkError as error:
        return {str(node): ReplyError(error.reason) for node in nodes}
    except ReplyError as error:
        return None if "'cluster|share'" in error.text else dict.fromkeys(map(str, nodes), error)
    digests = {node: state and state.digest for node, state in (await shared_states(fleet, nodes)).items()}
    return {str(node): reply for node in nodes if digests[node] == digests[messenger(snapshot)]}


async def publish(
    fleet: Fleet, snapshot: ClusterSnapshot, directives: Iterable[str], texts: dict[str, str] | None = None
) -> list[str]:
    """Makes what ctl has set on each node the cluster's value, also for the nodes that are down or join.

    The cluster forgets a directive on which the nodes differ. `texts` are values as the operator gave them,
    such as a percentage. Call it only if the cluster `can_share`. Returns notes on those directives, and on
    the nodes that have failed to take or save the values. Raises CtlError.
    """
    names = list(filter(is_shareable, directives))
    current = (await current_settings(fleet, snapshot, names)).values()
    values = {name: {texts[name]} if texts else {each.get(name, "") for each in current} for name in names}
    same = [arg for name in names if len(values[name]) == 1 for arg in (name, *values[name])]
    differing = [name for name in names if len(values[name]) > 1]
    requests: list[tuple[str, ...]] = [("SHARE", "CONFIG", "SET", *same)] if same else []
    requests += [("UNSHARE", "DIRECTIVE", name) for name in differing]
    notes = {
        f"The nodes differ in directive {name}, so the cluster no longer saves it. "
        "Put it into the files of nodes that cannot write them."
        for name in differing
    }
    with as_ctl_errors():
        for request in requests:
            try:
                await change(fleet, snapshot, *request)
            except ReplyError as error:
                if not error.text.startswith(IN_PART):
                    raise refused(messenger(snapshot), "to share the change", error) from error
                notes.add(f"{error.text.removeprefix('ERR ')}.")
    return sorted(notes)


async def give_key(fleet: Fleet, members: Sequence[NodeView], newcomer: Address) -> None:
    """Lets a node join whatever its passwords are. Other servers have no key, and refuse the command."""
    keys = await call_each(fleet, [view.address for view in members], ("CLUSTER", "KEY"))
    if key := next((each.reply for each in keys if isinstance(each.reply, bytes)), None):
        await call_each(fleet, [newcomer], ("CLUSTER", "KEY", key))


async def require_admitted(fleet: Fleet, nodes: Iterable[NodeView], servers: Collection[str]) -> None:
    """Raises PlanError if a password makes one of `nodes` refuse one of `servers`, or be refused by it."""
    other = min((each for each in servers if each and not is_supported_shoal(each)), default=None)
    if other is None:
        return
    views = {view.address: view for view in nodes if is_supported_shoal(server_name(view.info))}
    for node, state in (await shared_states(fleet, list(views))).items():
        if state is None or state.bus == "open":
            continue
        lacks_login = await readable_settings(fleet, node, "masterauth") == {"masterauth": ""}
        if views[node].has_joined:
            hint = f"If only trusted hosts reach the bus port, run `{ALLOW_MIXING}`, and give the password."
        else:
            hint = f"If only trusted hosts reach the bus port, give it `{BUS_PROTECTION} no` and masterauth."
        if state.bus != "off":
            raise PlanError(
                f"{node} has a password, and refuses {other}, which lacks the cluster's key", hint
            )
        if lacks_login:
            raise PlanError(f"{node} has no masterauth, which it needs beside {other}", hint)


async def require_login(fleet: Fleet, newcomer: NodeView, primary: Address) -> None:
    """Raises PlanError if a node without the key lacks the masterauth that its future shard uses."""
    if not is_supported_shoal(server_name(newcomer.info)):
        own, theirs = [await readable_settings(fleet, at, "masterauth") for at in (newcomer.address, primary)]
        if own == {"masterauth": ""} and theirs.get("masterauth"):
            raise PlanError(
                f"{newcomer.address} has no masterauth, which it needs to replicate",
                "Start it with the same masterauth as the members.",
            )
