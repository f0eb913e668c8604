"""Two clocks. `Clock` is wall time, read once before a batch of commands so that a command costs no system
call. `SteadyClock` is for the cluster, whose timeouts must not be affected when somebody sets the wall clock.
"""

from __future__ import annotations

import time

from node.compiled.clock import Clock as Clock  # re-exported


class SteadyClock:
    """Starts at Unix time in milliseconds, never jumps or goes backwards, and counts time in suspend."""

    def __init__(self) -> None:
        self._offset_ms = time.time_ns() // 1_000_000 - _boot_ms()

    def now_ms(self) -> int:
        return _boot_ms() + self._offset_ms


def _boot_ms() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
