"""The time of day when ctl started, plus the time that has passed since.

A server's clock is kept as an offset from this one, which stays right if this machine's clock is set.
"""

import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # on Linux, only the first counts a suspension
_START_NS = time.time_ns() - time.clock_gettime_ns(_CLOCK)


def steady_us() -> int:
    return (_START_NS + time.clock_gettime_ns(_CLOCK)) // 1000


def steady_ms() -> int:
    return steady_us() // 1000


def clock_step_ms() -> int:
    """How far this machine's clock has been set forward since ctl started."""
    return round(time.time() * 1000) - steady_ms()
