"""ctl.core.execute.connect.polling"""

from __future__ import annotations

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
