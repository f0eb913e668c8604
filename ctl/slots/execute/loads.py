"""The load of every slot, for a rebalance: from the nodes' statistics, or counted."""

from typing import Literal

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.key_counts import Loads, count_keys, slot_stats
from ctl.errors import CtlError, UnreachableError
from ctl.slots.execute.estimate import mean_key_bytes
from ctl.snapshot import Address, ClusterSnapshot, Member
from gossip.slots import SlotSet
from node.resp.client import LinkError

Measure = Literal["keys", "memory", "ops"]
# The first metric that a node reports is used. CPU time stands in for operations if those are not counted.
METRICS: dict[Measure, tuple[str, ...]] = {
    "keys": ("key-count",),
    "memory": ("memory-bytes",),
    "ops": ("ops", "cpu-usec"),
}


async def loads_of(
    fleet: Fleet, snapshot: ClusterSnapshot, measure: Measure, *, only: Member | None = None
) -> dict[int, float]:
    """The load by slot. Raises UnreachableError, or CtlError if a load is neither reported nor countable.

    If a node does not report memory, a slot's memory is its key count times the mean size of sampled keys.
    With `only`, just that primary is asked.
    """
    loads: dict[int, float] = {}
    reporters: dict[str, str] = {}
    for member in [only] if only else snapshot.primaries:
        if member.view is None or not member.line.slots:
            continue
        try:
            stats = await slot_stats(fleet, member.view.address, member.line.slots)
            name = _metric(stats, measure)
            if stats is not None and name is not None:
                loads.update({slot: float(values[name]) for slot, values in stats.items()})
                reporters.setdefault(name, member.name)
            elif measure == "ops":
                raise CtlError(
                    f"{member.name} does not count operations by slot",
                    "It has no CLUSTER SLOT-STATS, or cluster-slot-stats-enabled is no. Use --by keys.",
                )
            else:
                loads.update(await _counted(fleet, member.view.address, member.line.slots, measure))
        except LinkError as error:
            raise UnreachableError(str(error)) from error
    if len(reporters) > 1:
        raise CtlError(
            f"nodes use different metrics ({', '.join(f'{who}: {what}' for what, who in reporters.items())})",
            "Use --by keys.",
        )
    return loads


def _metric(stats: Loads | None, measure: Measure) -> str | None:
    """The name of a metric for `measure` that every slot in `stats` has, or None."""
    if not stats:
        return None
    return next((name for name in METRICS[measure] if all(name in each for each in stats.values())), None)


async def _counted(fleet: Fleet, address: Address, slots: SlotSet, measure: Measure) -> dict[int, float]:
    counts = await count_keys(fleet, address, slots)
    size = 1.0
    if measure == "memory":
        size = await mean_key_bytes(fleet, address, [slot for slot, count in counts.items() if count]) or 1.0
    return {slot: count * size for slot, count in counts.items()}
