"""Reads users and shared directives, and restores them: last, so that none of them can hinder a restore."""

import re
from dataclasses import replace
from itertools import chain

from ctl.access.plan.users import arguments_of
from ctl.backup.plan.backup import Settings
from ctl.backup.plan.restore import RestorePlan, RestoreResult, differing_users
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import current_settings, readable_settings, require_accepted
from ctl.core.execute.read.sharing import can_share, change, shared_states
from ctl.core.execute.read.users import reported_users, shared_users
from ctl.errors import CtlError
from ctl.health.plan.findings.drift import SECRET
from ctl.inspection import PAUSE_USER
from ctl.slots.plan.capacity import Capacity
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed, quoted
from node.resp.client import ReplyError

# With other certificates, networks, replicas or disks, these could cut off clients, or stop or lose writes.
_OF_SITE = re.compile(
    r"tls-.*|.*protected-mode|masteruser|min-replicas-.*|cluster-(one-shard|inside-.*)"
    r"|cache|appendonly|appendfsync"
)


async def read_settings(fleet: Fleet, snapshot: ClusterSnapshot) -> tuple[Settings, list[str]]:
    """The users of most nodes and the shared directives, with notes on what was refused. Raises CtlError."""
    reported = await reported_users(fleet, [view.address for view in snapshot.views])
    users = max(reported, key=reported.count) if reported else {}
    users.pop(PAUSE_USER, None)
    notes = [] if users else ["The backup has no users: ACL LIST was refused."]
    states = await shared_states(fleet, [v.address for v in snapshot.views if "shoal_version" in v.info])
    values, wanted = dict[str, str](), set[str]()
    for node, state in states.items():
        for (kind, name), entry in state.entries.items() if state else ():
            if (kind, entry.state) == ("directive", "same") and not (name in values or SECRET.match(name)):
                wanted.add(name)
                values |= await readable_settings(fleet, node, name)
    if wanted - values.keys() or (states and not any(states.values())):
        notes.append("The backup lacks the shared settings: CLUSTER SHARED or CONFIG GET was refused.")
    return Settings(users, values), notes


async def add_settings(
    plan: RestorePlan, fleet: Fleet, into: ClusterSnapshot, saved: Settings
) -> RestorePlan:
    """Plans to restore the users and directives that differ. Raises CtlError."""
    if not (saved.users or saved.directives):
        raise CtlError("the backup has no users or settings", "Leave --users-and-settings out.")
    if not await can_share(fleet, into):
        raise CtlError("--users-and-settings needs CLUSTER SHARED on all nodes, which only Shoal has")
    there, risks = await shared_users(fleet, [view.address for view in into.views]), [*plan.risks]
    users = differing_users(saved.users, there)
    if users.pop(own := (fleet.credentials.password and fleet.credentials.user) or "default", None):
        risks.append(f"The user {own} keeps its present password and rules, because ctl logs in with it.")
    if extra := sorted(there.keys() - saved.users.keys()):
        risks.append(f"The cluster keeps the users that the backup lacks: {listed(extra)}.")
    wanted, current = saved.directives, await current_settings(fleet, into, [*saved.directives])
    differing = dict(sorted({pair for each in current.values() for pair in wanted.items() - each.items()}))
    values = {name: value for name, value in differing.items() if not _OF_SITE.fullmatch(name)}
    if left := {name: value for name, value in differing.items() if name not in values}:
        risks.append(f"Not restored, since they may not suit this cluster: {_shown(left)}.")
    await require_accepted(fleet, into, values)
    lines = f"users to add or replace: {', '.join(users) or 'none'}", f"settings to change: {_shown(values)}"
    return replace(plan, lines=plan.lines + lines, risks=tuple(risks), settings=Settings(users, values))


def _shown(values: dict[str, str]) -> str:
    return ", ".join(f"{name} {quoted(value)}" for name, value in values.items()) or "none"


async def give_settings(fleet: Fleet, into: ClusterSnapshot, saved: Settings, outcome: RestoreResult) -> None:
    """`into` was read after the keys were restored. Raises LinkError."""

    async def share(what: str, *command: str) -> bool:
        try:
            await change(fleet, into, "SHARE", *command)
        except ReplyError as error:
            outcome.skipped[what] = error.text.removeprefix("ERR ")
        return what not in outcome.skipped

    for name, rules in saved.users.items():
        if await share(f"ACL user {name}", "ACL", "SETUSER", name, "reset", *arguments_of(rules)):
            outcome.users.add(name)
    values = dict(saved.directives)
    used = max(Capacity.of(view.address, view.info).used_bytes for view in into.views)
    total = min(int(view.info["total_system_memory"]) for view in into.views)
    if (limit := int(values.get("maxmemory", 0))) and not used < limit <= total:
        outcome.skipped[f"maxmemory {values.pop('maxmemory')}"] = f"nodes use {used:,} bytes of {total:,}"
    if values and await share("the settings", "CONFIG", "SET", *chain.from_iterable(values.items())):
        outcome.directives += values
