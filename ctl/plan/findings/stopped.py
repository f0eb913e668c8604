"""The remedy for a node of a local cluster that is not running: start it; do not forget or replace it."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from ctl.plan.findings.finding import Finding
from ctl.snapshot import Address, ClusterSnapshot, Member

NOT_RUNNING = "connection refused"
NAMED_MAX = 6


def suggest_start(
    findings: Iterable[Finding], snapshot: ClusterSnapshot, local: Collection[Address]
) -> list[Finding]:
    """The findings, with `start` as their action where that helps. ctl can start the nodes at `local`."""
    stopped = [m for m in snapshot.members if m.address in local and m.reason == NOT_RUNNING]
    suggested = []
    for finding in findings:
        ports = [str(m.address.port) for m in stopped if m.address and _helps(snapshot, m, finding)]
        named = [] if len(ports) == len(stopped) > NAMED_MAX else ports  # without names it starts all
        action = " ".join(["ctl cluster start", *named])
        suggested.append(replace(finding, action=action) if ports else finding)
    return suggested


def _helps(snapshot: ClusterSnapshot, member: Member, finding: Finding) -> bool:
    if finding.code in ("failed", "unreachable") and member.node_id in finding.nodes:
        # A primary that returns before its replica has taken over would make the replica copy older data.
        return not (member.line.slots and any(each.healthy for each in snapshot.replicas_of(member.node_id)))
    if finding.code == "voter-down":
        return member.node_id in finding.nodes and not member.line.slots
    was_replaced = member.is_primary and not member.line.slots
    return finding.code == "no-replica" and (was_replaced or member.line.primary_id in finding.nodes)
