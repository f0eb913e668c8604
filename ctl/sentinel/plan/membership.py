"""Preconditions for adding a server to a watched primary, and for removing a server or sentinel."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ctl.changes.plan.only_copy import require_not_ahead
from ctl.core.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.node_names import Identity, matching
from ctl.sentinel.snapshot import SentinelSnapshot, address_of
from ctl.snapshot import Address, Member, parse_info
from ctl.text import count


@dataclass(frozen=True, slots=True)
class Removal:
    """A server or sentinel to remove. `answers`: its process is still running."""

    address: Address
    is_sentinel: bool
    answers: bool


class AlreadyMemberError(PlanError):
    """The server or sentinel to add has already joined."""


def plan_removal(snapshot: SentinelSnapshot, name: str, local: Sequence[Removal] = ()) -> Removal:
    """Plans removing a server or sentinel.

    `name` is an address or a port. `local` are the stopped local servers, which the sentinels may
    have forgotten. Raises PlanError if it is unknown or still needed.
    """
    leaver = _find(snapshot, name, local)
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
    strays = {each.address: each for each in snapshot.replicas if not _will_rejoin(snapshot, each)}
    if strays and leaver.address not in {*strays, *snapshot.silent}:
        raise _stray_error(snapshot, next(iter(strays.values())))
    return leaver


def _will_rejoin(snapshot: SentinelSnapshot, server: Member) -> bool:
    """Whether it was last seen following the primary. After a reset, sentinels find only those that do."""
    primary = snapshot.primary
    if server.reachable:
        return server.link_state == "up" or server.line.primary_id == primary.node_id
    return any(
        each.get("role-reported") == "slave"
        and Address(each["master-host"], int(each["master-port"])) == primary.address
        for view in snapshot.sentinels
        for each in view.replicas
        if address_of(each) == server.address
    )


def _stray_error(snapshot: SentinelSnapshot, stray: Member) -> PlanError:
    if stray.reachable:
        return PlanError(
            f"{stray.name} does not follow the primary, and the sentinels would forget it too",
            f"Wait until it does, or send it {_rejoin_command(snapshot)}.",
        )
    return NoAnswerError(
        f"{stray.name} does not answer; the sentinels would forget it too, and it may return as a primary",
        f"Start it, or remove it first: `ctl sentinel remove {stray.name}`.",
    )


def _rejoin_command(snapshot: SentinelSnapshot) -> str:
    primary = snapshot.primary.address
    assert primary is not None, "sentinels know where it is"
    return f"REPLICAOF {primary.host} {primary.port}"


def also_forgotten(snapshot: SentinelSnapshot, leaver: Removal) -> Iterator[str]:
    """Sentences about the other servers that the sentinels lose with this removal."""
    for each in (each for each in snapshot.replicas if each.address != leaver.address):
        if not _will_rejoin(snapshot, each):
            yield (
                f"The sentinels forget {each.name} too, and it may run as a second primary. "
                f"To have it rejoin, which replaces its data, send it {_rejoin_command(snapshot)}."
            )
        elif not each.reachable:
            yield (
                f"The sentinels forget {each.name} too, until it reconnects to the primary. "
                "After a failover, it needs a REPLICAOF for that."
            )


def _find(snapshot: SentinelSnapshot, name: str, local: Sequence[Removal]) -> Removal:
    known = [
        *(
            Removal(member.address, False, member.reachable)
            for member in snapshot.servers.members
            if member.address
        ),
        *(Removal(view.address, True, answers=True) for view in snapshot.sentinels),
        *(Removal(address, True, answers=False) for address in snapshot.silent),
    ]
    known += [each for each in local if each.address not in {other.address for other in known}]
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
