"""Which slots to move so that every primary carries its share, moving as few slots as possible.

Balancing by slots has an exact minimum. A node's share is its weight's part of all slots, rounded down, and
the leftover slots go to nodes that would otherwise have to give them away. Exactly the slots above each share
must then move, and no plan moves fewer.

When balancing by load (keys, memory, operations), slots differ and the minimum is a knapsack problem. The
plan repeatedly takes the node furthest above its share and the one furthest below, and moves the heaviest
slot that brings both closer. Moving heavy slots first keeps the count low. It stops when all nodes are within
the threshold, or when no slot is light enough to help.
"""

import math
from bisect import bisect_right
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass

from ctl.changes.plan.change import Move
from ctl.core.plan.steps import ArgumentError
from ctl.slots.plan.moves import moves_of, owners_of
from ctl.snapshot import ClusterSnapshot
from gossip.slots import SLOT_COUNT, SlotSet

THRESHOLD_PERCENT = 2.0


@dataclass(frozen=True, slots=True)
class WeightedPrimary:
    """A primary, its slots, and its relative weight. With weight 0 it gives all its slots away."""

    node: str
    slots: SlotSet
    weight: float


def shares_of(
    snapshot: ClusterSnapshot, weights: Mapping[str, float], *, use_empty: bool
) -> tuple[WeightedPrimary, ...]:
    """The primaries that take part: those with slots or a given weight above 0, and with `use_empty`
    all others except witnesses.

    `weights` are by node id. Raises PlanError if every weight is 0.
    """
    shares = tuple(
        WeightedPrimary(member.node_id, member.line.slots, weights.get(member.node_id, 1.0))
        for member in snapshot.primaries
        if member.healthy
        and (
            member.line.slots
            or (use_empty and member not in snapshot.witnesses)
            or weights.get(member.node_id, 0.0) > 0
        )
    )
    if not any(share.weight for share in shares):
        raise ArgumentError(
            "every weight is 0, so no node would have slots", "Give at least one node a weight above 0."
        )
    return shares


def targets(shares: Sequence[WeightedPrimary]) -> dict[str, int]:
    """Each node's target slot count; the total is unchanged. Leftover slots stay in place if possible."""
    total = sum(len(share.slots) for share in shares)
    weight = sum(share.weight for share in shares)
    exact = {share.node: total * share.weight / weight for share in shares}
    wanted = {node: math.floor(value + 1e-9) for node, value in exact.items()}
    odd = total - sum(wanted.values())
    rests = sorted(
        (share for share in shares if share.weight > 0 and exact[share.node] - wanted[share.node] > 1e-9),
        key=lambda share: (
            len(share.slots) <= wanted[share.node],
            wanted[share.node] - exact[share.node],
        ),
    )
    for share in rests[:odd]:
        wanted[share.node] += 1
    return wanted


def rebalance_slots(
    shares: Sequence[WeightedPrimary], *, threshold_percent: float = THRESHOLD_PERCENT
) -> dict[int, str]:
    """The new owner of each slot that moves; empty if all are within `threshold_percent` of their shares."""
    wanted = targets(shares)
    if not any(_off(len(s.slots), wanted[s.node], threshold_percent) for s in shares):
        return {}
    spare: list[int] = []
    for share in shares:
        over = len(share.slots) - wanted[share.node]
        if over > 0:
            spare += sorted(share.slots)[-over:]
    spare.sort()
    to: dict[int, str] = {}
    for share in shares:
        under = wanted[share.node] - len(share.slots)
        if under > 0:
            to.update(dict.fromkeys(spare[:under], share.node))
            spare = spare[under:]
    assert not spare, "what some have too much others have too little"
    return to


def _off(have: float, wanted: float, threshold_percent: float) -> bool:
    """Whether `have` differs from `wanted` by more than the threshold. If `wanted` is 0, any amount does."""
    return abs(have - wanted) * 100 > threshold_percent * wanted


def rebalance_load(
    shares: Sequence[WeightedPrimary],
    load: Mapping[int, float],
    *,
    threshold_percent: float = THRESHOLD_PERCENT,
    pinned: Container[int] = (),
) -> dict[int, str]:
    """Like `rebalance_slots`, but by each slot's `load`. Nodes of weight 0 give away even empty slots.

    The `pinned` slots count towards the load, but do not move.
    """
    weight = sum(share.weight for share in shares)
    total = sum(load.get(slot, 0.0) for share in shares for slot in share.slots)
    # How far each node is below its share; negative if it has too much.
    lacks = {
        share.node: total * share.weight / weight - sum(load.get(slot, 0.0) for slot in share.slots)
        for share in shares
    }
    takers = {share.node: total * share.weight / weight for share in shares if share.weight > 0}
    to: dict[int, str] = {}

    def move(slot: int, size: float, giver: str) -> None:
        taker = max(takers, key=lambda node: lacks[node])
        lacks[giver] += size
        lacks[taker] -= size
        to[slot] = taker

    ranked = {
        share.node: sorted((load.get(slot, 0.0), slot) for slot in share.slots if slot not in pinned)
        for share in shares
    }
    for share in shares:
        if share.weight == 0:
            for size, slot in reversed(ranked[share.node]):
                move(slot, size, share.node)
    while any(_off(wanted - lacks[node], wanted, threshold_percent) for node, wanted in takers.items()):
        giver = min(takers, key=lambda node: lacks[node])
        capacity = min(-lacks[giver], max(lacks[node] for node in takers))
        index = bisect_right(ranked[giver], (capacity, SLOT_COUNT)) - 1
        if index < 0 or not ranked[giver][index][0]:
            break
        size, slot = ranked[giver].pop(index)
        move(slot, size, giver)
    return to


def imbalance_after(
    shares: Sequence[WeightedPrimary],
    load: Mapping[int, float],
    moves: Sequence[Move],
    threshold_percent: float,
) -> int | None:
    """If the moves leave a node off its share, the heaviest slot of the node that is furthest above."""
    slots = {share.node: share.slots for share in shares}
    for move in moves:
        slots[move.source] -= move.slots
        slots[move.target] |= move.slots
    loads = {node: sum(load.get(slot, 0.0) for slot in owned) for node, owned in slots.items()}
    unit = sum(loads.values()) / sum(share.weight for share in shares)
    wanted = {share.node: unit * share.weight for share in shares}
    if not any(_off(loads[node], wanted[node], threshold_percent) for node in loads):
        return None
    fullest = max(loads, key=lambda node: loads[node] - wanted[node])
    return max(slots[fullest], key=lambda slot: load.get(slot, 0.0), default=None)


def plan_rebalance(
    snapshot: ClusterSnapshot,
    shares: Sequence[WeightedPrimary],
    load: Mapping[int, float] | None,
    *,
    threshold_percent: float,
) -> tuple[Move, ...]:
    """The moves; `load` is None for a rebalance by number of slots."""
    if load is None:
        to = rebalance_slots(shares, threshold_percent=threshold_percent)
    else:
        to = rebalance_load(shares, load, threshold_percent=threshold_percent)
    return moves_of(owners_of(snapshot), to)
