"""How long a shard took no writes."""

from collections.abc import Sequence

import pytest

from ctl.drill.plan.history import Write, WriteOutcome
from ctl.drill.plan.outage import Outage, outage


def of(done_ms: Sequence[float], failed_ms: Sequence[float] = (), end_ms: float = 100.0) -> Outage:
    writes = [
        Write("k", at, ms - 1, ms, outcome)
        for outcome, times in ((WriteOutcome.OK, done_ms), (WriteOutcome.REFUSED, failed_ms))
        for at, ms in enumerate(times)
    ]
    return outage("s", "clients", writes, 0.0, end_ms, expected=True)


def test_the_longest_time_between_two_acknowledged_writes_after_the_fault() -> None:
    found = of([-60, -20, -10, 40, 50, 90])
    assert (found.longest_ms, found.begin_ms, found.end_ms, found.over) == (50, -10, 40, True)
    assert found.usual_ms == 40


def test_what_was_before_the_fault_does_not_count() -> None:
    assert of([-90, -10, 5, 10]).longest_ms == 15


def test_a_shard_that_never_came_back() -> None:
    found = of([-5, 5, 10], failed_ms=[20, 60])
    assert (found.longest_ms, found.end_ms, found.over) == (90, 100, False)
    assert (found.acked, found.attempts) == (3, 5)


def test_no_write_at_all_after_the_fault() -> None:
    found = of([-20, -5])
    assert (found.longest_ms, found.begin_ms, found.end_ms) == (105, -5, 100)


def test_a_long_finished_outage_before_a_short_ongoing_one() -> None:
    found = of([-5, 60, 90], failed_ms=[95])
    assert (found.longest_ms, found.over) == (65, True)


def test_a_shard_without_a_write_before_the_fault_cannot_be_judged() -> None:
    with pytest.raises(ValueError, match="before the fault"):
        of([5, 10])


def test_the_first_write_after_a_failure_does_not_end_a_later_outage() -> None:
    """A shard that took writes again after 30 ms, and then had to wait for 200."""
    found = of([-5, 30, 40, 240, 250], failed_ms=[10, 20, 60], end_ms=300)
    assert (found.resumed_ms, found.longest_ms, found.end_ms) == (30, 200, 240)


def test_writes_that_only_waited_were_never_resumed() -> None:
    assert of([-5, 80, 90]).resumed_ms is None
    assert of([-5, 5], failed_ms=[20]).resumed_ms is None
