"""Where the load of a cluster is: its busiest or fullest slots, and its slow commands."""

from collections.abc import Mapping
from dataclasses import dataclass

from ctl.doctor.plan.facts import Examination, SlowCommand
from ctl.snapshot import Member

LISTED = 10
SLOW_LISTED = 50
CPU = "cpu-usec"
SlotLoads = Mapping[int, Mapping[str, int]]


@dataclass(frozen=True, slots=True)
class BusySlot:
    """A slot and its load.

    `cpu_percent` is the share of a core used by the slot's commands; None if the node does not count.
    """

    slot: int
    node_id: str
    keys: int
    cpu_percent: float | None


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
