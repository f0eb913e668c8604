"""Runs a coroutine without a task of trio, whose every step costs more than a request to another node.

An *eager* task begins within its client's request, and goes on within the reply that sets its `Wakeup`. It
moves to trio for good after a timeout or a loss, and unless it `is_alone` in the node. **Await
`in_trio` before a sleep, an event, a cancel scope or a nursery,** which otherwise raise RuntimeError.
"""

import math
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from functools import partial
from typing import Any, NamedTuple

import trio

from node.base.timers import Timer, Timers


class EagerTasks(NamedTuple):
    start_in_trio: Callable[[Callable[[], Awaitable[None]]], None]
    timers: Timers
    is_alone: Callable[[], bool]

    def run(self, steps: Coroutine[Wakeup | None, None, None], at_once: bool = False) -> None:
        wakeup = None
        if at_once and self.is_alone():
            context = vars(trio._core._run.GLOBAL_RUN_CONTEXT)
            host = context.pop("task", None)
            try:
                wakeup = steps.send(None)
            except StopIteration:
                return
            finally:
                if host is not None:
                    context["task"] = host
        if wakeup is None:
            self.start_in_trio(partial(_pass_on, steps))
            return
        wakeup.resume = partial(self.run, steps)
        if (left_s := wakeup.until_s - trio.current_time()) < math.inf:
            wakeup.timer = self.timers.after(math.ceil(left_s * 1000), wakeup.wake)


class Wakeup:
    """An event for one task of either kind. Waiting also ends at `until_s` on trio's clock."""

    is_set, until_s = False, math.inf
    resume: Callable[[bool], None] | None = None
    timer: Timer | None = None

    def set(self, *, at_once: bool) -> None:
        """Only a link's reply may do so `at_once`: a loss is also reported within commands."""
        self.is_set = True
        self.wake(at_once)

    def wake(self, at_once: bool = False) -> None:
        resume, self.resume = self.resume, None
        if self.timer is not None:
            self.timer.cancel()
        if resume is not None:
            resume(at_once)

    async def wait(self) -> None:
        if trio.lowlevel.in_trio_task():
            event = trio.Event()
            self.resume = lambda _at_once: event.set()
            with trio.move_on_at(self.until_s):
                await (trio.lowlevel.checkpoint() if self.is_set else event.wait())
        elif not self.is_set:
            await _pass_on([self])


def in_trio() -> Awaitable[None]:
    return _pass_on([] if trio.lowlevel.in_trio_task() else [None])


@types.coroutine
def _pass_on(steps: Any) -> Generator[Any, Any]:
    yield from steps  # unlike `await`, it takes a coroutine that has begun
