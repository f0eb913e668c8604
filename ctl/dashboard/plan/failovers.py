"""Failover timelines: for each promoted replica, what led to the promotion and when.

They are built from the marks in the nodes' logs. If the logs cannot be read, marks come from polling the
cluster, and times are only as precise as the polling interval.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from ctl.drill.plan.timeline import Kind, TimelineEvent

EARLIEST_MS = 60_000.0
SERVED_WITHIN_MS = 15_000.0
_FAILED: tuple[Kind, ...] = ("fail", "fail-heard")


@dataclass(frozen=True, slots=True)
class FailoverPhase:
    """One phase of a failover.

    `at_ms` is relative to the first phase; `text` is what was observed or logged.
    """

    name: str
    at_ms: float
    node: str
    text: str


@dataclass(frozen=True, slots=True)
class FailoverTimeline:
    """The phases of one failover.

    `node` was promoted; `began_at_s` is the wall-clock time of the first phase.
    """

    node: str
    began_at_s: float
    phases: tuple[FailoverPhase, ...]

    @property
    def took_ms(self) -> float:
        """The time from the first sign to the promotion."""
        return next(phase.at_ms for phase in self.phases if phase.name == "promoted")


def takeovers(marks: Sequence[TimelineEvent], zero_s: float) -> list[FailoverTimeline]:
    """All failovers, latest first. Times of marks are milliseconds after the wall-clock time `zero_s`."""
    ordered = sorted(marks, key=lambda mark: mark.at_ms)
    found = []
    for end in [mark for mark in ordered if mark.kind == "promoted"]:
        phases = _phases(ordered, end)
        began_ms = phases[0][1].at_ms
        found.append(
            FailoverTimeline(
                end.node,
                zero_s + began_ms / 1000,
                tuple(
                    FailoverPhase(name, mark.at_ms - began_ms, mark.node, mark.text) for name, mark in phases
                ),
            )
        )
    return found[::-1]


def _phases(ordered: Sequence[TimelineEvent], end: TimelineEvent) -> list[tuple[str, TimelineEvent]]:
    """The phases before the promotion `end`, the promotion itself, and what followed.

    A link may have been lost long before, and an election may have failed. So the last event counts before
    the primary was marked FAIL, and the first event counts after it. If the replica was asked to take over
    while its link was up, its primary was healthy, and earlier failures concern other nodes.
    """
    own = [mark for mark in ordered if mark.node == end.node]
    earlier = max((m.at_ms for m in own if m.kind == "promoted" and m.at_ms < end.at_ms), default=0.0)
    since_ms = max(earlier, end.at_ms - EARLIEST_MS)
    asked = _last(own, ("manual",), since_ms, end.at_ms)
    if asked and not _last(own, ("link",), since_ms, asked.at_ms):
        since_ms = asked.at_ms
    failed = _last(own, _FAILED, since_ms, end.at_ms) or _last(ordered, _FAILED, since_ms, end.at_ms)
    known_ms = failed.at_ms if failed else end.at_ms
    lost = _last(own, ("link",), since_ms, known_ms)
    suspected = _first(ordered, ("pfail", "report"), lost.at_ms if lost else since_ms, known_ms)
    begun_ms = max((mark.at_ms for mark in (failed, asked) if mark), default=since_ms)
    election = _first(own, ("election",), begun_ms, end.at_ms)
    vote = _first(ordered, ("vote",), election.at_ms, end.at_ms) if election else None
    state = _last(own, ("state",), since_ms, end.at_ms)
    again = _first(own, ("state",), end.at_ms, end.at_ms + SERVED_WITHIN_MS)
    served = again if state and state.text.endswith("fail") else None
    named = {
        "asked for": asked, "link lost": lost, "suspected": suspected, "failed": failed,
        "election": election, "first vote": vote, "promoted": end, "cluster ok": served,
    }  # fmt: skip
    return sorted(((name, mark) for name, mark in named.items() if mark), key=lambda each: each[1].at_ms)


def _first(
    marks: Sequence[TimelineEvent], kinds: Sequence[Kind], begin_ms: float, end_ms: float
) -> TimelineEvent | None:
    return next((m for m in marks if m.kind in kinds and begin_ms <= m.at_ms <= end_ms), None)


def _last(
    marks: Sequence[TimelineEvent], kinds: Sequence[Kind], begin_ms: float, end_ms: float
) -> TimelineEvent | None:
    return _first(marks[::-1], kinds, begin_ms, end_ms)
