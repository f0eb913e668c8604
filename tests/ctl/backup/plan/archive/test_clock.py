"""The times of rounds while the archiver's clock jumps."""

from collections.abc import Callable

import pytest

from archive_folders import checkpoint
from ctl.backup.plan.archive.checkpoints import Timeline
from ctl.backup.plan.archive.clock import Round, RoundClock
from ctl.backup.plan.archive.index import ArchiveIndex, Period
from ctl.backup.plan.archive.moment import clock_notes
from ctl.backup.plan.archive.records import Checkpoint
from ctl.backup.plan.archive.times import split_ambiguous
from ctl.errors import CtlError

HOUR_MS = 3_600_000


def errors_ms(own: Callable[[int], int], nodes: Callable[[int], int]) -> list[int]:
    """How wrong each of 200 rounds is dated, given how wrong the clocks are at each second."""
    clock = RoundClock()
    dated = [each for s in range(200) for each in clock.add(Round((), 1000 * s, 1), own(s), nodes(s))]
    assert len(dated) == 200
    return [each.time_ms - 1000 * second for second, each in enumerate(dated)]


@pytest.mark.parametrize("jump_ms", [HOUR_MS, -HOUR_MS])
@pytest.mark.parametrize(
    ("seconds", "nodes_jump"), [(range(5, 7), True), (range(5, 150), False), (range(2), False)]
)
def test_a_passing_jump_leaves_no_trace(jump_ms: int, seconds: range, nodes_jump: bool) -> None:
    def own(second: int) -> int:
        return jump_ms * (second in seconds)

    assert set(errors_ms(own, lambda second: own(second) * nodes_jump)) == {0}


def test_a_corrected_clock_counts_from_its_correction() -> None:
    assert errors_ms(lambda second: -HOUR_MS * (second < 50), lambda _: 0) == [-HOUR_MS] * 50 + [0] * 150


def test_wrong_clocks_of_the_nodes_only_delay_the_start() -> None:
    assert set(errors_ms(lambda _: 0, lambda _: HOUR_MS)) == {0}


def test_times_that_the_clock_passed_twice_are_ambiguous() -> None:
    timeline, index, shards = Timeline(None), ArchiveIndex(), checkpoint(1).shards
    logged = [timeline.propose(shards, 1000 * second, 1) for second in (10, 11, 3600, 12, 13, 3700)]
    for each in logged:
        index = index.with_checkpoint(each)
    assert (
        clock_notes(index, 10_500, logged[0], 11_000)
        == clock_notes(index, 3_700_000, logged[-1], 3_700_000)
        == ()
    )
    assert clock_notes(index, logged[4].time_ms, logged[4], logged[4].time_ms)
    for time_ms in (11_500, 13_000):  # while the clock was ahead, and after its correction
        with pytest.raises(CtlError, match="ambiguous"):
            clock_notes(index, time_ms, logged[1], logged[2].time_ms)


def index_of(own: Callable[[int], int], nodes: Callable[[int], int]) -> ArchiveIndex:
    clock, index = RoundClock(), ArchiveIndex()
    for second in range(200):
        for each in clock.add(Round((), 1000 * second, 1), own(second), nodes(second)):
            index = index.with_checkpoint(Checkpoint(each.time_ms, each.within_ms, ()))
    return index


def test_times_are_ambiguous_until_a_clock_that_started_behind_is_corrected() -> None:
    index = index_of(lambda second: -20_000 * (second < 50), lambda _: 0)
    certain, ambiguous = split_ambiguous(index, index.periods)
    assert (certain, ambiguous) == ([Period(50_000, 199_000, "")], [Period(-20_000, 49_999, "")])


def test_a_later_jump_of_the_nodes_makes_no_time_ambiguous() -> None:
    assert not index_of(lambda _: 0, lambda second: HOUR_MS * (second > 5)).ambiguous
