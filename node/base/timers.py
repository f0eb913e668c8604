"""Timed callbacks, for everything with a deadline: blocked clients, pauses, expiring keys.

One task sleeps until the earliest deadline; scheduling an earlier one wakes it. `end_turn` is called after
each batch of due callbacks, so that the replies and propagation they caused are sent at once.
"""

from collections.abc import Callable

import trio

from node.base.clock import Clock
from node.base.timetable import Timer as Timer  # re-exported
from node.base.timetable import Timetable


class Timers(Timetable):
    """Runs callbacks when they are due. Times are steady time in milliseconds (`Clock`)."""

    def __init__(self, clock: Clock, end_turn: Callable[[], None]) -> None:
        super().__init__()
        self._clock = clock
        self._end_turn = end_turn
        self._sleep: trio.CancelScope | None = None

    def after(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Calls back after a delay, outside any command."""
        return self.at(self._clock.update_steady() + delay_ms, callback)

    def wake(self) -> None:
        """Wakes the task, because a timer is due before its sleep ends."""
        if self._sleep is not None:
            self._sleep.cancel()
            self._sleep = None

    def run_due(self, now_ms: int) -> bool:
        """Runs the due callbacks; True if there were any."""
        called = False
        while (callback := self.take_due(now_ms)) is not None:
            callback()
            called = True
        return called

    async def run(self) -> None:
        """The task; runs until cancelled."""
        while True:
            if self.run_due(self._clock.update_steady()):
                self._end_turn()
            now_ms = self._clock.update_steady()
            wait_s = max(0.0, (self.will_wake(now_ms) - now_ms) / 1000)
            with trio.move_on_after(wait_s) as self._sleep:
                await trio.sleep_forever()
            self._sleep = None
