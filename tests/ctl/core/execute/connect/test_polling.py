"""ctl.core.execute.connect.polling"""

from itertools import pairwise

import pytest
import trio

from ctl.core.execute.connect.polling import PAUSE_MAX_S, PAUSE_MIN_S, Polling


async def times_of(polling: Polling) -> list[float]:
    return [trio.current_time() async for _ in polling]


async def test_the_first_attempt_is_at_once_and_the_last_at_the_deadline(autojump_clock: object) -> None:
    assert await times_of(Polling(2.5, every_s=1)) == [0, 1, 2, 2.5]


async def test_there_is_one_attempt_even_without_time(autojump_clock: object) -> None:
    assert await times_of(Polling(0)) == [0]


async def test_pauses_grow_up_to_a_limit(autojump_clock: object) -> None:
    pauses = [after - before for before, after in pairwise(await times_of(Polling(10)))]
    assert (pauses[0], max(pauses)) == pytest.approx((PAUSE_MIN_S, PAUSE_MAX_S))


async def test_an_attempt_that_outlasts_the_timeout_is_the_last(autojump_clock: object) -> None:
    async for _ in Polling(1):
        await trio.sleep(5)
    assert trio.current_time() == 5


async def test_a_pause_is_refused_once_the_time_is_up(autojump_clock: object) -> None:
    polling = Polling(1.5, every_s=1)
    pauses = [(await polling.pause(), trio.current_time()) for _ in range(3)]
    assert pauses == [(True, 1), (True, 1.5), (False, 1.5)]


@pytest.mark.parametrize(("true_at_s", "outcome"), [(0, (True, 0)), (2, (True, 2)), (3, (False, 2))])
async def test_until_says_whether_the_condition_came_true_in_time(
    autojump_clock: object, true_at_s: int, outcome: tuple[bool, int]
) -> None:
    is_met = await Polling(2, every_s=1).until(lambda: trio.current_time() >= true_at_s)
    assert (is_met, trio.current_time()) == outcome
