"""Durable mode, in which replicas confirm each write: its directives, and its effect on plans.

A write needs at least a majority of the shard's nodes, the primary included. Files are synced
before the reply is sent, in case all nodes of a shard lose power. See docs/durability.md.
"""

import statistics
from collections.abc import Collection, Iterator, Mapping, Sequence

from ctl.changes.plan.change import Leave, Move, Restart, Step
from ctl.core.plan.steps import PlanError
from ctl.roles.plan.modes import CACHE
from ctl.snapshot import ClusterSnapshot, Member, NodeView
from ctl.text import count, listed

CONFIRMED = "min-replicas-to-acknowledge"
CONNECTED = "min-replicas-to-write"
POLICY = "min-replicas-policy"
DIRECTIVES = (CACHE, "appendonly", "appendfsync", POLICY, CONFIRMED)
GRACE_S = 30
"""How long a primary pauses writes for the restart of a replica."""


def inherited_directives(members: Collection[Mapping[str, str]], own: Mapping[str, str]) -> dict[str, str]:
    """What a joining node with the settings `own` must change, to be in the mode of these members."""
    durable = [each for each in members if each.get(CONFIRMED, "0") != "0" or each.get(CACHE) == "no"]
    if not members or CONFIRMED not in own or not (durable or own.get(CACHE) == "no"):
        return {}
    defaults = {CACHE: "yes", CONFIRMED: "0"}  # for servers without them
    common = {
        name: statistics.mode(each.get(name, defaults.get(name, "")) for each in durable or members)
        for name in DIRECTIVES
        if name in own
    }
    if own.get(CACHE) != common.get(CACHE):  # the node would change those that are not named
        return {name: value for name, value in common.items() if value}
    strictest = {"appendonly": "yes", "appendfsync": "always"}
    return {
        name: value
        for name, value in common.items()
        if value and own.get(name) not in (value, strictest.get(name))
    }


def confirmation(member: Member) -> str | None:
    """A primary's state: `ok`, `waiting`, `refusing` or `degraded`; None if replies wait for no replica."""
    return member.view.info.get("confirmation_state") if member.view is not None else None


def is_durable(snapshot: ClusterSnapshot) -> bool:
    """Whether every primary with slots currently has its writes confirmed."""
    states = (None, "ok") if snapshot.mode == "durable" else ("ok",)  # below three nodes: the own file
    return all(confirmation(member) in states for member in snapshot.primaries if member.line.slots)


def needs_replicas(member: Member) -> bool:
    """Whether this primary's writes depend on its replicas."""
    return bool(confirmation(member) or (member.view and "min_slaves_good_slaves" in member.view.info))


def has_grace_period(member: Member) -> bool:
    """Whether it can pause writes while it lacks replicas. Redis and Valkey refuse them."""
    return member.view is not None and "grace_period_active" in member.view.info


def required_by(settings: Mapping[str, str], primary: Member | None = None) -> int:
    """The number of replicas below which a primary with these directives accepts no writes."""
    may_be_alone = primary and primary.view and primary.view.minimum_copies == 1
    confirmed = 0 if may_be_alone or settings.get(POLICY) == "degrade" else int(settings.get(CONFIRMED, 0))
    return max(confirmed, int(settings.get(CONNECTED, 0)))


def _linked(snapshot: ClusterSnapshot, primary: str) -> set[str]:
    return {each.node_id for each in snapshot.replicas_of(primary) if each.link_state == "up"}


def awaits_first_ack(view: NodeView, linked: int) -> str | None:
    """A message if this node is short of replicas, and not all its `linked` ones acknowledge writes yet."""
    if view.info.get("confirmation_state", "ok") == "ok" or int(view.info["confirming_replicas"]) >= linked:
        return None
    return f"the replicas of {view.address} do not acknowledge writes yet"


def unacknowledged(snapshot: ClusterSnapshot, view: NodeView) -> str | None:
    """A message while the replicas that are linked to this primary in `snapshot` do not all count yet."""
    if "confirmation_state" not in view.info:
        return None
    linked = _linked(snapshot, view.myself.node_id)
    return awaits_first_ack(view, len(linked)) or unrecorded_replica(snapshot, view)


def unrecorded_replica(snapshot: ClusterSnapshot, view: NodeView) -> str | None:
    """A message about a linked replica that this primary's record does not vouch for yet, but soon will."""
    for replica in snapshot.replicas_of(view.myself.node_id) if view.is_in_sync else ():
        if (
            replica.link_state == "up"
            and replica.view
            and replica.view.record_state
            and not replica.view.is_in_sync
            and replica.node_id not in view.slow_replica_ids
        ):
            return f"{replica.name} is not in sync yet"
    return None


