"""Shared by all plans that move slots: valid sources and targets, preconditions, and risks."""

from collections.abc import Iterable, Mapping

from ctl.changes.plan.change import Move
from ctl.changes.plan.only_copy import may_have_data_file
from ctl.core.plan.steps import ArgumentError, NoAnswerError, PlanError
from ctl.roles.plan.failover import find_one
from ctl.slots.plan.unsharded import moving_databases
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed, slots_named
from gossip.slots import SlotSet

CRASH = (
    "A target without a replica or an AOF loses the moved keys if it crashes during the move, "
    "unless you import the source's last snapshot in time."
)
HAND_OVER = "Writes pause once for each group of slots, at the hand-over."
REDIRECTIONS = (
    "Clients are redirected with ASK for keys that have moved; "
    "commands with several keys of such a slot may get TRYAGAIN."
)


def require_stable_slots(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError unless slots can move safely: none is open or disputed, and all owners are healthy."""
    opened = [member for member in snapshot.members if member.line.migrating or member.line.importing]
    if opened:
        slots = SlotSet(slot for m in opened for slot in (*m.line.migrating, *m.line.importing))
        raise PlanError(
            f"{slots_named(slots, 'is')} open at {', '.join(m.name for m in opened)}: a move was started "
            "but not finished",
            "`ctl cluster resume` finishes it, `rollback` undoes it, `fix` repairs what neither can.",
        )
    for member in snapshot.primaries:
        if member.line.slots and not member.healthy:
            raise NoAnswerError(
                f"{member.name} owns slots and does not answer: {member.reason or 'it is marked as failed'}",
                "Bring it back or promote its replica first.",
            )
    for view in snapshot.views:
        if view.owners() != snapshot.views[0].owners():
            raise PlanError(
                f"{view.address} and {snapshot.views[0].address} disagree on the slot map",
                "Normal just after a change: try again. If it persists, see `ctl cluster check`.",
            )


def primary_named(snapshot: ClusterSnapshot, name: str, purpose: str) -> Member:
    """The primary that `name` refers to. Raises PlanError if it is unknown, a replica, or unreachable."""
    member = find_one(snapshot, name)
    if not member.is_primary:
        primary = snapshot.member(member.line.primary_id or "")
        raise PlanError(
            f"{member.name} is a replica and cannot {purpose} slots",
            f"Its primary is {primary.name}." if primary else "",
        )
    if not member.healthy:
        raise NoAnswerError(f"{member.name} does not answer: {member.reason or 'it is marked as failed'}")
    return member


def moves_of(owners: Mapping[int, str], to: Mapping[int, str]) -> tuple[Move, ...]:
    """One Move per source and target, from the current `owners` and the new ones; ordered by first slot."""
    pairs: dict[tuple[str, str], list[int]] = {}
    for slot in sorted(to):
        if owners[slot] != to[slot]:
            pairs.setdefault((owners[slot], to[slot]), []).append(slot)
    return tuple(Move(source, target, SlotSet(slots)) for (source, target), slots in pairs.items())


def owners_of(snapshot: ClusterSnapshot) -> dict[int, str]:
    """The id of the owner by slot."""
    return {slot: member.node_id for member in snapshot.primaries for slot in member.line.slots}


def parse_slots(text: str) -> SlotSet:
    """Parses `0-99,200`. Raises a PlanError that says what is wrong."""
    ranges = []
    for item in filter(None, (part.strip() for part in text.split(","))):
        first, dash, last = item.partition("-")
        try:
            pair = (int(first), int(last if dash else first))
            ranges.append(pair)
            SlotSet.from_ranges([pair])
        except ValueError:
            raise ArgumentError(
                f"{item!r} is not a slot or range of slots", "Slots are 0 to 16383, as in: --slot 0-99,200"
            ) from None
    if not ranges:
        raise ArgumentError("--slot names no slot", "As in: --slot 0-99,200")
    slots = SlotSet.from_ranges(ranges)
    if len(slots) < sum(last - first + 1 for first, last in ranges):
        raise ArgumentError(f"--slot {text} names a slot twice")
    return slots


def taken_from_end(slots: SlotSet, count: int) -> SlotSet:
    """The `count` highest slots, so that the remaining ones stay contiguous."""
    return SlotSet(sorted(slots)[len(slots) - count :])


def risks_of(snapshot: ClusterSnapshot, moves: Iterable[Move], *, atomic: bool) -> tuple[str, ...]:
    """Sentences about what clients may notice, or what may go wrong, while `moves` run."""
    moves = list(moves)
    if not moves:
        return ()
    risks = [HAND_OVER if atomic else REDIRECTIONS, *moving_databases(snapshot, moves)]
    targets = dict.fromkeys(move.target for move in moves)
    if bare := [m for m in map(snapshot.member, targets) if m and not _replicated(snapshot, m)]:
        names = listed([member.name for member in bare], "has")
        outcome = "unavailable" if snapshot.mode == "durable" else "lost"
        risks.append(f"{names} no replica: slots moved there are {outcome} in a failure.")
    sources = {move.source for move in moves}
    is_saved = any(may_have_data_file(v.info) for v in snapshot.views if v.myself.node_id in sources)
    if is_saved and any(member.view and member.view.info.get("aof_enabled") == "0" for member in bare):
        risks.append(CRASH)
    return tuple(risks)


def _replicated(snapshot: ClusterSnapshot, member: Member) -> bool:
    return any(replica.healthy for replica in snapshot.replicas_of(member.node_id))
