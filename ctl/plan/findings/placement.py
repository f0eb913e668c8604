"""Placement: what the loss of one host, or of one availability zone, would cost.

Losing a host or zone can cost two things. Slots are lost if a primary and all its replicas are there. The
majority is lost if at least half of the primaries are there, and then the replicas elsewhere cannot be
elected.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Literal

from ctl.inspection import Inspection
from ctl.plan.findings.finding import Finding
from ctl.snapshot import Member
from ctl.text import shortened

Kind = Literal["host", "zone"]


def shared_hosts(inspection: Inspection) -> Iterator[Finding]:
    yield from _location_findings(inspection, "host", lambda member: member.host)


def shared_zones(inspection: Inspection) -> Iterator[Finding]:
    """Applies if nodes report their zones; a node that reports none is assumed to be in a zone of its own."""
    zones = {member.node_id: inspection.zone_of(member) for member in inspection.snapshot.members}
    if any(zones.values()):
        yield from _location_findings(inspection, "zone", lambda member: zones[member.node_id])


def _location_findings(
    inspection: Inspection, kind: Kind, location_of: Callable[[Member], str]
) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    alive = [member for member in snapshot.members if not member.failed_by]
    locations = {location_of(member) for member in alive}
    if len(locations) == 1 and len(alive) > 1:
        where = "on one host" if kind == "host" else "in one zone"
        yield Finding(
            "info",
            f"one-{kind}",
            f"all {len(alive)} nodes are {where}, {locations.pop()}",
            "Fine for trying things out. If the machine fails, the replicas fail with it."
            if kind == "host"
            else "If the zone fails, the replicas fail with it.",
        )
        return
    for replica in snapshot.replicas:
        primary = snapshot.member(replica.line.primary_id or "")
        if primary and location_of(primary) == location_of(replica) != "":
            yield _colocated(inspection, kind, primary, replica, location_of)
    yield from _majority(inspection, kind, location_of)


def _colocated(
    inspection: Inspection, kind: Kind, primary: Member, replica: Member, location_of: Callable[[Member], str]
) -> Finding:
    location = location_of(primary)
    others = [
        r
        for r in inspection.snapshot.replicas_of(primary.node_id)
        if r.healthy and location_of(r) != location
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


def _majority(inspection: Inspection, kind: Kind, location_of: Callable[[Member], str]) -> Iterator[Finding]:
    voters = inspection.voters
    preposition = "on" if kind == "host" else "in"
    for location, number in Counter(filter(None, map(location_of, voters))).most_common(1):
        if len(voters) > 1 and 2 * number >= len(voters):
            there = [member for member in voters if location_of(member) == location]
            elsewhere = [
                replica
                for member in there
                for replica in inspection.snapshot.replicas_of(member.node_id)
                if replica.healthy and location_of(replica) != location
            ]
            yield Finding(
                "warning",
                f"majority-{preposition}-one-{kind}",
                f"{number} of {len(voters)} primaries {'is' if number == 1 else 'are'} "
                f"{preposition} {location}",
                f"If that {kind} fails, no majority is left to elect replicas.",
                tuple(member.node_id for member in there),
                f"ctl cluster failover {elsewhere[0].name}"
                if elsewhere
                else f"Spread the primaries over three {kind}s or more.",
            )
