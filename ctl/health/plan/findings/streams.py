"""Replicas that could not apply what their primaries sent.

A Shoal replica stops at such a command, reports it in INFO (`master_stream_error`) and does a full sync.
redis-server and Valkey continue with the next command. They report only the number of failures since their
start or CONFIG RESETSTAT (`unexpected_error_replies`).
"""

from collections.abc import Iterator

from ctl.health.plan.findings.finding import Finding, count
from ctl.inspection import Inspection
from ctl.roles.plan.failover import COPY_AGAIN
from ctl.snapshot import Member

_OF_DATABASES = ("DB index", "cluster mode")


def stream_error(replica: Member) -> str:
    """Which of its primary's commands a replica cannot apply, and why; empty if there is none."""
    return replica.view.info.get("master_stream_error", "") if replica.view else ""


def has_skipped(replica: Member) -> bool:
    """Whether it may lack writes although its link is up."""
    info = replica.view.info if replica.view else {}
    return info.get("server_name") != "shoal" and info.get("unexpected_error_replies", "0") != "0"


def stream_errors(inspection: Inspection) -> Iterator[Finding]:
    for replica in inspection.snapshot.replicas:
        if replica.view is None:
            continue
        info = replica.view.info
        failed = int(info.get("unexpected_error_replies", "0"))
        if error := stream_error(replica):
            yield Finding(
                "warning",
                "stream-error",
                f"{replica.name} cannot apply a command of its primary: {error}",
                "It lacks what was written since, and does not take over by itself. It repeats a full"
                " synchronisation, at growing intervals.",
                (replica.node_id,),
                _way_out(error),
            )
        elif failed and info.get("server_name") == "shoal":
            yield Finding(
                "info",
                "stream-error",
                f"{replica.name} could not apply {count(failed, 'command')} since it started",
                "It has done a full sync since then. Its log names the commands.",
                (replica.node_id,),
            )
        elif failed:
            yield Finding(
                "warning",
                "stream-error",
                f"{replica.name} has skipped {count(failed, 'command')} that it could not apply",
                "It may lack their writes, which are lost if it takes over. Its log names the commands.",
                (replica.node_id,),
                COPY_AGAIN,
            )


def _way_out(error: str) -> str:
    if any(part in error for part in _OF_DATABASES):
        return "Use database 0 only, or replace it with a server that has as many databases."
    return "Replace it with a server that knows the command, or stop using the command."
