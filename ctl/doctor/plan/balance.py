"""Findings about one shard that has most of the commands, or most of the data.

Moving slots helps only if the load is spread over several, since a slot cannot be split.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ctl.core.plan.sizes import MIB, size
from ctl.doctor.plan.facts import Examination, number
from ctl.health.plan.findings.finding import Finding
from ctl.snapshot import Member

UNEVEN_RATIO = 3
"""A shard stands out with this many times the mean load of the others."""
COMMANDS_MIN_PER_S = 1000
DATA_MIN_BYTES = 64 * MIB
SLOT_SHARE = 0.5
"""A slot with more than this share of its shard's load is the cause."""


class Outlier(NamedTuple):
    """A primary with its load, and the mean load of the others."""

    primary: Member
    load: float
    usual: float


def busiest(examination: Examination) -> Outlier | None:
    rates = {m: examination.vitals_of(m).commands_per_s for m in examination.snapshot.slot_owners}
    return _outlier(rates, COMMANDS_MIN_PER_S)


def fullest(examination: Examination) -> Outlier | None:
    sizes = {m: number(m, "used_memory_dataset") for m in examination.snapshot.slot_owners}
    return _outlier(sizes, DATA_MIN_BYTES)


def _outlier(loads: Mapping[Member, float | None], minimum: float) -> Outlier | None:
    known = {member: load for member, load in loads.items() if load is not None}
    if len(known) < 2:
        return None
    primary = max(known, key=known.__getitem__)
    load = known.pop(primary)
    usual = sum(known.values()) / len(known)
    return Outlier(primary, load, usual) if load >= max(minimum, UNEVEN_RATIO * usual) else None


def _dominant_slot(loads: Mapping[int, float]) -> tuple[int, float] | None:
    """The slot that has most of the load, with its share."""
    total = sum(loads.values())
    return next(((slot, load / total) for slot, load in loads.items() if load > SLOT_SHARE * total), None)


def _indivisible(primary: Member, slot: int) -> str:
    unsharded = primary.view.unsharded if primary.view else ()
    return "A slot cannot be split, so neither rebalancing nor more shards help." + "".join(
        f" This one holds all of database {db}; only keys in database 0 are sharded."
        for db in unsharded
        if primary.slot_of(db, b"") == slot
    )


def uneven_load(examination: Examination) -> Iterator[Finding]:
    if (found := busiest(examination)) is None:
        return
    primary, rate, usual = found
    text = f"{primary.name} runs {rate:,.0f} commands a second, the other primaries {usual:,.0f} on average"
    if hot := _dominant_slot(examination.busy_slots):
        yield Finding(
            "warning",
            "hot-slot",
            f"{text}; slot {hot[0]} causes {hot[1]:.0%} of its load",
            _indivisible(primary, hot[0]),
            (primary.node_id,),
            "Find its keys with `ctl cluster hot-keys`. Give them different hash tags, cache them in "
            "clients, or read them from replicas.",
        )
        return
    if any(examination.busy_slots.values()):
        action = "ctl cluster rebalance --by ops"
    elif examination.busy_slots:
        action = (
            f"No slot had load. See what it runs: ctl cluster call --node {primary.name} INFO commandstats"
        )
    elif examination.directive(primary, "cluster-slot-stats-enabled") is not None:
        # Redis's `yes` may include memory, which it can count only from start-up.
        value = "cpu (or yes, if that is refused)" if primary.server.startswith("redis") else "yes"
        action = (
            f"ctl cluster set-config cluster-slot-stats-enabled {value}, then doctor again: it tells one hot "
            "slot from load that can be rebalanced."
        )
    else:
        action = (
            "Look for a hot key or hash tag. If there is none, move slots away: "
            f"ctl cluster reshard --from {primary.name} --to NODE --slots N"
        )
    why = "This shard limits the cluster's throughput while the others have capacity left."
    yield Finding("warning", "uneven-load", text, why, (primary.node_id,), action)


def uneven_memory(examination: Examination) -> Iterator[Finding]:
    if (found := fullest(examination)) is None:
        return
    primary, held, usual = found
    text = f"{primary.name} holds {size(held)} of data, the other primaries {size(usual)} on average"
    if big := _dominant_slot(examination.full_slots):
        yield Finding(
            "warning",
            "big-slot",
            f"{text}; slot {big[0]} has {big[1]:.0%} of it",
            _indivisible(primary, big[0]),
            (primary.node_id,),
            "Find its keys with `ctl cluster memory`. Give them different hash tags, or split a big one.",
        )
    else:
        yield Finding(
            "warning",
            "uneven-memory",
            text,
            "This shard fills up first, and takes the longest to save and to synchronise.",
            (primary.node_id,),
            "ctl cluster rebalance --by memory",
        )
