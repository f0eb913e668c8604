"""What waits for a condition gives its value, or says what did not come to be."""

import itertools
import threading
from typing import Any

import pytest
import trio

from waiting import wait_until, wait_until_async


def test_it_gives_what_the_condition_returns_once_that_is_true() -> None:
    numbers = itertools.count()
    assert wait_until(lambda: next(numbers)) == 1


def test_errors_that_mean_not_yet_and_others() -> None:
    numbers = itertools.count(-1)
    assert wait_until(lambda: 1 / next(numbers) > 0, not_yet=ZeroDivisionError)
    with pytest.raises(ZeroDivisionError):
        wait_until(lambda: 1 / 0)


def test_it_says_what_did_not_come_to_be() -> None:
    with pytest.raises(AssertionError, match=r"^not within 0 s: it is full \(last: \[\]\)"):
        wait_until(list, "it is full", timeout_s=0)


async def test_the_same_in_a_task(autojump_clock: Any) -> None:
    numbers = itertools.count()
    assert await wait_until_async(lambda: next(numbers)) == 1
    with pytest.raises(AssertionError, match=r"^not within 50 s: it is full \(last: 0\)"):
        await wait_until_async(lambda: 0, "it is full", timeout_s=50)


async def test_the_clock_jumps_only_after_the_last_thread(autojump_clock: Any) -> None:
    ended_at = []

    async def work(for_s: float) -> None:
        await trio.to_thread.run_sync(threading.Event().wait, for_s)
        ended_at.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work, 0.01)
        nursery.start_soon(work, 0.03)
        await trio.sleep(3600)
    assert ended_at == [0, 0]
