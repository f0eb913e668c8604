"""Nodes whose clocks disagree."""

from collections.abc import Iterator

from ctl.core.plan.clocks import SET_CLOCKS, skew
from ctl.health.plan.findings.finding import Finding
from ctl.inspection import Inspection


def clock_skew(inspection: Inspection) -> Iterator[Finding]:
    members = inspection.snapshot.members
    if found := skew(members, members):
        yield Finding(
            "warning",
            "clock-skew",
            str(found),
            "Keys expire early if they move to a node that is ahead, or if it takes over.",
            (found.ahead.node_id, found.behind.node_id),
            SET_CLOCKS,
        )
