"""ctl.drill.plan.throughput: writes a second in steps."""

from ctl.drill.plan.history import Write, WriteOutcome
from ctl.drill.plan.throughput import STEPS_MAX, pace


def write(number: int, sent_ms: float, took_ms: float, outcome: WriteOutcome = WriteOutcome.OK) -> Write:
    return Write("k", number, sent_ms, sent_ms + took_ms, outcome)


def test_writes_are_counted_where_they_were_acknowledged() -> None:
    writes = [write(0, -100, 10), write(1, -5, 7), write(2, 10, 150), write(3, 20, 5, WriteOutcome.UNKNOWN)]
    found = pace("a:1", "clients", writes, -100, 250)
    assert (found.begin_ms, found.step_ms) == (-100, 100)
    assert found.acked == (1, 1, 1)
    assert found.slowest_ms == (10, 7, 150)
    assert found.per_s == (10, 10, 10)
    assert (found.half_ms, found.most_ms) == (10, 150)


def test_long_drills_have_long_steps() -> None:
    found = pace("a:1", "clients", [], 0, 3_600_000)
    assert len(found.acked) <= STEPS_MAX
    assert found.slowest_ms == (0.0,) * len(found.acked)
