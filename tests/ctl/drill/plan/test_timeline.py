"""Marks from the lines of real logs, and the milestones among them."""

from datetime import datetime
from pathlib import Path

import pytest

from ctl.drill.plan.outage import Outage
from ctl.drill.plan.timeline import TimelineEvent, condensed, mark_of, marks_of, milestones, write_marks
from ctl.watch.plan.events import ClusterEvent
from node.config.table import LOG_FORMAT, LOG_TIMESTAMP_FORMAT
from node.observe.log import Log

A, B = "a" * 40, "b" * 40
NAMES = {A: "127.0.0.1:7000", B: "127.0.0.1:7001"}
FAULT_AT_S = datetime(2026, 11, 21, 10, 54, 12).timestamp()


@pytest.mark.parametrize(
    ("line", "kind", "text"),
    [
        (f". *** NODE {A} possibly failing", "pfail", "NODE 127.0.0.1:7000 possibly failing"),
        (
            f"* Marking node {A} () as failing (quorum reached).",
            "fail",
            "Marking node 127.0.0.1:7000 as failing (quorum reached)",
        ),
        (
            f"# FAIL message received from {B} about {A}",
            "fail-heard",
            "FAIL message received from 127.0.0.1:7001 about 127.0.0.1:7000",
        ),
        (
            "# Starting a failover election for epoch 7.",
            "election",
            "Starting a failover election for epoch 7",
        ),
        (
            f"# Failover auth granted to {B} for epoch 7",
            "vote",
            "Failover auth granted to 127.0.0.1:7001 for epoch 7",
        ),
        (
            "# Failover election won: I'm the new master.",
            "promoted",
            "Failover election won: I'm the new master",
        ),
        (
            f"* Clear FAIL state for node {'c' * 40}: replica is reachable again.",
            "cleared",
            "Clear FAIL state for node cccccccc: replica is reachable again",
        ),
        (
            "# +odown master mymaster 127.0.0.1 7000 #quorum 2/2",
            "odown",
            "+odown master mymaster 127.0.0.1 7000 #quorum 2/2",
        ),
        (f"# +vote-for-leader {A} 7", "vote", "+vote-for-leader 127.0.0.1:7000 7"),
        (
            "# +switch-master mymaster 127.0.0.1 7000 127.0.0.1 7001",
            "named",
            "+switch-master mymaster 127.0.0.1 7000 127.0.0.1 7001",
        ),
    ],
)
def test_lines_of_a_log(line: str, kind: str, text: str) -> None:
    [mark] = marks_of([f"4711:S 21 Nov 2026 10:54:15.250 {line}"], "127.0.0.1:7002", NAMES, FAULT_AT_S)
    assert (mark.at_ms, mark.node, mark.kind, mark.text) == (3250, "127.0.0.1:7002", kind, text)


def test_lines_that_say_nothing_of_interest_are_left_out() -> None:
    lines = ["", "a banner", "4711:M 21 Nov 2026 10:54:15.250 * DB saved on disk", "4711:M nonsense"]
    assert marks_of(lines, "n", NAMES, FAULT_AT_S) == []


def test_milestones_are_the_first_of_their_kind_after_the_fault() -> None:
    marks = [
        TimelineEvent(0, "", "fault", ""),
        TimelineEvent(-5, "x", "pfail", ""),
        TimelineEvent(300, "b", "pfail", ""),
        TimelineEvent(200, "a", "pfail", ""),
        TimelineEvent(400, "c", "fail-heard", ""),
        TimelineEvent(390, "d", "fail", ""),
    ]
    assert [(each.name, each.at_ms, each.node) for each in milestones(marks)] == [
        ("fault", 0, ""),
        ("first PFAIL", 200, "a"),
        ("FAIL", 390, "d"),
    ]


def test_milestones_are_of_the_node_that_is_out_of_reach() -> None:
    """Not of another that is slow just then, nor of those that the lost node misses itself."""
    marks = [
        TimelineEvent(10, "lost", "pfail", "NODE a possibly failing"),
        TimelineEvent(20, "b", "pfail", "NODE a possibly failing"),
        TimelineEvent(30, "b", "pfail", "NODE lost possibly failing"),
        TimelineEvent(40, "lost", "fail", "x is FAIL", "poll"),
    ]
    found = milestones(marks, {"lost"})
    assert [(each.name, each.at_ms) for each in found] == [("first PFAIL", 30), ("FAIL", 40)]


def test_the_first_accepted_write_and_the_longest_time_are_two_moments() -> None:
    outages = [
        Outage(
            "lost", "clients", 42_000, 900, 42_900, True, 10, 9, 8, resumed_ms=270, resumed_by="successor"
        ),
        Outage("other", "clients", 20, 300, 320, True, 10, 9, 8, resumed_ms=100, resumed_by="other"),
        Outage("lost", "side-1", 90_000, 0, 90_000, True, 10, 9, 8, expected=False, resumed_ms=5),
    ]
    marks = list(write_marks(outages, {"lost"}))
    assert [(mark.at_ms, mark.node, mark.kind) for mark in marks] == [
        (270, "successor", "write"),
        (42_900, "", "gap"),
    ]
    assert marks[1].text == "the longest time without a write ends: 42000 ms, to lost"
    assert [(each.name, each.at_ms) for each in milestones(marks)] == [("first accepted write", 270)]


def test_polling_yields_the_same_event_kinds_as_logs() -> None:
    kinds = {
        mark_of(ClusterEvent("suspected", "x is PFAIL", (A,)), NAMES, 1).kind,
        mark_of(ClusterEvent("failed", "x is FAIL", (A,)), NAMES, 1).kind,
        mark_of(ClusterEvent("role", "x is a primary now", (A,)), NAMES, 1).kind,
    }
    assert kinds == {"pfail", "fail", "promoted"}
    mark = mark_of(ClusterEvent("role", "x is a replica of y now", (A,)), NAMES, 7)
    assert (mark.kind, mark.node, mark.at_ms, mark.source) == ("seen", "127.0.0.1:7000", 7, "poll")


def test_repeated_log_events_are_reported_once() -> None:
    marks = [
        TimelineEvent(2, "a", "unable", "waiting"),
        TimelineEvent(1, "a", "unable", "waiting"),
        TimelineEvent(3, "b", "vote", "x"),
    ]
    assert [mark.at_ms for mark in condensed(marks)] == [1, 3]


@pytest.mark.parametrize("timestamp_format", LOG_TIMESTAMP_FORMAT.kind.choices)
@pytest.mark.parametrize("line_format", LOG_FORMAT.kind.choices)
def test_every_format_of_the_log_is_read(tmp_path: Path, line_format: str, timestamp_format: str) -> None:
    log = Log(path=str(tmp_path / "log"), now=lambda: FAULT_AT_S + 1.5)
    log.format, log.timestamp_format = line_format, timestamp_format
    log.notice("Failover election won: I'm the new master.")
    [mark] = marks_of((tmp_path / "log").read_text().splitlines(), "n", NAMES, FAULT_AT_S)
    assert (mark.kind, mark.text) == ("promoted", "Failover election won: I'm the new master")
    assert mark.at_ms == pytest.approx(1500, abs=1.5)
