"""Preconditions for adding a server to a watched primary, and for removing a server or sentinel."""

from __future__ import annotations

from dataclasses import dataclass

from ctl.node_names import Identity, matching
from ctl.plan.only_copy import require_not_ahead
from ctl.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.sentinel.snapshot import SentinelSnapshot
from ctl.snapshot import Address, parse_info
from ctl.text import count


@dataclass(frozen=True, slots=True)
class Removal:
    """A server or sentinel to remove. `answers`: its process is still running."""

    address: Address
    is_sentinel: bool
    answers: bool


class AlreadyMemberError(PlanError):
    """The server or sentinel to add has already joined."""


def plan_removal(snapshot: SentinelSnapshot, name: str) -> Removal:
    """Plans removing a server or sentinel.

    `name` is an address or a port. Raises PlanError if it is unknown or still needed.
    """
    leaver = _find(snapshot, name)
    if leaver.address == snapshot.primary.address:
        raise PlanError(
            f"{leaver.address} is the primary", "Promote a replica first: `ctl sentinel failover`."
        )
    if not snapshot.primary.reachable:
        raise NoAnswerError(
            f"the primary {snapshot.primary.name} does not answer, so its replicas may have the only copy",
            "The sentinels would forget them all. Bring it back, or run `ctl sentinel failover` first.",
        )
    if not leaver.is_sentinel:
        for replica in snapshot.replicas:
            if replica.address == leaver.address:
                require_not_ahead(replica, snapshot.primary)
    elif (left := len(snapshot.sentinels) - leaver.answers) < snapshot.quorum:
        raise PlanError(
            f"{leaver.address} is needed: {snapshot.quorum} sentinels have to agree (the quorum), and "
            f"{count(left, 'other', 'answers')}",
            f"Add one first, or lower the quorum: SENTINEL SET {snapshot.name} quorum N, sent to each.",
        )
    if snapshot.silent and leaver.address not in snapshot.silent:  # two dead ones must not block each other
        silent = min(snapshot.silent)
        raise NoAnswerError(
            f"the sentinel {silent} does not answer, and would still know {leaver.address}",
            f"Start it, or remove it first: `ctl sentinel remove {silent}`.",
        )
    return leaver


def _find(snapshot: SentinelSnapshot, name: str) -> Removal:
    known = [
        *(
            Removal(member.address, False, member.reachable)
            for member in snapshot.servers.members
            if member.address
        ),
        *(Removal(view.address, True, answers=True) for view in snapshot.sentinels),
        *(Removal(address, True, answers=False) for address in snapshot.silent),
    ]
    found = matching(name, known, lambda each: Identity([each.address]))
    if not found:
        listed = ", ".join(str(each.address) for each in known)
        raise ArgumentError(f"no server or sentinel {name}", f"There are {listed}.")
    if len(found) > 1:
        raise ArgumentError(
            f"{name} is ambiguous: it matches {', '.join(str(each.address) for each in found)}",
            "Give a whole address.",
        )
    return found[0]


def require_unused(snapshot: SentinelSnapshot, address: Address, info: str) -> None:
    """Checks that a server may be added.

    `info` is the INFO of a server that is to become a replica and lose its data. Raises PlanError.
    """
    known = {view.info.get("run_id") for view in snapshot.servers.views}
    fields = parse_info(info)
    keys = sum(
        int(value.partition("keys=")[2].partition(",")[0])
        for name, value in fields.items()
        if name.startswith("db") and value.startswith("keys=")
    )
    why = ""
    if fields.get("redis_mode") == "sentinel":
        raise ArgumentError(f"{address} is a sentinel", "Add --sentinel.")
    if fields.get("run_id") in known:
        raise AlreadyMemberError(f"{address} is already one of the servers")
    if fields.get("cluster_enabled") == "1":
        why = "is a node of a cluster"
    elif fields.get("role") == "slave":
        why = f"is a replica of {fields.get('master_host')}:{fields.get('master_port')}"
    elif keys:
        why = f"holds {count(keys, 'key')}, which it would lose"
    elif fields.get("connected_slaves", "0") != "0":
        why = "has replicas of its own"
    if why:
        raise PlanError(f"{address} {why}", "Only an empty, standalone server can become a replica.")
