"""ctl.dashboard.plan.failovers: failovers as stories."""

from ctl.dashboard.plan.failovers import FailoverTimeline, takeovers
from ctl.drill.plan.timeline import TimelineEvent, marks_of

SUCCESSOR, WITNESS = "10.0.0.1:7003", "10.0.0.1:7002"
KILLED = """
1:S 18 Dec 2026 17:38:09.267 * Connection with master lost: 10.0.0.1:7001: connection reset by peer
1:S 18 Dec 2026 17:38:09.450 * Marking node 82d87f85 () as failing (quorum reached).
1:S 18 Dec 2026 17:38:09.450 * Starting a failover election for epoch 8.
1:S 18 Dec 2026 17:38:09.451 # Cluster state changed: fail
1:S 18 Dec 2026 17:38:09.536 * Failover election won: I'm the new master.
1:M 18 Dec 2026 17:38:09.537 * Cluster state changed: ok
""".splitlines()
SEEN = """
1:M 18 Dec 2026 17:38:09.496 * FAIL message received from 036c1aba () about 82d87f85 ()
1:M 18 Dec 2026 17:38:09.499 * Failover auth granted to 036c1aba () for epoch 8
""".splitlines()
ASKED = """
1:S 18 Dec 2026 17:40:00.100 * Manual failover user request accepted.
1:S 18 Dec 2026 17:40:00.107 * Starting a failover election for epoch 9.
1:S 18 Dec 2026 17:40:00.160 * Failover election won: I'm the new master.
1:M 18 Dec 2026 17:40:01.000 # Cluster state changed: fail
1:M 18 Dec 2026 17:40:02.000 * Cluster state changed: ok
""".splitlines()
ASKED_SOON = [line.replace("17:40:0", "17:38:4") for line in ASKED]


def timeline(found: FailoverTimeline) -> list[tuple[str, int]]:
    return [(phase.name, round(phase.at_ms)) for phase in found.phases]


def test_a_killed_primary_is_replaced() -> None:
    marks = marks_of(KILLED, SUCCESSOR, {}, 0) + marks_of(SEEN, WITNESS, {}, 0)
    [found] = takeovers(marks, 0)
    assert (found.node, round(found.took_ms)) == (SUCCESSOR, 269)
    assert timeline(found) == [
        ("link lost", 0), ("failed", 183), ("election", 183), ("first vote", 232), ("promoted", 269),
        ("cluster ok", 270),
    ]  # fmt: skip


def test_a_manual_failover_excludes_earlier_and_later_events() -> None:
    marks = marks_of([*KILLED, *ASKED], SUCCESSOR, {}, 0)
    latest, _ = takeovers(marks, 0)
    assert timeline(latest) == [("asked for", 0), ("election", 7), ("promoted", 60)]


def test_a_manual_failover_does_not_start_at_another_nodes_failure() -> None:
    marks = marks_of([*SEEN[:2], *ASKED_SOON], SUCCESSOR, {}, 0) + marks_of(KILLED, WITNESS, {}, 0)
    latest, _ = takeovers(marks, 0)
    assert timeline(latest) == [("asked for", 0), ("election", 7), ("promoted", 60)]


def test_a_manual_failover_may_follow_the_loss_of_the_primary() -> None:
    [latest] = takeovers(marks_of([*KILLED[:3], *ASKED_SOON[:4]], SUCCESSOR, {}, 0), 0)
    assert [name for name, _ in timeline(latest)] == [
        "link lost",
        "failed",
        "asked for",
        "election",
        "promoted",
    ]


def test_polling_gives_less_detail_than_logs() -> None:
    marks = [
        TimelineEvent(2000, "a", "pfail", "a is PFAIL according to b", "poll"),
        TimelineEvent(3000, "a", "fail", "a is FAIL according to b", "poll"),
        TimelineEvent(3000, "x", "promoted", "x is a primary now", "poll"),
    ]
    [found] = takeovers(marks, 5)
    assert found.began_at_s == 7
    assert timeline(found) == [("suspected", 0), ("failed", 1000), ("promoted", 1000)]


def test_without_a_promotion_there_is_no_timeline() -> None:
    assert takeovers(marks_of(KILLED[:4], SUCCESSOR, {}, 0), 0) == []
