"""Compares the nodes' clocks. Expiry times are absolute, so keys expire early on a node that is ahead."""

from collections.abc import Iterable
from typing import NamedTuple

from ctl.changes.plan.change import Failover, Move, Step
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import span

TOLERANCE_MS = 10_000
SET_CLOCKS = "Set the clocks of the nodes' machines, for example with NTP."


class Skew(NamedTuple):
    """The clock of `ahead` is at least `by_ms` ahead of that of `behind`."""

    ahead: Member
    behind: Member
    by_ms: int

    def __str__(self) -> str:
        return f"the clock of {self.ahead.name} is {span(self.by_ms / 1000)} ahead of {self.behind.name}'s"


def skew(takers: Iterable[Member], givers: Iterable[Member]) -> Skew | None:
    """The largest lead of a taker over a giver; None unless it certainly exceeds the tolerance."""
    least = {each: each.view.clock.least_ms for each in takers if each.view and each.view.clock}
    most = {each: each.view.clock.most_ms for each in givers if each.view and each.view.clock}
    if not (least and most):
        return None
    ahead, behind = max(least, key=least.__getitem__), min(most, key=most.__getitem__)
    by_ms = least[ahead] - most[behind]
    return Skew(ahead, behind, by_ms) if by_ms > TOLERANCE_MS else None


def takeover_risk(snapshot: ClusterSnapshot, replicas: Iterable[Member], primary: Member) -> str:
    """A sentence if one of the replicas is ahead of the primary, or of another node while that is silent."""
    found = skew(replicas, [primary] if primary.view else snapshot.members)
    return f"{found.ahead.name} would expire keys early: {found}." if found else ""


def offset_from_ctl_ms(member: Member, step_ms: int) -> int:
    """How far its clock is at least ahead of this machine's, or behind if negative; 0 within the tolerance.

    This machine's clock has been set forward by `step_ms` since ctl started.
    """
    if member.view is None or (clock := member.view.clock) is None:
        return 0
    offset_ms = max(clock.least_ms - step_ms, min(clock.most_ms - step_ms, 0))
    return offset_ms if abs(offset_ms) > TOLERANCE_MS else 0


def require_no_skew(takers: Iterable[Member], givers: Iterable[Member]) -> None:
    """Raises PlanError if keys of a giver would expire early on a taker."""
    if found := skew(takers, givers):
        raise PlanError(f"{found}, so keys would expire early there", SET_CLOCKS)


def require_no_early_expiry(snapshot: ClusterSnapshot, steps: Iterable[Step]) -> None:
    """Raises PlanError if a move or a failover would give keys to a node that is ahead."""
    for step in steps:
        match step:
            case Move():
                taker, giver = snapshot.member(step.target), snapshot.member(step.source)
            case Failover() if taker := snapshot.member(step.node):
                giver = snapshot.member(taker.line.primary_id or "")
            case _:
                continue
        if taker and giver:
            require_no_skew([taker], [giver])
