"""Slots: whether each has one owner, all nodes agree on it, and keys are where they belong."""

from collections import Counter
from collections.abc import Iterator

from ctl.core.plan.proxy import undecided_parts
from ctl.health.plan.findings.finding import FIX, Finding, count, names
from ctl.inspection import Inspection
from ctl.roles.plan.records import promotion_advice, stranded_replica
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import shortened, slots_named
from gossip.slots import SLOT_COUNT, SlotSet

GRANTED = "failover-granted"
UNDECIDED_MS = 1000  # a slow disk leaves transactions undecided for a moment
AWAIT_HANDOVER = "It ends once both shards reach each other and the voters. Start any nodes that are down."


def lone_node_advice(snapshot: ClusterSnapshot) -> str:
    """Returns "" unless the only node has no slots. With them, it would serve its old cluster's clients."""
    if len(snapshot.members) != 1 or snapshot.covered:
        return ""
    return (
        "This node is in no cluster. If it has lost its files, name another node with --addr: "
        "assigning slots here would start a second cluster."
    )


def uncovered_slots(inspection: Inspection) -> Iterator[Finding]:
    if missing := inspection.snapshot.uncovered:
        counted = (inspection.facts_of(member).slot_keys or {} for member in inspection.snapshot.primaries)
        keys = sum(number for by_slot in counted for slot, number in by_slot.items() if slot in missing)
        have = "has" if len(missing) == 1 else "have"
        replica = stranded_replica(inspection.snapshot)
        advice = promotion_advice(replica) if replica else lone_node_advice(inspection.snapshot)
        yield Finding(
            "error",
            "uncovered-slots",
            f"{len(missing)} of {SLOT_COUNT} slots {have} no owner: {shortened(missing)}",
            "Commands on their keys are refused; with cluster-require-full-coverage, commands on all keys "
            "are." + (f" Nodes still hold {count(keys, 'key')} in them." if keys else ""),
            action=advice or f"{FIX} --cover-uncovered",
            slots=missing,
        )


def disputed_slots(inspection: Inspection) -> Iterator[Finding]:
    """Slots that two nodes claim for themselves."""
    by_claim: dict[tuple[str, ...], list[int]] = {}
    for slot in inspection.contested - inspection.undecided:
        answering = [member for member in inspection.owners[slot] if member.reachable]
        if len(answering) > 1:
            by_claim.setdefault(tuple(member.node_id for member in answering), []).append(slot)
    for ids, slots in by_claim.items():
        members = [member for member in inspection.snapshot.members if member.node_id in ids]
        yield Finding(
            "error",
            "disputed-slots",
            f"{names(members)} each claim {count(len(slots), 'slot')}: {shortened(SlotSet(slots))}",
            "Both accept writes. When they make contact, the higher epoch wins. The loser's keys in these"
            " slots become unreachable, and redis-server and valkey-server delete them.",
            ids,
            FIX,
            SlotSet(slots),
        )


def map_disagreement(inspection: Inspection) -> Iterator[Finding]:
    """Compares each node's slot map with the one that most nodes have."""
    snapshot = inspection.snapshot
    maps = {view.address: frozenset(view.owners().items()) for view in snapshot.views}
    if len(set(maps.values())) < 2:
        return
    common, _ = Counter(maps.values()).most_common(1)[0]
    for view in snapshot.views:
        if maps[view.address] != common:
            slots = differing(dict(common), view.owners())
            yield Finding(
                "error",
                "map-disagreement",
                f"{view.address} disagrees with most nodes on who owns {slots_named(slots)}",
                "It sends clients to the wrong node. Normal for a few seconds after a change; if it persists,"
                " its bus links do not work or the owner's epoch is too small.",
                (view.myself.node_id,),
                FIX,
                slots,
            )


def differing(one: dict[str, SlotSet], other: dict[str, SlotSet]) -> SlotSet:
    """Slots that two maps give to different owners."""
    slots = SlotSet()
    for node_id in one.keys() | other.keys():
        a, b = one.get(node_id, SlotSet()), other.get(node_id, SlotSet())
        slots |= (a | b) - (a & b)
    return slots


