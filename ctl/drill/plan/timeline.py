"""A drill's timeline, built from the nodes' log lines, which read the same in Shoal, Redis and Valkey.

A `TimelineEvent` is one event that a node logged or that was observed about it. Its time is on the drill's
clock, where 0 is the moment of the fault. Node ids are replaced by addresses for readability.

Source: the cluster, replication and sentinel log lines of redis-server 7.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from ctl.drill.plan.outage import Outage
from ctl.local.plan.log_lines import parse_line
from ctl.sentinel.snapshot import SentinelView, address_of, flags_of
from ctl.watch.plan.events import ClusterEvent

Kind = Literal[
    "fault", "healed", "step", "pfail", "report", "fail", "fail-heard", "delay", "election", "vote", "denied",
    "promoted", "manual", "unable", "paused", "cleared", "state", "demoted", "link", "synced", "ready",
    "disk", "switch", "write", "gap", "well", "seen", "sdown", "odown", "named", "in-sync",
]  # fmt: skip

_NODE_ID = re.compile(r"\b[0-9a-f]{40}\b(?: \([^)]*\))?")
_SAYINGS: tuple[tuple[Kind, str], ...] = (
    ("pfail", "possibly failing"),
    ("pfail", "The machine of node"),
    ("report", "as not reachable"),
    ("fail", "as failing (quorum reached)"),
    ("fail-heard", "FAIL message received from"),
    ("delay", "Start of election delayed"),
    ("election", "Starting a failover election"),
    ("vote", "Failover auth granted to"),
    ("denied", "Failover auth denied to"),
    ("promoted", "Failover election won"),
    ("manual", "anual failover"),
    ("unable", "Currently unable to failover"),
    ("paused", "This node was paused for"),
    ("cleared", "Clear FAIL state for node"),
    ("state", "Cluster state changed"),
    ("state", "master was restarted"),
    ("demoted", "Reconfiguring myself as a replica"),
    ("link", "Connection with master lost"),
    ("synced", "sync: Finished with success"),
    ("synced", "Successful partial resynchronization"),
    ("in-sync", "The shard's in-sync nodes are now"),
    ("in-sync", "is slow: it keeps acknowledging"),
    ("ready", "Ready to accept connections"),
    ("disk", "AOF fsync is taking too long"),
    ("switch", "DEBUG FAULT"),
    # sentinels
    ("sdown", "+sdown master"),
    ("odown", "+odown master"),
    ("election", "+try-failover"),
    ("vote", "+vote-for-leader"),
    ("promoted", "+promoted-slave"),
    ("named", "+switch-master"),
    ("cleared", "-sdown"),
    ("demoted", "+convert-to-slave"),
)
_FLAGS: tuple[tuple[str, Kind, str], ...] = (
    ("s_down", "sdown", "considers the primary down"),
    ("o_down", "odown", "a quorum considers the primary down"),
    ("failover_in_progress", "election", "starts a failover"),
)
_SEEN: Mapping[str, Kind] = {"suspected": "pfail", "failed": "fail", "recovered": "cleared", "state": "state"}


_OF_OTHERS: frozenset[Kind] = frozenset(("pfail", "fail", "fail-heard"))


@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """One event of a timeline.

    `node` is an address; empty for what clients or ctl observed. `source`: log, poll, clients or ctl.
    """

    at_ms: float
    node: str
    kind: Kind
    text: str
    source: Literal["log", "poll", "clients", "ctl"] = "log"


def marks_of(
    lines: Iterable[str], node: str, names: Mapping[str, str], fault_at_s: float
) -> list[TimelineEvent]:
    """The marks in one node's log. `names` gives addresses by node id, `fault_at_s` is Unix time."""
    found = []
    for text in lines:
        if (kind := kind_of(text)) is None or (line := parse_line(text)) is None:
            continue
        found.append(
            TimelineEvent((line.at_s - fault_at_s) * 1000, node, kind, readable(line.message, names))
        )
    return found


def readable(message: str, names: Mapping[str, str]) -> str:
    """A log message as the text of a mark. `names` gives addresses by node id."""
    return _NODE_ID.sub(lambda found: names.get(found[0][:40], found[0][:8]), message).strip("* ").rstrip(".")


