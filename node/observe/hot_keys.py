"""HOTKEYS: finds the keys that cost the node most time and network traffic while tracking is on.

`node.observe.call_costs` reports each call's cost to `node.observe.key_costs`, which accumulates it.
Nothing is reported while tracking is off. The results are kept until they are reset or tracking starts again.

Source: https://redis.io/commands/hotkeys-start/, https://redis.io/commands/hotkeys-get/
"""

import resource
import secrets
from typing import NamedTuple

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.clock import Clock
from node.base.timers import Timer, Timers
from node.observe.call_costs import CallCosts
from node.observe.info import Fields
from node.observe.key_costs import KeyCosts


class HotKeysOptions(NamedTuple):
    """What to track. `times` and `sizes` select the metrics, and `most` is how many keys to report for each.
    One in `sample_ratio` calls is counted, for keys in `slots` (None: all slots).
    """

    times: bool
    sizes: bool
    most: int = 10
    duration_ms: int | None = None
    sample_ratio: int = 1
    slots: SlotSet | None = None


class HotKeysResults:
    """The results of one tracking client. Times are in milliseconds; CPU times count from its start."""

    def __init__(self, wanted: HotKeysOptions, now_ms: int, unix_ms: int) -> None:
        slots = wanted.slots
        selected = None if slots is None else bytes(slot in slots for slot in range(SLOT_COUNT))
        self.wanted = wanted
        self.costs = KeyCosts(wanted.times, wanted.sizes, wanted.sample_ratio, selected, secrets.randbits(63))
        self.since_ms = now_ms
        self.since_unix_ms = unix_ms
        self.until_ms: int | None = None  # None while tracking
        self._cpu_before_ms = _cpu_ms()
        self._cpu_ms = (0, 0)

    def end(self, now_ms: int) -> None:
        self._cpu_ms, self.until_ms = self.cpu_ms(), now_ms

    def cpu_ms(self) -> tuple[int, int]:
        """The process's CPU time during the client, in user and in system mode."""
        if self.until_ms is not None:
            return self._cpu_ms
        before, now = self._cpu_before_ms, _cpu_ms()
        return now[0] - before[0], now[1] - before[1]


def _cpu_ms() -> tuple[int, int]:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return int(used.ru_utime * 1000), int(used.ru_stime * 1000)


class HotKeys:
    """Tracks the most expensive keys for HOTKEYS.

    `last` is the current or most recent tracking client; None if there is none.
    """

    def __init__(self, clock: Clock, timers: Timers, call_costs: CallCosts) -> None:
        self._clock = clock
        self._timers = timers
        self._call_costs = call_costs
        self._end: Timer | None = None
        self.last: HotKeysResults | None = None

    @property
    def is_active(self) -> bool:
        return self.last is not None and self.last.until_ms is None

    def start(self, wanted: HotKeysOptions) -> None:
        """Starts tracking, which must be off."""
        now_ms = self._clock.steady_ms
        self.last = HotKeysResults(wanted, now_ms, self._clock.now_ms)
        self._call_costs.track(self.last.costs)
        if wanted.duration_ms is not None:
            self._end = self._timers.at(now_ms + wanted.duration_ms, self.stop)

    def stop(self) -> None:
        """Stops tracking, which must be on."""
        assert self.last is not None
        self.last.end(self._clock.steady_ms)
        self._call_costs.track(None)
        if self._end is not None:
            self._end.cancel()
            self._end = None

    def elapsed_ms(self, tracked: HotKeysResults) -> int:
        until_ms = self._clock.steady_ms if tracked.until_ms is None else tracked.until_ms
        return until_ms - tracked.since_ms

    def forget(self) -> None:
        """Discards the results. Tracking must be off."""
        self.last = None

    def info(self) -> Fields:
        """INFO hotkeys; empty when HOTKEYS GET has nothing to return."""
        if self.last is not None:
            yield "hotkeys-tracking-active", int(self.is_active)
