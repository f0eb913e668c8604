"""Verdicts: what is always demanded, and what limits add."""

from dataclasses import replace

from ctl.drill.plan.history import Anomaly, HistoryFindings, LostWrite
from ctl.drill.plan.outage import Outage
from ctl.drill.plan.report import ClientErrors, DrillLimits, grouped, judge

OUTAGE = Outage("s", "clients", 400, 0, 400, True, 10, 9, 8)
ERRORS = (ClientErrors("CLUSTERDOWN", 3, 1, 2, "…"),)
LOST = HistoryFindings(lost=[LostWrite("k", 1, 5, "n")])


def passed(
    limits: DrillLimits, outage: Outage = OUTAGE, findings: HistoryFindings = LOST, recovered: bool = True
) -> bool:
    return all(each.passed for each in judge(limits, [outage], findings, ERRORS, recovered=recovered))


def test_without_limits_losses_and_outages_are_only_reported() -> None:
    assert passed(DrillLimits())


def test_a_cluster_must_recover_without_phantom_values() -> None:
    odd = Anomaly("k", 1, None, 5, "n")
    assert not passed(DrillLimits(), recovered=False)
    assert not passed(DrillLimits(), findings=HistoryFindings(phantoms=[odd]))
    assert not passed(DrillLimits(), findings=HistoryFindings(replayed=[odd]))
    assert not passed(DrillLimits(), findings=HistoryFindings(unread=1))


def test_limits_are_inclusive() -> None:
    assert passed(DrillLimits(unavailable_ms=400, lost=1, errors=3))
    assert not passed(DrillLimits(unavailable_ms=399))
    assert not passed(DrillLimits(lost=0))
    assert not passed(DrillLimits(errors=2))


def test_an_outage_that_is_not_over_breaks_every_limit() -> None:
    assert not passed(DrillLimits(unavailable_ms=10_000), replace(OUTAGE, over=False))


def test_clients_beside_a_minority_are_not_counted() -> None:
    assert passed(DrillLimits(unavailable_ms=1), replace(OUTAGE, expected=False))


def test_errors_are_counted_by_kind() -> None:
    found = grouped([(5.0, "a", "late"), (1.0, "a", "early"), (2.0, "b", "x")])
    assert [(each.kind, each.count, each.first_ms, each.last_ms, each.example) for each in found] == [
        ("a", 2, 1, 5, "early"),
        ("b", 1, 2, 2, "x"),
    ]
