"""Two clocks. The time of the turn is the wall's, read once before a batch of commands, so that a command
costs no system call. The steady one is for the cluster, whose time-outs must not depend on somebody setting
the wall clock.
"""

from __future__ import annotations

import time

from node.compiled.clock import Clock as Clock  # for all who ask the time


class SteadyClock:
    """Starts at Unix time in milliseconds, then never jumps or runs back, and runs on in a suspend."""

    def __init__(self) -> None:
        self._offset_ms = time.time_ns() // 1_000_000 - _boot_ms()

    def now_ms(self) -> int:
        return _boot_ms() + self._offset_ms


def _boot_ms() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
