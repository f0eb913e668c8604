"""How long trio will be idle, so that the event loop can wait in its place.

Runnable tasks are tracked through trio's instrumentation, because tasks woken together with the caller are no
longer in any queue. Trio exposes its next deadline only with statistics that cost more than its loop, so this
module reads its internals. A node does not start with a trio that keeps them elsewhere.
"""

import math
from typing import Any

import trio

_waiter: trio.lowlevel.RunVar[Idleness | None] = trio.lowlevel.RunVar("waiter", default=None)


class Idleness(trio.abc.Instrument):
    """Observes the current trio run.

    `descriptor` is trio's epoll or kqueue. It is readable when a task's I/O is ready, or when another thread
    or a signal needs attention. `runnable` has the tasks that wait for their turn.
    """

    def __init__(self) -> None:
        self.descriptor = -1
        self.runnable: set[trio.lowlevel.Task] = set()
        self._runner: Any = None
        self._task: trio.lowlevel.Task | None = None

    async def begin(self) -> None:
        """To be called in a task, once. Of several in one run, only the first may wait."""
        if _waiter.get() is not None:
            return
        _waiter.set(self)
        self._task = trio.lowlevel.current_task()
        trio.lowlevel.add_instrument(self)
        for _ in range(2):  # by then, all tasks that were already runnable have run
            await trio.lowlevel.checkpoint()
        self._runner = trio._core._run.GLOBAL_RUN_CONTEXT.runner
        manager = self._runner.io_manager
        self.descriptor = (getattr(manager, "_kqueue", None) or manager._epoll).fileno()

    def end(self) -> None:
        if _waiter.get() is self:
            _waiter.set(None)
            trio.lowlevel.remove_instrument(self)

    def lend_trio(self) -> None:
        """Lets the calling thread wake tasks, but only while our task waits in place of trio."""
        context = trio._core._run.GLOBAL_RUN_CONTEXT
        context.runner, context.task = self._runner, self._task  # type: ignore[assignment]

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        self.runnable.add(task)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.runnable.discard(task)

    def may_wait(self) -> bool:
        """False while trio itself has to see that all tasks wait, as with a clock that jumps."""
        runner = self._runner
        return (
            runner is not None and not runner.waiting_for_idle and runner.clock_autojump_threshold == math.inf
        )

    def seconds(self) -> float:
        """The time until trio's next deadline."""
        runner = self._runner
        until_s: float = runner.clock.deadline_to_sleep_time(runner.deadlines.next_deadline())
        return 0 if runner.waiting_for_idle else until_s


def check_trio() -> None:
    """Raises ImportError if trio lacks an internal that this module reads. Call it outside a trio run."""

    async def read_internals() -> None:
        idleness = Idleness()
        await idleness.begin()
        idleness.may_wait()
        idleness.seconds()

    try:
        trio.run(read_internals)
    except AttributeError as missing:
        raise ImportError(f"trio {trio.__version__} is not supported ({missing})") from None
