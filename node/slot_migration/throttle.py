"""Back-pressure on the clients that write to an export's slots, so that the target catches up.

The *backlog* is the changes that the target has not applied yet. Each change adds its size to the writers'
*debt*, and each byte that the target applies pays off half a byte. Above DEBT_MAX_BYTES, writes to the slots
wait until the debt is paid or the backlog is empty. So writers get half of the target's speed, and the other
half shrinks the backlog.

The target applies no changes until it has loaded the snapshot. Meanwhile writes are free up to half of the
output buffer limit for replicas. Beyond that, they slow down as the backlog approaches the limit.

A wait ends after WAIT_MAX_S, whatever the target does. Every waiting client then runs the requests that the
node has read from it, so none starves. The export's timeouts and the buffer limit deal with a hung target.
"""

import math
from collections.abc import Callable

import trio

from node.config.special_kinds import BufferLimit

DEBT_MAX_BYTES = 256 * 1024
WAIT_MAX_S = 1.0
FILL_S = 10.0  # during the snapshot, writers get the rate that would fill the rest of the buffer in this time


class Throttle:
    """Slows the writes to one export's slots.

    `hold` makes writes wait, and `release` runs those that have waited.
    """

    def __init__(
        self, hold: Callable[[], None], release: Callable[[], None], limit: Callable[[], BufferLimit]
    ) -> None:
        self.fed_bytes = 0
        self.has_snapshot = False  # the target has loaded it
        self._hold = hold
        self._release = release
        self._limit = limit
        self._applied_bytes = 0
        self._debt_bytes = 0.0
        self._held = trio.Event()
        self._paid = trio.Event()

    @property
    def backlog_bytes(self) -> int:
        return self.fed_bytes - self._applied_bytes

    def fed(self, size: int) -> None:
        """Counts a change. It may be called inside a command."""
        self.fed_bytes += size
        if self.has_snapshot or self.backlog_bytes > self._capacity_bytes():
            self._debt_bytes += size
            self._hold_if_in_debt()

    def applied(self, offset: int) -> None:
        """Records that the target has applied the first `offset` bytes of the changes."""
        if offset <= self._applied_bytes:
            return
        self._debt_bytes -= (offset - self._applied_bytes) / 2
        self._applied_bytes = offset
        if self._debt_bytes <= 0 or self.backlog_bytes <= 0:
            self._debt_bytes = 0.0
            self._paid.set()

    async def run(self) -> None:
        """Ends each wait. Runs until cancelled; the caller then releases the writers."""
        while True:
            await self._held.wait()
            with trio.move_on_after(self._wait_s()):
                await self._paid.wait()
            await trio.lowlevel.checkpoint()  # the hand-over sees the backlog before the writers refill it
            self._debt_bytes = 0.0
            self._release()
            self._held = trio.Event()  # only now, so that the first client cannot shut out the others
            self._hold_if_in_debt()

    def _hold_if_in_debt(self) -> None:
        if self._debt_bytes > DEBT_MAX_BYTES and not self._held.is_set():
            self._paid = trio.Event()
            self._held.set()
            self._hold()

    def _capacity_bytes(self) -> float:
        """How much the backlog may grow before it reaches the lower of the soft and the hard limit."""
        limit = self._limit()
        return min(limit.soft_bytes or math.inf, limit.hard_bytes or math.inf) - self.backlog_bytes

    def _wait_s(self) -> float:
        if self.has_snapshot:
            return WAIT_MAX_S
        return min(WAIT_MAX_S, FILL_S * self._debt_bytes / max(self._capacity_bytes(), 1))
