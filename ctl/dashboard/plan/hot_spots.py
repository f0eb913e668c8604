"""Where the load of a cluster is: its busiest or fullest slots, its costliest keys, its slow commands."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from ctl.doctor.plan.facts import Examination, SlowCommand
from ctl.snapshot import Member
from gossip.slots import slot_in

LISTED = 10
SLOW_LISTED = 50
CPU = "cpu-usec"
SlotLoads = Mapping[int, Mapping[str, int]]


@dataclass(frozen=True, slots=True)
class BusySlot:
    """`cpu_percent` is the share of a core used by the slot's commands; None if the node does not count."""

    slot: int
    node_id: str
    keys: int
    cpu_percent: float | None


@dataclass(frozen=True, slots=True)
class CostlyKey:
    """A tracked key's cost: its share of a core, and the bytes of its requests and replies. A figure is None
    if the node did not report it because other keys cost more. `db` is the unsharded database that has the
    key, 0 for a sharded one, and None if that is not known.
    """

    node_id: str
    name: bytes
    cpu_percent: float | None
    bytes_per_s: float | None
    db: int | None = 0

    @property
    def slot(self) -> int | None:
        return None if self.db is None else slot_in(self.db, self.name, has_unsharded=True)


def costliest(
    tracked: Mapping[str, Iterable[CostlyKey]], most: int, *, by_traffic: bool = False
) -> tuple[CostlyKey, ...]:
    """The keys, across all nodes, with the most CPU time or the most traffic."""
    keys = [key for found in tracked.values() for key in found]

    def rank(key: CostlyKey) -> tuple[float, float, bytes]:
        costs = (-(key.cpu_percent or 0), -(key.bytes_per_s or 0))
        return (*(reversed(costs) if by_traffic else costs), key.name)

    return tuple(sorted(keys, key=rank)[:most])


def busiest_slots(
    examination: Examination, before: SlotLoads, now: SlotLoads, elapsed_s: float
) -> tuple[BusySlot, ...]:
    """Ranks slots by CPU time between the two samples if it is counted, else by keys. Omits unused slots."""
    found = []
    for member in examination.snapshot.primaries:
        keys = examination.inspection.facts_of(member).slot_keys or {}
        for slot in member.line.slots:
            used = now.get(slot, {}).get(CPU)
            earlier = before.get(slot, {}).get(CPU)
            known = used is not None and earlier is not None and used >= earlier and elapsed_s > 0
            percent = ((used or 0) - (earlier or 0)) / elapsed_s / 1e4 if known else None
            if percent or keys.get(slot):
                found.append(BusySlot(slot, member.node_id, keys.get(slot, 0), percent))
    found.sort(key=lambda each: (-(each.cpu_percent or 0), -each.keys, each.slot))
    return tuple(found[:LISTED])


def slow_log(examination: Examination) -> list[tuple[Member, SlowCommand]]:
    """The latest entries of the slow logs of all nodes, newest first."""
    found = [
        (member, entry)
        for member in examination.answering()
        for entry in examination.vitals_of(member).slow or ()
    ]
    return sorted(found, key=lambda each: each[1].age_s)[:SLOW_LISTED]
