"""Copies a source's ACL users to all nodes of the cluster.

The default user and ctl's own are never changed, because ctl and the cluster's replicas log in with them.
"""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

from ctl.access.plan.users import renumbered, shared
from ctl.backup.plan.restore import Existing, RestoreResult
from ctl.backup.plan.selection import KeySelection
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.keys.routes import SlotRouter
from ctl.core.execute.read.gather import gather, some_are_silent
from ctl.core.execute.read.sharing import shares_users
from ctl.core.execute.read.users import give_users, save, users_of
from ctl.errors import CtlError, UnreachableError
from ctl.inspection import user_digest
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.save_state import keeping_edits
from ctl.snapshot import Address, ClusterSnapshot, server_name
from ctl.sources.plan.origin import DataSource
from ctl.text import listed

_is_misread = re.compile(r"[\udc80-\udcff]|[^\S ]").search
"""Finds bytes that are not UTF-8, and white space that ctl's comparison takes for the end of a rule."""


async def source_users(
    fleet: Fleet, origin: DataSource, *, are_wanted: bool
) -> tuple[dict[str, str], list[str]]:
    """The users that all primaries share, and the names of the others. Raises CtlError."""
    found = []
    for node in origin.nodes:
        try:
            found.append(await users_of(fleet, node))
        except UnreachableError as error:
            raise UnreachableError(f"lost the connection to {node} before all data was read") from error
    if are_wanted and None in found:
        raise CtlError(f"{origin.title} does not list its users", "--users needs ACL LIST at the source.")
    return shared({name: each[name] for name in each if name != "default"} for each in found if each)


async def _cluster_users(fleet: Fleet, nodes: Iterable[Address]) -> dict[str, set[str]]:
    """The users of any node, with the digests of their versions."""
    found = defaultdict(set)
    for node in nodes:
        if (users := await users_of(fleet, node)) is None:
            raise CtlError("the cluster does not list its users", "--users needs ACL LIST there.")
        for name, rules in users.items():
            found[name].add(user_digest(rules))
    return dict(found)


async def _logins(fleet: Fleet, nodes: Iterable[Address]) -> tuple[set[str | None], bool]:
    """The users of ctl and of the replicas, and whether all nodes have named theirs."""
    names, is_complete = {fleet.credentials.user}, True
    for node in nodes:
        match await fleet.pipeline(node, [("CONFIG", "GET", "masteruser")]):
            case [[_, bytes(name)]]:
                names.add(name.decode(errors="replace"))
            case _:
                is_complete = False
    return names, is_complete


