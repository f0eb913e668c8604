"""How long trio will be idle, so that the reactor can wait in its place and skip trio's loop.

Runnable tasks are tracked through trio's instrumentation, because tasks woken together with the caller are no
longer in any queue. Trio exposes its next deadline only with statistics that cost more than its loop, so this
module reads its internals. If a trio version keeps them elsewhere, it is never reported as idle.
"""

from __future__ import annotations

from typing import Any

import trio


class Idleness(trio.abc.Instrument):
    """Observes the current trio run.

    `descriptor` is trio's epoll, or -1 if unknown. It is readable when a task's I/O is ready, or when another
    thread or a signal needs attention.
    """

    def __init__(self) -> None:
        self.descriptor = -1
        self._runner: Any = None
        self._runnable: set[trio.lowlevel.Task] = set()

    async def begin(self) -> None:
        """To be called in a task, once."""
        trio.lowlevel.add_instrument(self)
        for _ in range(2):  # by then, all tasks that were already runnable have run
            await trio.lowlevel.checkpoint()
        try:
            self._runner = trio._core._run.GLOBAL_RUN_CONTEXT.runner
            self.seconds()
            self.descriptor = self._runner.io_manager._epoll.fileno()
        except AttributeError:
            self._runner = None

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        self._runnable.add(task)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._runnable.discard(task)

    def seconds(self) -> float:
        """The time until trio has work that its descriptor does not signal."""
        runner = self._runner
        if self._runnable or runner is None or runner.waiting_for_idle:
            return 0
        until_s: float = runner.clock.deadline_to_sleep_time(runner.deadlines.next_deadline())
        threshold_s: float = runner.clock_autojump_threshold
        return min(until_s, threshold_s)
