"""Refuses a change that would end the last copy of a shard on a full disk.

Redis and Valkey exit if they cannot write nodes.conf, which every change of members, roles or slots needs.

Shoal holds space back for that file, so it is not asked.
"""

import re
from collections.abc import Container, Iterable

from ctl.changes.plan.change import Attach, Configure, Failover, Join, Leave, Move, Restart, Step
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.plan.steps import PlanError
from ctl.repair.plan.repairs import Repair
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed
from node.resp.client import ReplyError

_BEHAVIOR = b"cluster-config-save-behavior"
_GOSSIPED = re.compile(r"^cluster-announce-|-no-failover$|^availability-zone$")  # and so in nodes.conf


def changes_topology(steps: Iterable[Step]) -> bool:
    return any(
        isinstance(step, Move | Join | Leave | Attach | Failover | Restart | Repair)
        or (isinstance(step, Configure) and any(map(_GOSSIPED.search, step.values)))
        for step in steps
    )


async def require_surviving_copies(
    fleet: Fleet, snapshot: ClusterSnapshot, steps: Iterable[Step] = (), *, stopped: Container[int] = ()
) -> None:
    """Raises PlanError if such a change would end every running node that keeps some shard's keys.

    `stopped` has the ports of nodes that save and exit first. Only a primary's file then has all writes.
    """
    primaries = () if snapshot.has_sentinels else snapshot.slot_owners
    leaving = {step.node for step in steps if isinstance(step, Leave | Attach)}
    absent = {view.myself.node_id for view in snapshot.views if view.address.port in stopped}
    leaving |= absent
    shards = (
        _with_keys([primary, *(m for m in snapshot.replicas_of(primary.node_id) if m.node_id not in leaving)])
        for primary in primaries
        if primary.node_id not in absent
    )
    others = {copies[0]: copies[1:] for copies in shards if copies}
    for first in await _unable_to_save(fleet, others):
        if await _unable_to_save(fleet, others[first]) == others[first]:
            names = listed(member.name for member in (first, *others[first]))
            raise PlanError(
                f"{names} cannot write nodes.conf, and would exit without saving",
                "Free some disk space there, until CLUSTER SAVECONFIG succeeds.",
            )


def _with_keys(members: Iterable[Member]) -> list[Member]:
    return [member for member in members if member.view and member.view.key_count]


async def _unable_to_save(fleet: Fleet, members: Iterable[Member]) -> list[Member]:
    asked = {each.view.address: each for each in members if each.view and not each.server.startswith("shoal")}
    answers = await call_each(fleet, [*asked], ("CLUSTER", "SAVECONFIG"))
    failed = [
        each.node for each in answers if isinstance(each.reply, ReplyError) and "saving" in each.reply.text
    ]
    answers = await call_each(fleet, failed, ("CONFIG", "GET", _BEHAVIOR))
    return [asked[each.node] for each in answers if each.reply != [_BEHAVIOR, b"best-effort"]]
