"""Remedies for a local cluster. Above all, a stopped node is to be started, not forgotten or replaced."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ctl.health.plan.findings.finding import ADD_NODE, Finding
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
    return [_for_local_cluster(finding, snapshot) for finding in suggested] if local else suggested


def _for_local_cluster(finding: Finding, snapshot: ClusterSnapshot) -> Finding:
    """Adapts a finding to a local cluster, whose nodes ctl starts itself and lists in a record."""
    if finding.code in ("failed", "voter-down", "few-primaries", "no-record", "no-replica"):
        return replace(finding, action=finding.action.replace(ADD_NODE, "ctl cluster add-node"))
    if finding.code == "not-a-member":
        port = next(seed.port for seed in snapshot.unreachable if finding.text.startswith(f"{seed} "))
        explanation = (
            "It was forgotten or never joined, but the local cluster's record still lists it. "
            f"To drop it, move the folder {port} out of the cluster's directory, "
            "then run `ctl cluster start`."
        )
        return replace(finding, explanation=explanation)
    return finding


def _helps(snapshot: ClusterSnapshot, member: Member, finding: Finding) -> bool:
    if finding.code in ("failed", "unreachable") and member.node_id in finding.nodes:
        # A primary that returns before its replica has taken over would make the replica copy older data.
        return not (member.line.slots and any(each.healthy for each in snapshot.replicas_of(member.node_id)))
    if finding.code == "voter-down":
        return member.node_id in finding.nodes and not member.line.slots
    was_replaced = member.is_primary and not member.line.slots
    return finding.code == "no-replica" and (was_replaced or member.line.primary_id in finding.nodes)