def single_failure_note(snapshot: ClusterSnapshot) -> str:
    """Sentences about the durable shards in which one failed node stops writes; empty if there are none."""

    def is_fragile(primary: Member) -> bool:
        if primary.view is None or not primary.view.wants_record:
            return False
        minimum = primary.view.minimum_copies or (2 if confirmation(primary) else 1)
        return 0 < len(snapshot.replicas_of(primary.node_id)) < minimum

    fragile = [each.name for each in snapshot.slot_owners if is_fragile(each)]
    return _fragility(snapshot, fragile, has_voters=bool(snapshot.named_voters)) if fragile else ""


def setting_risks(
    snapshot: ClusterSnapshot, settings: Mapping[str, str], *, has_voters: bool
) -> Iterator[str]:
    """Sentences about the shards that have too few replicas for these directives, or none to spare."""
    needed, policy = settings.get(CONFIRMED, ""), settings.get(POLICY, "").lower()
    if not needed.isdecimal() or not int(needed) or policy == "degrade":
        return
    may_shrink = policy == "shrink" and has_voters
    spare = {each: len(snapshot.replicas_of(each.node_id)) - int(needed) for each in snapshot.slot_owners}
    if short := [
        each.name
        for each, number in spare.items()
        if number < 0 and not (may_shrink and each.view and each.view.minimum_copies)
    ]:
        yield f"{listed(short, 'has')} too few replicas for that, and will refuse all writes."
    if not may_shrink and (fragile := [each.name for each, number in spare.items() if not number]):
        yield _fragility(snapshot, fragile, has_voters=has_voters)


def _fragility(snapshot: ClusterSnapshot, fragile: Sequence[str], *, has_voters: bool) -> str:
    which = "A shard" if len(fragile) == len(snapshot.slot_owners) else f"The shard of {listed(fragile)}"
    remedy = "add a replica to it"
    if has_voters:
        remedy += f", or let a survivor write alone: `ctl cluster set-config {POLICY} shrink`"
    return f"{which} refuses writes while any of its nodes is down. To keep writing, {remedy}."


def require_writable_targets(
    snapshot: ClusterSnapshot, moves: Sequence[Move], required: Mapping[str, int]
) -> None:
    """Raises PlanError if slots would move to a primary with fewer replicas than `required` (by id)."""
    for target in filter(None, (snapshot.member(move.target) for move in moves)):
        needed, has = required.get(target.node_id, 0), len(_linked(snapshot, target.node_id))
        if has < needed:
            raise PlanError(
                f"{target.name} cannot take slots: its writes need {count(needed, 'replica')}, "
                f"and it has {has}",
                f"Bring its replicas back, or add one: `ctl cluster add-node --replica-of {target.name}`.",
            )


def write_risks(
    snapshot: ClusterSnapshot, steps: Sequence[Step], required: Mapping[str, int]
) -> Iterator[str]:
    """Sentences about the shards that `steps` leave with fewer replicas than `required` (by primary)."""
    yield from restart_risks(snapshot, {step.node for step in steps if isinstance(step, Restart)}, required)
    leaving = {step.node for step in steps if isinstance(step, Leave)}
    for primary in snapshot.primaries:
        linked = _linked(snapshot, primary.node_id)
        is_short = len(linked - leaving) < required.get(primary.node_id, 0)
        if primary.line.slots and linked & leaving and is_short:
            yield f"{primary.name} will refuse all writes (NOREPLICAS) until it gets another replica."


def restart_risks(
    snapshot: ClusterSnapshot, nodes: Collection[str], required: Mapping[str, int]
) -> Iterator[str]:
    """Like `write_risks`, for restarting `nodes` one at a time."""
    pausing: list[str] = []
    refusing: list[str] = []
    for primary in snapshot.primaries:
        linked = _linked(snapshot, primary.node_id)
        is_restarted = primary.node_id in nodes or not linked.isdisjoint(nodes)
        if primary.line.slots and is_restarted and 0 < len(linked) <= required.get(primary.node_id, 0):
            (pausing if has_grace_period(primary) else refusing).append(primary.name)
    if pausing:
        yield (
            f"{listed(pausing, 'has')} no spare replica: writes wait while a node of the shard restarts, "
            f"and are refused if that takes more than {GRACE_S} s."
        )
    if refusing:
        yield (
            f"{listed(refusing, 'has')} no spare replica, and the running version cannot pause writes: "
            "they are refused (NOREPLICAS) while a node of the shard restarts."
        )
