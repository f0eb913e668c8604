"""Where the load and the memory of a cluster are: its busiest or fullest slots, big keys, hot keys."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from ctl.plan.doctor_facts import Examination, SampledKey
from gossip.slots import key_slot

LISTED = 10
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
class NotableKey:
    node_id: str
    key: SampledKey
    slot: int


@dataclass(frozen=True, slots=True)
class CostlyKey:
    """A tracked key's cost: its share of a core, and the bytes of its requests and replies. A figure is None
    if the node did not report it because other keys cost more.
    """

    node_id: str
    name: bytes
    cpu_percent: float | None
    bytes_per_s: float | None

    @property
    def slot(self) -> int:
        return key_slot(self.name)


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


def big_keys(examination: Examination) -> tuple[NotableKey, ...]:
    """The largest of the sampled keys, largest first."""
    sized = [each for each in _keys(examination) if each.key.size_bytes is not None]
    return tuple(sorted(sized, key=lambda each: -(each.key.size_bytes or 0))[:LISTED])


def hot_keys(examination: Examination) -> tuple[NotableKey, ...]:
    """The most used of the sampled keys, in order; empty unless the nodes use an LFU policy."""
    used = [each for each in _keys(examination) if each.key.frequency]
    return tuple(sorted(used, key=lambda each: -(each.key.frequency or 0))[:LISTED])


def _keys(examination: Examination) -> list[NotableKey]:
    return [
        NotableKey(node_id, key, key_slot(key.name))
        for node_id, vitals in examination.vitals.items()
        for key in vitals.keys or ()
    ]
