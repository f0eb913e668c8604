"""Disks: whether the nodes can write their files. Equal disks fill up together, so nodes share a finding."""

from collections.abc import Iterator, Mapping

from ctl.health.plan.findings.finding import Finding, names
from ctl.inspection import Inspection
from ctl.snapshot import Member

FIND_CAUSE = "Check disk space, permissions, and memory if the server forks: ctl cluster logs"


def cannot_append(info: Mapping[str, str]) -> bool:
    """Whether a node with this INFO has writes that it would lose at its exit."""
    return info.get("aof_enabled") == "1" and info.get("aof_last_write_status") == "err"


def failed_appends(inspection: Inspection) -> Iterator[Finding]:
    """Reports failed writes to an AOF, by error. Redis and Valkey have its text only in their logs."""
    by_error: dict[str, list[Member]] = {}
    for member in inspection.snapshot.members:
        if member.view and cannot_append(member.view.info):
            by_error.setdefault(member.view.info.get("aof_last_write_error", ""), []).append(member)
    for error, members in by_error.items():
        yield Finding(
            "error",
            "aof-write-failed",
            f"the append-only file cannot be written on {names(members)}" + (f": {error}" if error else ""),
            "Such a primary refuses writes (MISCONF). Such a replica confirms none, and would refuse them "
            "if it took over.",
            tuple(member.node_id for member in members),
            "Free space on the disk, or repair it; the node then resumes by itself."
            + ("" if error else " The log has the error: ctl cluster logs"),
        )


def failed_saves(inspection: Inspection) -> Iterator[Finding]:
    if members := _reporting(inspection, rdb_last_bgsave_status="err"):
        yield Finding(
            "error",
            "bgsave-failed",
            f"the last snapshot failed on {names(members)}",
            "A restart would load an older snapshot. With stop-writes-on-bgsave-error, writes are refused "
            "until a save succeeds (BGSAVE).",
            tuple(member.node_id for member in members),
            FIND_CAUSE,
        )
    if members := _reporting(inspection, aof_enabled="1", aof_last_bgrewrite_status="err"):
        yield Finding(
            "warning",
            "aof-rewrite-failed",
            f"the last AOF rewrite failed on {names(members)}",
            "The append-only file keeps growing, and restarts take longer.",
            tuple(member.node_id for member in members),
            FIND_CAUSE,
        )


def _reporting(inspection: Inspection, **fields: str) -> list[Member]:
    """The members whose INFO has all these values."""
    members = inspection.snapshot.members
    return [member for member in members if member.view and fields.items() <= member.view.info.items()]
