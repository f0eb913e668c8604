"""Limits how often the same INFO is gathered: BURST times, and then once in INTERVAL_S."""

import math
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import trio

from node.base.eager import in_trio

BURST, INTERVAL_S = 20, 0.1


class SharedInfo(Protocol):
    """The result of an INFO request, which other clients may reuse."""

    is_reusable: bool

    def text(self, names: Sequence[str]) -> bytes: ...


class InfoCache:
    """The latest gathering of some sections. Requests beyond the limit share it."""

    def __init__(self) -> None:
        self._last: SharedInfo | None = None
        self._ended = trio.Event()
        self._due_s = -math.inf  # when the gatherings so far would end at the permitted rate

    @property
    def is_idle(self) -> bool:
        return self._due_s < time.monotonic()

    def recent(self) -> SharedInfo | None:
        """The latest gathering, unless the limit permits another. It may still be under way."""
        return self._last if self._due_s > time.monotonic() + BURST * INTERVAL_S else None

    async def share(self, new: SharedInfo, gather: Callable[[], Awaitable[None]]) -> SharedInfo:
        """Returns the latest result, or `new` once `gather` has filled it."""
        if (last := self.recent()) is not None:
            if not (ended := self._ended).is_set():
                await in_trio()
                await ended.wait()
            if last.is_reusable:
                return last
        now_s, ended = time.monotonic(), trio.Event()
        self._last, self._ended = new, ended
        self._due_s = min(max(self._due_s, now_s), now_s + BURST * INTERVAL_S) + INTERVAL_S
        try:
            await gather()
        finally:
            ended.set()
        return new
