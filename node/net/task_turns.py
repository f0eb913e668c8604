"""Ends a turn of the event loop whenever another trio task reaches an `await` or returns.

So a service never has to remember to send what it has produced: its changes are written and replicated, the
clients that it has unblocked resume, and its replies leave, before any other task runs.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import trio


class TaskTurns(trio.abc.Instrument):
    def __init__(self, end_turn: Callable[[], None]) -> None:
        self._end_turn = end_turn
        self._loop_task: trio.lowlevel.Task | None = None
        self._scope = trio.CancelScope()
        self._failure: BaseException | None = None

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Wraps the body of the loop's task. An exception from the end of a turn is raised here."""
        self._loop_task, self._failure = trio.lowlevel.current_task(), None
        trio.lowlevel.add_instrument(self)
        try:
            with trio.CancelScope() as self._scope:
                yield
        finally:
            trio.lowlevel.remove_instrument(self)
            if self._failure is not None:
                raise self._failure

    def stop(self) -> None:
        self._loop_task = None

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if self._loop_task is None or task is self._loop_task:
            return
        try:
            self._end_turn()
        except BaseException as error:  # noqa: BLE001  trio would only log it, and drop the instrument
            self._failure = error
            self.stop()
            self._scope.cancel()