async def copy_users(
    are_wanted: bool,
    source: Fleet,
    origin: DataSource,
    selection: KeySelection,
    routes: SlotRouter,
    existing: Existing,
    outcome: RestoreResult,
    dry_run: Callable[[str, str], Awaitable[str]] | None = None,
    *,
    local: LocalCluster | None = None,
) -> set[str]:
    """Copies the source's ACL users, and returns those that are new to the cluster.

    Unless they `are_wanted`, only notes the users that the cluster lacks. Raises CtlError.

    With `dry_run` nothing is written. It takes a name and rules, and predicts the result of `give_user`.
    """
    fleet = routes.fleet
    users, differing = await source_users(source, origin, are_wanted=are_wanted)
    if not users and not differing:
        return set()
    if not are_wanted:
        if absent := sorted({*users, *differing} - set(await users_of(fleet, routes.owner(0)) or ())):
            outcome.notes.append(f"Not imported: ACL users ({listed(absent)}). --users copies them.")
        return set()
    outcome.skipped |= {f"ACL user {name}": "it differs between the source's nodes" for name in differing}
    snapshot = await gather(fleet, routes.primaries)
    if snapshot.unreachable:
        raise some_are_silent(snapshot.unreachable)
    servers = {view.address: server_name(view.info) for view in snapshot.views}
    there = await _cluster_users(fleet, servers)
    logins, knows_logins = await _logins(fleet, servers)
    for name, original in users.items():
        rules = renumbered(original, dict(selection.databases))
        is_login = name in logins
        is_other = name in there and there[name] != {user_digest(rules)}
        if _is_misread(f"{name} {rules}"):
            outcome.skipped[f"ACL user {name}"] = "it has bytes that are not UTF-8, or unusual white space"
        elif is_other and (is_login or existing == "skip"):
            why = "ctl or the replicas log in with it" if is_login else "the cluster has another"
            outcome.notes.append(f"The ACL user {name} was skipped: {why}.")
        elif is_other and existing == "refuse" and name not in outcome.users:
            outcome.skipped[f"ACL user {name}"] = "the cluster has another; --replace replaces it"
        elif is_other and not knows_logins and name not in outcome.users:
            outcome.skipped[f"ACL user {name}"] = "it may be the masteruser, and CONFIG GET was refused"
        elif dry_run:
            if (is_other or name not in there) and (why := await dry_run(name, rules)):
                outcome.skipped[f"ACL user {name}"] = why
        elif why := await give_user(fleet, servers, name, rules):
            outcome.skipped[f"ACL user {name}"] = why
        else:
            outcome.users.add(name)
        if name in outcome.users and rules != original:
            outcome.notes.append(f"The databases of the ACL user {name} were changed to follow --db.")
    await _save_all(fleet, snapshot, outcome.users, outcome, local)
    return outcome.users.difference(there)


async def remove_deleted_users(
    source: Fleet,
    origin: DataSource,
    routes: SlotRouter,
    created: Mapping[str, bool],
    outcome: RestoreResult,
    local: LocalCluster | None,
) -> None:
    """Deletes the `created` users that the source no longer has. Those marked False are only reported, since
    it may have lost them. Raises CtlError, LinkError, ReplyError.
    """
    users, differing = await source_users(source, origin, are_wanted=True)
    snapshot = await gather(routes.fleet, routes.primaries)
    nodes = [view.address for view in snapshot.views]
    logins, _ = await _logins(routes.fleet, nodes)
    extra = {*await _cluster_users(routes.fleet, nodes)} - {*users, *differing, "default"}
    leftovers = extra.intersection(created) - logins
    deleted = sorted(name for name in leftovers if created[name])
    for name in sorted(leftovers.difference(deleted)):
        outcome.skipped[f"the removal of ACL user {name}"] = (
            "the source may have lost it in a restart or a failover; otherwise delete it with ACL DELUSER"
        )
    if deleted and snapshot.unreachable:
        raise some_are_silent(snapshot.unreachable)
    for view in snapshot.views if deleted else ():
        await routes.fleet.call(view.address, "ACL", "DELUSER", *deleted)
    await _save_all(routes.fleet, snapshot, deleted, outcome, local)
    outcome.users.difference_update(deleted)
    if kept := sorted(extra - leftovers):
        outcome.notes.append(f"The cluster keeps ACL users that the source does not have: {listed(kept)}.")


async def _save_all(
    fleet: Fleet,
    snapshot: ClusterSnapshot,
    users: Collection[str],
    outcome: RestoreResult,
    local: LocalCluster | None,
) -> None:
    if not users or await shares_users(fleet, snapshot.views[0].address):
        return
    for view in snapshot.views:
        try:
            async with keeping_edits(local, view.address, fleet, outcome.notes.append):
                await save(fleet, view.address)
        except CtlError as error:
            outcome.notes.append(f"The ACL users last only until a restart: {error.text}.")


async def give_user(fleet: Fleet, servers: Mapping[Address, str], name: str, rules: str) -> str:
    """Returns why a node refused the user, if one did."""
    try:
        for node, server in servers.items():
            await give_users(fleet, node, server, {name: rules})
    except UnreachableError:
        raise
    except CtlError as error:
        return str(error.__cause__).removeprefix("ERR ")
    return ""
