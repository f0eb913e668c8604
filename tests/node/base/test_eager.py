"""Coroutines that begin without a task of trio."""

import pytest
import trio

from node.base.clock import Clock
from node.base.eager import EagerTasks, Wakeup, in_trio
from node.base.timers import Timers


def run(test, *, is_alone=True):
    """Gives the test a function that starts a coroutine, and waits for what has moved to trio."""

    async def finish(rest):
        await rest()

    async def main():
        timers = Timers(Clock(), lambda: None)
        async with trio.open_nursery() as nursery:
            tasks = EagerTasks(lambda rest: nursery.start_soon(finish, rest), timers, lambda: is_alone)
            test(lambda steps: tasks.run(steps, at_once=True))

    trio.run(main)


@pytest.mark.parametrize(("is_alone", "at_once"), [(True, True), (True, False), (False, True)])
def test_only_a_reply_that_comes_alone_resumes_at_once(is_alone, at_once):
    wakeup, in_task = Wakeup(), []

    async def steps():
        await wakeup.wait()
        in_task.append(trio.lowlevel.in_trio_task())
        await in_trio()
        await trio.lowlevel.checkpoint()
        in_task.append(trio.lowlevel.in_trio_task())

    def test(start):
        start(steps())
        wakeup.set(at_once=at_once)

    run(test, is_alone=is_alone)
    assert in_task == [not (is_alone and at_once), True]


def test_a_coroutine_cannot_suspend_the_task_that_it_runs_in():
    async def steps():
        await trio.Event().wait()

    def test(start):
        with pytest.raises(RuntimeError):
            start(steps())
        assert trio.lowlevel.in_trio_task()

    run(test)
