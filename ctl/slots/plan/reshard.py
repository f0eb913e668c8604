"""Which slots a reshard moves: a given number, taken from the sources in proportion, or the named slots."""

from collections.abc import Sequence

from ctl import text
from ctl.changes.plan.change import Move
from ctl.core.plan.steps import ArgumentError, PlanError
from ctl.roles.plan.failover import find_one
from ctl.slots.plan.moves import moves_of, owners_of, primary_named, require_stable_slots, taken_from_end
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import slots_named
from gossip.slots import SLOT_COUNT, SlotSet

ALL = "all"


def plan_reshard(
    snapshot: ClusterSnapshot, sources: Sequence[str], target: str, count: int | None, slots: SlotSet | None
) -> tuple[Move, ...]:
    """Moves to `target` either `count` slots from `sources` (names, or `all`), or the given `slots`.

    With `slots`, `sources` may be empty and defaults to their owners. Slots that `target` already has stay.
    Raises PlanError if the request is not possible.
    """
    require_stable_slots(snapshot)
    to = primary_named(snapshot, target, "take")
    givers = _givers(snapshot, sources, to)
    if slots is not None:
        return _named(snapshot, givers, to, slots)
    assert count is not None, "either a number of slots or the slots"
    available = sum(len(giver.line.slots) for giver in givers)
    if not 0 < count <= SLOT_COUNT:
        why = "slots cannot be moved" if count > 0 else "is not a number of slots"
        raise ArgumentError(f"{count} {why}", f"There are {SLOT_COUNT} slots in all.")
    if count > available:
        raise PlanError(f"{text.count(count, 'slot')} cannot be moved: the sources own {available}")
    shares = proportional([len(giver.line.slots) for giver in givers], count)
    return tuple(
        Move(giver.node_id, to.node_id, taken_from_end(giver.line.slots, share))
        for giver, share in zip(givers, shares, strict=True)
        if share
    )


def _givers(snapshot: ClusterSnapshot, names: Sequence[str], to: Member) -> list[Member]:
    """The source nodes. Each must own slots and be named only once."""
    if list(names) == [ALL]:
        return [m for m in snapshot.primaries if m.line.slots and m.node_id != to.node_id]
    givers: list[Member] = []
    for name in names:
        giver = primary_named(snapshot, name, "give")
        if giver.node_id == to.node_id:
            raise ArgumentError(f"{giver.name} is named as a source and as the target")
        if giver.node_id in {each.node_id for each in givers}:
            raise ArgumentError(f"{giver.name} is named twice as a source")
        if not giver.line.slots:
            raise PlanError(f"{giver.name} owns no slots", "`ctl cluster status` shows which nodes do.")
        givers.append(giver)
    return givers


def _named(
    snapshot: ClusterSnapshot, givers: Sequence[Member], to: Member, slots: SlotSet
) -> tuple[Move, ...]:
    owners = owners_of(snapshot)
    if unowned := slots - SlotSet(owners):
        raise PlanError(f"{slots_named(unowned, 'has')} no owner", "`ctl cluster fix` gives them one.")
    if givers:
        theirs = SlotSet(slot for giver in givers for slot in giver.line.slots)
        if strange := slots - theirs - to.line.slots:
            owner = find_one(snapshot, owners[next(iter(strange))])
            raise PlanError(
                f"{slots_named(strange, 'does')} not belong to the given sources: {owner.name} owns them"
            )
    return moves_of(owners, dict.fromkeys(slots, to.node_id))


def proportional(sizes: Sequence[int], count: int) -> list[int]:
    """Splits `count` in proportion to `sizes`, by largest remainder; no share exceeds its size."""
    total = sum(sizes)
    assert 0 <= count <= total, (count, total)
    shares = [size * count // total for size in sizes]
    rests = sorted(range(len(sizes)), key=lambda i: (-(sizes[i] * count % total), i))
    for index in rests[: count - sum(shares)]:
        shares[index] += 1
    return shares
