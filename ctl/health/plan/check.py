"""What is wrong with a cluster: a list of findings from one inspection.

There are three severities. An `error` means that data is unreachable or cannot be written, or that the nodes
disagree about the cluster. A `warning` means that the next failure would cause an error, or that an operation
is unfinished. An `info` points out a choice that the reader should know about. Errors and warnings are
problems, infos are not: a cluster on a laptop runs on one host on purpose.

Each function in `findings/` looks for one thing and yields its findings. CHECKS lists them, most serious
first.
"""

from collections.abc import Iterable, Sequence
from typing import Literal

from ctl.health.plan.findings import (
    backups,
    clocks,
    copies,
    disks,
    drift,
    imports,
    logins,
    nodes,
    placement,
    replication,
    slots,
    streams,
    voters,
)
from ctl.health.plan.findings.finding import SEVERITIES, Check, Finding, Severity, role
from ctl.inspection import Inspection
from ctl.snapshot import ClusterSnapshot

__all__ = ["CHECKS", "Condition", "Finding", "Severity", "check", "condition", "lasting", "role", "worst"]

type Condition = Literal["ok", "warning", "error", "fail"]
PASSING = (
    "disputed-slots",
    "foreign-keys",
    "map-disagreement",
    "open-slots",
    "slot-migration",
    "undecided-handover",
)
"""Findings that are transient while slots move."""

CHECKS: tuple[Check, ...] = (
    copies.copies,
    copies.refused_copies,
    nodes.old_addresses,
    slots.uncovered_slots,
    slots.disputed_slots,
    nodes.failed_nodes,
    voters.dead_voters,
    nodes.refused_addresses,
    nodes.states,
    disks.failed_appends,
    disks.failed_saves,
    nodes.clashing_servers,
    nodes.unsharded_disagreement,
    nodes.one_shard_disagreement,
    slots.map_disagreement,
    nodes.membership,
    nodes.bus_links,
    slots.epochs,
    slots.open_slots,
    slots.undecided_handovers,
    slots.undecided_transactions,
    slots.foreign_keys,
    slots.migrations,
    replication.replication_links,
    logins.refused_logins,
    streams.stream_errors,
    replication.kept_files,
    replication.replica_lag,
    clocks.clock_skew,
    replication.missing_records,
    replication.caches_among_durable,
    replication.replicas_out_of_sync,
    replication.unconfirmed_writes,
    replication.replica_count,
    replication.barred_failovers,
    placement.shared_hosts,
    placement.shared_zones,
    voters.few_primaries,
    voters.few_voters,
    voters.unfinished_change,
    backups.old_backup,
    backups.archive_behind,
    imports.import_mode,
    drift.config_drift,
    drift.function_drift,
    drift.user_drift,
    drift.local_settings,
    nodes.handshakes,
)


def check(looked: Inspection | ClusterSnapshot) -> list[Finding]:
    """All findings, most serious first. A bare snapshot is checked as far as its data allows.

    If all nodes are copies of another cluster's nodes, they do not form a cluster, so only that is reported.
    """
    inspection = looked if isinstance(looked, Inspection) else Inspection(looked)
    are_copies = all(view.copy_of for view in inspection.snapshot.views)
    findings = [
        finding for look in ((copies.copies,) if are_copies else CHECKS) for finding in look(inspection)
    ]
    return sorted(findings, key=lambda finding: SEVERITIES.index(finding.severity))


def condition(snapshot: ClusterSnapshot, known: Sequence[Finding] = ()) -> Condition:
    """The cluster's condition in one word: `fail` if a node refuses commands, otherwise the highest severity
    among the snapshot's findings and the `known` ones.
    """
    return condition_by(snapshot, lasting(snapshot, known))


def condition_by(snapshot: ClusterSnapshot, findings: Iterable[Finding]) -> Condition:
    """Like `condition`, for a caller that has the `lasting` findings."""
    return worst(findings) if all(view.state_ok for view in snapshot.views) else "fail"


def lasting(snapshot: ClusterSnapshot, known: Sequence[Finding]) -> list[Finding]:
    """The snapshot's findings and the `known` ones, except those that a slot move causes while it runs."""
    passing: tuple[str, ...] = ()
    if any(finding.code == "change-under-way" for finding in known):
        passing = PASSING
    elif any(member.line.migrating or member.line.importing for member in snapshot.members):
        passing = ("disputed-slots", "map-disagreement")
    return [finding for finding in (*check(snapshot), *known) if finding.code not in passing]


def worst(findings: Iterable[Finding]) -> Condition:
    severities = {finding.severity for finding in findings}
    return "error" if "error" in severities else "warning" if "warning" in severities else "ok"