def epochs(inspection: Inspection) -> Iterator[Finding]:
    for members in colliding(inspection):
        yield Finding(
            "warning",
            "epoch-collision",
            f"{names(members)} share config epoch {members[0].line.config_epoch}",
            "Neither claim to a slot would win. Nodes that can reach each other settle it within seconds.",
            tuple(member.node_id for member in members),
            FIX,
        )


def colliding(inspection: Inspection) -> list[list[Member]]:
    """Groups of primaries with slots that share a config epoch."""
    by_epoch: dict[int, list[Member]] = {}
    for member in inspection.snapshot.slot_owners:
        by_epoch.setdefault(member.line.config_epoch, []).append(member)
    return [members for members in by_epoch.values() if len(members) > 1]


def open_slots(inspection: Inspection) -> Iterator[Finding]:
    """Reports open slots by source and target, even if only one of the two has them open."""
    ways: dict[tuple[str, str], tuple[set[int], set[int]]] = {}
    for member in inspection.snapshot.members:
        for slot, other in member.line.migrating.items():
            ways.setdefault((member.node_id, other), (set(), set()))[0].add(slot)
        for slot, other in member.line.importing.items():
            ways.setdefault((other, member.node_id), (set(), set()))[1].add(slot)
    for (source_id, target_id), (leaving, coming) in ways.items():
        source, target = inspection.snapshot.member(source_id), inspection.snapshot.member(target_id)
        for slots, how in (
            (leaving & coming, "open at both ends"),
            (leaving - coming, "migrating, but the target is not importing"),
            (coming - leaving, "importing, but the source is not migrating"),
        ):
            if slots:
                yield _open(inspection, source, target, (source_id, target_id), SlotSet(slots), how)


def _open(
    inspection: Inspection,
    source: Member | None,
    target: Member | None,
    ids: tuple[str, str],
    slots: SlotSet,
    how: str,
) -> Finding:
    ends = [
        member.name if member else node_id[:8] for member, node_id in zip((source, target), ids, strict=True)
    ]
    held = [
        f"{member.name} holds {count(keys, 'key')}"
        for member in (source, target)
        if member and (keys := sum(inspection.facts_of(member).keys_of(slot) for slot in slots))
    ]
    return Finding(
        "warning",
        "open-slots",
        f"{count(len(slots), 'slot')} from {ends[0]} to {ends[1]} {how}: {shortened(slots)}"
        + (f"; {', '.join(held)}" if held else ""),
        "A slot move is in progress, or was interrupted. Until it ends, commands with several keys may get"
        " TRYAGAIN, and every miss costs a redirection.",
        ids,
        f"If no move is in progress: {FIX}",
        slots,
    )


def undecided_handovers(inspection: Inspection) -> Iterator[Finding]:
    if slots := inspection.undecided:
        members = [each for each in inspection.snapshot.members if each.view and each.view.undecided_slots]
        yield Finding(
            "warning",
            "undecided-handover",
            f"the handover of {slots_named(slots)} is undecided on {names(members)}",
            "Requests for these slots wait, and so do KEYS, SCAN, DBSIZE and flushes. Normal for a moment.",
            tuple(member.node_id for member in members),
            AWAIT_HANDOVER,
            slots,
        )


