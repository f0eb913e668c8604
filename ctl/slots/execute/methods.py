"""Keeps atomic and key-by-key moves apart: a node with an open slot refuses to start an atomic migration."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from ctl.slots.execute.slot_move import MoveRoute


class MethodLock:
    """A lock on each node, shared by the moves that use the same method."""

    def __init__(self) -> None:
        self._holders: dict[bool, Counter[str]] = {False: Counter(), True: Counter()}
        self._released = trio.Event()

    @asynccontextmanager
    async def held(self, route: MoveRoute, *, atomic: bool) -> AsyncIterator[None]:
        """Waits until neither end of the route is in a move by the other method."""
        ends = (route.source_id, route.target_id)
        await trio.lowlevel.checkpoint()
        while any(self._holders[not atomic][node] for node in ends):
            await self._released.wait()
            await trio.lowlevel.checkpoint_if_cancelled()  # the holder may have failed
        self._holders[atomic].update(ends)
        try:
            yield
        finally:
            self._holders[atomic].subtract(ends)
            self._released.set()
            self._released = trio.Event()
