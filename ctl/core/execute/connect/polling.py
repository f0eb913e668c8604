"""ctl's one way to wait for a condition:

async for _ in Polling(timeout_s):
    if await is_done():
        return
raise CtlError("it did not finish in time")
"""

import math
from collections.abc import Callable
from typing import Self

import trio

PAUSE_MIN_S, PAUSE_MAX_S = 0.01, 0.2


class Polling:
    """Yields at once, then after each pause, and for the last time when `timeout_s` has passed.

    Without `every_s`, a pause is a tenth of the time so far: a short wait ends soon, and a long one costs
    the nodes little. The timeout does not interrupt the loop's body.
    """

    def __init__(self, timeout_s: float = math.inf, *, every_s: float | None = None) -> None:
        self._began_s, self._every_s, self._has_begun = trio.current_time(), every_s, False
        self._deadline_s = self._began_s + timeout_s

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> None:
        if self._has_begun and not await self.pause():
            raise StopAsyncIteration
        self._has_begun = True

    async def pause(self) -> bool:
        """Sleeps until the next attempt, for retries outside `async for`. False, at once, if time is up."""
        if (now_s := trio.current_time()) >= self._deadline_s:
            return False
        pause_s = self._every_s or min(max((now_s - self._began_s) / 10, PAUSE_MIN_S), PAUSE_MAX_S)
        await trio.sleep_until(min(now_s + pause_s, self._deadline_s))
        return True

    async def until(self, condition: Callable[[], object]) -> bool:
        """Returns whether `condition` became true in time."""
        async for _ in self:
            if condition():
                return True
        return False