def mark_of(happening: ClusterEvent, names: Mapping[str, str], at_ms: float) -> TimelineEvent:
    """A mark for an event seen by polling, for nodes whose logs cannot be read."""
    node = names.get(happening.nodes[0], "") if happening.nodes else ""
    kind = _SEEN.get(happening.kind, "seen")
    if happening.kind == "role" and "primary" in happening.text:
        kind = "promoted"
    return TimelineEvent(at_ms, node, kind, happening.text, "poll")


def sentinel_marks(before: Sequence[SentinelView], now: Sequence[SentinelView]) -> Iterator[TimelineEvent]:
    """Marks for the changes in the primary's state that its sentinels report between two polls."""
    for flag, kind, text in _FLAGS:
        saying = {view.address for view in before if flag in flags_of(view.primary)}
        for view in now:
            if flag in flags_of(view.primary) and view.address not in saying:
                yield TimelineEvent(0.0, str(view.address), kind, text, "poll")
    named = {view.address: address_of(view.primary) for view in before if view.primary}
    for view in now:
        old = named.get(view.address)
        if old and view.primary and (new := address_of(view.primary)) != old:
            yield TimelineEvent(
                0.0, str(view.address), "named", f"reports {new} as primary instead of {old}", "poll"
            )


def kind_of(text: str) -> Kind | None:
    """The kind of a log message; None if it is of no interest."""
    return next((kind for kind, saying in _SAYINGS if saying in text), None)


@dataclass(frozen=True, slots=True)
class Milestone:
    """The first mark of its kind after the fault."""

    name: str
    at_ms: float
    node: str


_MILESTONES: tuple[tuple[str, tuple[Kind, ...]], ...] = (
    ("fault", ("fault",)),
    ("first PFAIL", ("pfail",)),
    ("FAIL", ("fail", "fail-heard")),
    ("first SDOWN", ("sdown",)),
    ("ODOWN", ("odown",)),
    ("election", ("election",)),
    ("first vote", ("vote",)),
    ("promotion", ("promoted",)),
    ("told to clients", ("named",)),
    ("first accepted write", ("write",)),
    ("healed", ("healed",)),
    ("all is well again", ("well",)),
)


def milestones(marks: Sequence[TimelineEvent], out_of_reach: Collection[str] = ()) -> list[Milestone]:
    """The milestones that were reached, in failover order. `marks` may be in any order.

    If nodes were made `out_of_reach`, only the other nodes' failure reports about them count. Their own
    reports are ignored, and so are false suspicions caused by a busy machine.
    """
    found = []
    for name, kinds in _MILESTONES:
        reached = [
            mark
            for mark in marks
            if mark.kind in kinds
            and mark.at_ms >= 0
            and (mark.kind not in _OF_OTHERS or not out_of_reach or _concerns(mark, out_of_reach))
        ]
        if reached:
            first = min(reached, key=lambda mark: mark.at_ms)
            found.append(Milestone(name, first.at_ms, first.node))
    return found


def _concerns(mark: TimelineEvent, out_of_reach: Collection[str]) -> bool:
    if mark.source == "poll":
        return mark.node in out_of_reach
    return mark.node not in out_of_reach and any(name in mark.text for name in out_of_reach)


def write_marks(outages: Iterable[Outage], out_of_reach: Collection[str]) -> Iterator[TimelineEvent]:
    """Marks when the shards of unreachable nodes accepted writes again, and when the longest gap ended. The
    two differ if a shard stalled again later. Only clients that can be served count.
    """
    served = [each for each in outages if each.expected]
    for each in served:
        if each.resumed_ms is not None and each.shard in out_of_reach:
            text = f"{each.shard} accepts writes again"
            yield TimelineEvent(each.resumed_ms, each.resumed_by, "write", text, "clients")
    worst = max(served, key=lambda each: each.longest_ms, default=None)
    if worst is not None and worst.over:
        text = f"the longest time without a write ends: {worst.longest_ms:.0f} ms, to {worst.shard}"
        yield TimelineEvent(worst.end_ms, "", "gap", text, "clients")


def condensed(marks: Iterable[TimelineEvent]) -> list[TimelineEvent]:
    """Sorts marks by time and drops a node's repeats, such as elections that it cannot start."""
    kept: list[TimelineEvent] = []
    last: dict[tuple[str, str], str] = {}
    for mark in sorted(marks, key=lambda mark: mark.at_ms):
        if last.get((mark.node, mark.kind)) == mark.text and mark.kind in (
            "unable",
            "link",
            "report",
            "disk",
        ):
            continue
        last[(mark.node, mark.kind)] = mark.text
        kept.append(mark)
    return kept
