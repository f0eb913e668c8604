"""When writers wait for a target, and for how long. The clock is the test's."""

from typing import Any

import pytest
import trio
import trio.testing

from node.config.special_kinds import BufferLimit
from node.slot_migration.throttle import DEBT_MAX_BYTES, WAIT_MAX_S, Throttle

MB = 1 << 20


class Writers:
    """Each release runs the writes in `waiting`."""

    def __init__(self) -> None:
        self.limit = BufferLimit(256 * MB, 64 * MB, 60)
        self.throttle = Throttle(self._hold, self._release, lambda: self.limit)
        self.are_held = False
        self.waiting: list[int] = []
        self.released_s: list[float] = []

    def _hold(self) -> None:
        self.are_held = True

    def _release(self) -> None:
        self.are_held = False
        self.released_s.append(trio.current_time())
        while self.waiting and not self.are_held:
            self.throttle.fed(self.waiting.pop())

    async def applied(self, offset: int) -> None:
        self.throttle.applied(offset)
        await trio.testing.wait_all_tasks_blocked()


@pytest.fixture
async def writers(nursery: trio.Nursery) -> Writers:
    made = Writers()
    nursery.start_soon(made.throttle.run)
    return made


async def test_writers_never_wait_for_a_target_that_keeps_up(writers: Writers, autojump_clock: Any) -> None:
    writers.throttle.has_snapshot = True
    for _ in range(100):
        writers.throttle.fed(DEBT_MAX_BYTES)
        await writers.applied(writers.throttle.fed_bytes)
    assert not writers.are_held
    assert writers.released_s == []


async def test_writers_get_half_of_what_the_target_applies(writers: Writers, autojump_clock: Any) -> None:
    writers.throttle.fed(10 * MB)
    writers.throttle.has_snapshot = True
    writers.throttle.fed(MB)
    await writers.applied(2 * MB - 2)
    assert writers.are_held
    await writers.applied(2 * MB)
    assert not writers.are_held


async def test_an_empty_backlog_ends_the_wait(writers: Writers, autojump_clock: Any) -> None:
    writers.throttle.has_snapshot = True
    writers.throttle.fed(MB)
    assert writers.are_held
    await writers.applied(MB)
    assert not writers.are_held


async def test_every_waiting_writer_runs_in_time_although_the_target_hangs(
    writers: Writers, autojump_clock: Any
) -> None:
    writers.throttle.has_snapshot = True
    writers.throttle.fed(MB)
    writers.waiting = [MB] * 4
    await trio.sleep(1.5 * WAIT_MAX_S)
    assert (writers.released_s, writers.waiting) == ([WAIT_MAX_S], [])
    assert writers.are_held


async def test_during_the_snapshot_waits_begin_at_half_of_the_limit_and_grow(
    writers: Writers, autojump_clock: Any
) -> None:
    writers.throttle.fed(32 * MB)
    assert not writers.are_held
    waits_s = []
    for _ in range(40):
        start_s = trio.current_time()
        writers.throttle.fed(MB)
        await trio.sleep(2 * WAIT_MAX_S)
        waits_s.append(round(writers.released_s[-1] - start_s, 3))
    assert waits_s == sorted(waits_s)
    assert (waits_s[0], waits_s[-1]) == (0.323, WAIT_MAX_S)


async def test_without_a_buffer_limit_nothing_waits_during_the_snapshot(
    writers: Writers, autojump_clock: Any
) -> None:
    writers.limit = BufferLimit(0, 0, 0)
    writers.throttle.fed(1000 * MB)
    assert not writers.are_held
