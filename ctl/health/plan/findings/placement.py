"""Placement: what the loss of one host, or of one availability zone, would cost.

Losing a host or zone can cost two things. Slots are lost if a primary and all its replicas are there. The
majority is lost if at least half of the voters are there, and then the replicas elsewhere cannot be
elected. `ctl.membership.plan.placement` has the rules, so a remedy is one that `create` would agree with.
"""

from collections.abc import Iterable, Iterator

from ctl.health.plan.findings.finding import Finding
from ctl.inspection import Inspection
from ctl.membership.plan.placement import best_failovers, confining_domain, cost
from ctl.roles.plan.voters import AUTO, are_capable, best_voters, voter_noun
from ctl.snapshot import Member
from ctl.text import count, shortened
from gossip.placement import LEVELS, Level, Location, critical_domains


def shared_hosts(inspection: Inspection) -> Iterator[Finding]:
    yield from _location_findings(inspection, "host")


def shared_zones(inspection: Inspection) -> Iterator[Finding]:
    """A node that reports no zone is assumed to be in one of its own."""
    yield from _location_findings(inspection, "zone")


def _located(inspection: Inspection, members: Iterable[Member]) -> list[Location]:
    return [Location(member.host, inspection.zone_of(member)) for member in members]


def _shared(inspection: Inspection, kind: Level, *members: Member) -> str:
    """The zone or host that has all these members; empty if there is none."""
    return confining_domain(_located(inspection, members), kind)


def _location_findings(inspection: Inspection, kind: Level) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    alive = [member for member in snapshot.members if not member.failed_by]
    if len(alive) > 1 and (only := _shared(inspection, kind, *alive)):
        where = "on one host" if kind == "host" else "in one zone"
        yield Finding(
            "info",
            f"one-{kind}",
            f"all {len(alive)} nodes are {where}, {only}",
            "Fine for trying things out. If the machine fails, the replicas fail with it."
            if kind == "host"
            else "If the zone fails, the replicas fail with it.",
        )
        return
    for replica in snapshot.replicas:
        primary = snapshot.member(replica.line.primary_id or "")
        if primary and _shared(inspection, kind, primary, replica):
            yield _colocated(inspection, kind, primary, replica)
    yield from _majority(inspection, kind)


def _colocated(inspection: Inspection, kind: Level, primary: Member, replica: Member) -> Finding:
    location = _shared(inspection, kind, primary)
    others = [
        r
        for r in inspection.snapshot.replicas_of(primary.node_id)
        if r.healthy and not _shared(inspection, kind, primary, r)
    ]
    preposition = "on" if kind == "host" else "in"
    if others:
        why = f"If that {kind} fails, both are lost; {others[0].name} is elsewhere."
    else:
        lost = shortened(primary.line.slots)
        why = f"The loss of that {kind} ({location}) would take down both, and with them slots {lost}."
    return Finding(
        "info" if others else "warning",
        f"same-{kind}",
        f"{replica.name} is {preposition} the same {kind} as its primary {primary.name}",
        why,
        (replica.node_id, primary.node_id),
        "" if others else f"ctl cluster add-node HOST:PORT --replica-of {primary.name}, elsewhere",
        primary.line.slots,
    )


def _majority(inspection: Inspection, kind: Level) -> Iterator[Finding]:
    voters = inspection.snapshot.voters
    critical = critical_domains(_located(inspection, voters), kind)
    if len(voters) < 2 or not critical:
        return
    there = [member for member in voters if _shared(inspection, kind, member) == critical[0]]
    preposition = "on" if kind == "host" else "in"
    yield Finding(
        "warning",
        f"majority-{preposition}-one-{kind}",
        f"{len(there)} of {count(len(voters), voter_noun(inspection.snapshot))} "
        f"{'is' if len(there) == 1 else 'are'} {preposition} {critical[0]}",
        f"If that {kind} fails, no majority is left to elect replicas.",
        tuple(member.node_id for member in there),
        _majority_remedy(inspection, kind),
    )


def _majority_remedy(inspection: Inspection, kind: Level) -> str:
    snapshot = inspection.snapshot
    if not snapshot.named_voters and (replicas := _helpful_failovers(inspection, kind)):
        return ", then ".join(f"ctl cluster failover {replica.name}" for replica in replicas)
    if not are_capable(snapshot.views):
        return f"Spread the primaries over three {kind}s or more, with fewer than half in each."
    better = _located(inspection, filter(None, map(snapshot.member, best_voters(snapshot))))
    if better and not critical_domains(better, kind):
        return AUTO
    return f"ctl cluster add-node HOST:PORT --witness, {'on' if kind == 'host' else 'in'} another {kind}"


def _helpful_failovers(inspection: Inspection, kind: Level) -> list[Member]:
    """The replicas to promote next, if that takes votes away from a zone or host with too many."""
    snapshot = inspection.snapshot
    members = [
        [primary, *(replica for replica in snapshot.replicas_of(primary.node_id) if replica.healthy)]
        for primary in snapshot.slot_owners
    ]
    shards = [_located(inspection, shard) for shard in members]
    chain = dict(best_failovers(shards))
    voters = [shard[chain.get(at, 0)] for at, shard in enumerate(shards)]
    level = LEVELS.index(kind)
    if cost(shards, voters).excess_voters[level] >= cost(shards).excess_voters[level]:
        return []
    return [members[shard][node] for shard, node in chain.items()]