def undecided_transactions(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    for member in snapshot.primaries:
        if parts := [each for each in undecided_parts(member) if each.age_ms >= UNDECIDED_MS]:
            slots = SlotSet(slot for each in parts for slot in each.slots)
            node_ids = {node_id for each in parts for node_id in each.awaited}
            awaited = [each for each in snapshot.primaries if each.node_id in node_ids]
            yield Finding(
                "warning",
                "undecided-transaction",
                f"{member.name} has {count(len(parts), 'undecided transaction')} in {slots_named(slots)}:"
                f" {', '.join(each.name for each in parts)}",
                f"Requests for these slots wait until {names(awaited) or 'another shard'} tells the outcome.",
                (member.node_id,),
                "Start the nodes that are down, and end any pause of writes.",
                slots,
            )


def foreign_keys(inspection: Inspection) -> Iterator[Finding]:
    """Keys in a slot that another node owns, with no open move to explain them."""
    why = "Clients cannot reach them here. They take memory, and may be older or newer than the owner's."
    for member in inspection.snapshot.primaries:
        if hidden := inspection.facts_of(member).hidden_keys:
            text = f"{member.name} hides {count(hidden, 'key')} in slots that it does not own"
            yield Finding("warning", "foreign-keys", text, why, (member.node_id,), FIX)
    for member, by_slot in strays(inspection).items():
        slots = SlotSet(by_slot)
        owners = dict.fromkeys(owner for slot in slots if (owner := inspection.owner(slot)))
        yield Finding(
            "warning",
            "foreign-keys",
            f"{member.name} holds {count(sum(by_slot.values()), 'key')} in {count(len(slots), 'slot')} that"
            f" {names(owners)} {'owns' if len(owners) == 1 else 'own'}: {shortened(slots)}",
            why,
            (member.node_id, *(owner.node_id for owner in owners)),
            FIX,
            slots,
        )


def strays(inspection: Inspection) -> dict[Member, dict[int, int]]:
    """Each primary's key counts for slots that another node owns and that are not moving."""
    found: dict[Member, dict[int, int]] = {}
    opened = open_anywhere(inspection.snapshot)
    for member in inspection.snapshot.primaries:
        by_slot = inspection.facts_of(member).slot_keys or {}
        for slot in SlotSet(by_slot) - member.line.slots - inspection.undecided:
            if slot not in opened and by_slot[slot] and inspection.owner(slot) is not None:
                found.setdefault(member, {})[slot] = by_slot[slot]
    return found


def open_anywhere(snapshot: ClusterSnapshot) -> set[int]:
    return {slot for member in snapshot.members for slot in (*member.line.migrating, *member.line.importing)}


def migrations(inspection: Inspection) -> Iterator[Finding]:
    """Unfinished atomic migrations, as reported by either end. Replicas are skipped: a replica of the target
    knows of the migration too, but not whose slots they are.
    """
    reported: set[str] = set()
    for view in (view for view in inspection.snapshot.views if view.myself.is_primary):
        for job in inspection.facts_of(view).migrations or ():
            if job.ended or job.name in reported:
                continue
            reported.add(job.name)
            ends = (inspection.snapshot.member(job.source_id), inspection.snapshot.member(job.target_id))
            source, target = (end.name if end else "an unknown node" for end in ends)
            healthy = all(end is not None and end.healthy for end in ends)
            yield Finding(
                "info" if healthy else "warning",
                "slot-migration",
                f"an atomic migration of slots {job.slots} from {source} to {target} is in state {job.state}",
                "The slots keep their owner until the migration completes."
                if healthy
                else "The source or the target is down, so it cannot complete.",
                (job.source_id, job.target_id),
                "" if healthy else _if_interrupted(inspection.snapshot, job.state, *ends),
            )


def _if_interrupted(
    snapshot: ClusterSnapshot, state: str, source: Member | None, target: Member | None
) -> str:
    """The remedy for a stuck migration. Only a live source can cancel it, before it grants the slots."""
    if source is not None and source.healthy and state != GRANTED:
        return f"ctl cluster call --node {source.name} CLUSTER CANCELSLOTMIGRATIONS"
    down = [end for end in (source, target) if end is not None and not end.healthy]
    if not down:
        return "It ends by itself."
    shards = [each for end in down for each in (end, *snapshot.replicas_of(end.node_id))]
    start = f"Start {names(down)} again"
    if any(each.healthy for each in shards):
        return f"{start}, or wait until a replica has taken over."
    forget = " ".join(f"--forget {each.name}" for each in shards)
    return f"{start}. Only if its shard will never return: {FIX} {forget}"
