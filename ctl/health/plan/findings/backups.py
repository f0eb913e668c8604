"""The age of the last good backup and the archive's lag, which nodes know if ctl has reported them."""

from collections.abc import Iterator

from ctl.health.plan.findings.finding import Finding
from ctl.inspection import Inspection
from ctl.text import span

MAX_ARCHIVE_LAG_S = 60


def old_backup(inspection: Inspection) -> Iterator[Finding]:
    last = inspection.snapshot.last_backup
    if last is not None and last.too_old:
        yield Finding(
            "warning",
            "backup-too-old",
            f"the last good backup is {span(last.age_s)} old, and should be at most {span(last.max_age_s)}",
            "Backups are failing or not running. A restore now would lose more data than planned.",
            action="Check the log of the scheduled job, then run its ctl cluster backup",
        )


def archive_behind(inspection: Inspection) -> Iterator[Finding]:
    lag_s = inspection.snapshot.archive_lag_s
    if lag_s is not None and lag_s > MAX_ARCHIVE_LAG_S:
        yield Finding(
            "warning",
            "archive-behind",
            f"the archive of changes is {span(lag_s)} behind",
            "The archiver is down, or cannot read or store the changes. They may not be restorable.",
            action="Check the log of ctl cluster archive. If it was stopped for good: "
            "ctl cluster call CONFIG SET cluster-archived-until 0",
        )


def no_backup(inspection: Inspection) -> Iterator[Finding]:
    """Applies only if there are Shoal nodes, since other servers know nothing about backups."""
    snapshot = inspection.snapshot
    if snapshot.last_backup is None and any(view.info.get("shoal_version") for view in snapshot.views):
        yield Finding(
            "info",
            "no-backup",
            "the nodes have no record of a scheduled backup",
            "Replicas do not protect against a mistaken command or the loss of a site.",
            action="ctl cluster backup /backups --keep-daily 7 --test-restore, once a day",
        )
