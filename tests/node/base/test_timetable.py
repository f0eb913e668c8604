"""The timetable: callbacks come in the order of their times, and whoever sleeps is woken in time."""

import math
import random

import pytest

from node.base.timetable import Timer, Timetable

NOW_MS = 1_800_000_000_123
"""More than a float of 32 bits can tell from a minute later."""


class Sleeper(Timetable):
    """Looks at the table when it is woken, as `node.base.timers.Timers` does."""

    woken = 0

    def wake(self) -> None:
        self.woken += 1


def test_the_sleeper_gets_the_exact_time_and_is_woken_only_for_an_earlier_one() -> None:
    table = Sleeper()
    assert table.will_wake(NOW_MS) == math.inf
    first = table.at(NOW_MS + 1, print)
    assert (table.woken, table.will_wake(NOW_MS)) == (1, NOW_MS + 1)
    first.cancel()
    table.at(NOW_MS + 2, print)
    assert table.woken == 1, "the sleeper wakes in time"
    assert table.will_wake(NOW_MS + 1) == NOW_MS + 2


@pytest.mark.parametrize("seed", range(20))
def test_a_long_history(seed: int) -> None:
    """Beside a plain list: timers that are made, cancelled and due, in any order."""
    rng = random.Random(seed)
    table, now_ms, left = Sleeper(), NOW_MS, list[tuple[int, int, Timer]]()
    called: list[int] = []
    for number in range(1000):
        match rng.randrange(3):
            case 0 | 1:
                timer = table.at(now_ms + rng.randrange(20), lambda number=number: called.append(number))
                left.append((timer.at_ms, number, timer))
            case _:
                if left and rng.random() < 0.7:
                    left.pop(rng.randrange(len(left)))[2].cancel()
                now_ms += rng.randrange(3)
        due = sorted(entry[:2] for entry in left if entry[0] <= now_ms)
        while (callback := table.take_due(now_ms)) is not None:
            callback()
        assert called == [number for _, number in due]
        called.clear()
        left = [entry for entry in left if entry[0] > now_ms]
        assert len(table) == len(left)
        assert table.will_wake(now_ms) <= min((at_ms for at_ms, *_ in left), default=math.inf)
